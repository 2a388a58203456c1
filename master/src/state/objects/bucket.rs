//! The two settings of a bucket that decide about its versions.

use cairn_proto::records::{Key, LockSetting, StampedEntry, UploadKey, Usage, VersioningMode, bucket_of};
use cairn_proto::wire::{self, BucketSettingKind};
use cairn_proto::{Refusal, RefusalCause};

use super::lock::{ObjectLock, Retention};
use crate::state::buckets::setting_key;
use crate::state::cluster_clock::ClusterTime;
use crate::state::failure::{Failure, StateError};
use crate::state::key_rules::KeyRules;
use crate::state::pending_rename::PendingRename;
use crate::state::{State, damaged, decode_stamped_entry, keys};
use crate::store::StoreSession;

/// Checks a setting that concerns versions, and plans what must accompany it. The caller writes the setting.
pub(crate) fn plan_versioning_setting(
    session: &mut StoreSession,
    marker: &str,
    setting: &wire::BucketSetting,
) -> Result<(), Failure> {
    let state = State(session);
    let (mode, has_lock) = match setting.kind() {
        BucketSettingKind::Versioning => {
            (Some(VersioningMode::parse(&setting.document)?), state.lock_setting(marker)?.is_some())
        }
        BucketSettingKind::ObjectLock => (state.versioning_mode(marker)?, true),
        _ => return Ok(()),
    };
    if has_lock && mode != Some(VersioningMode::Enabled) {
        return Err(RefusalCause::LockNeedsVersioning.refusal(&format!(" in {marker:?}")).into());
    }
    if marker == UploadKey::ROOT {
        return Err(Refusal::invalid(format!("{marker:?} holds uploads, and cannot have versions")).into());
    }
    // The rename has charged the quotas according to the present mode.
    if PendingRename::read(&state)?.is_some_and(|pending| pending.overlaps(marker)) {
        return Err(Refusal::renaming(0).into());
    }
    KeyRules::read(&state)?.with_versioned_bucket(marker).write(session);
    Ok(())
}

/// Returns whether `key` is the marker of a bucket that must not end, because it has versions. If a bucket with
/// versioning has none, the command becomes conditional on that.
pub(crate) fn is_kept_by_versions(session: &mut StoreSession, key: &Key) -> Result<bool, StateError> {
    let marker = key.as_str();
    if bucket_of(marker) != Some(marker) || State(session).versioning_mode(marker)?.is_none() {
        return Ok(false);
    }
    let (records, entries) = (keys::named(keys::OBJECTS, marker), keys::key(key));
    for state in [State(session), State(session.view())] {
        // An object without a record is a null version.
        if !state.page(&records, &[], 1)?.is_empty() || !state.page(&entries, &keys::successor(&entries), 1)?.is_empty()
        {
            return Ok(true);
        }
    }
    session.require_prefix(records, std::iter::empty());
    Ok(false)
}

/// Returns the marker of the bucket in which `key` is an object.
fn bucket_of_object(key: &str) -> Option<&str> {
    bucket_of(key).filter(|marker| *marker != key)
}

impl State<'_> {
    /// Returns the mode that applies to `key`, or `None` if it cannot have versions.
    pub(crate) fn versioning_of(&self, key: &str) -> Result<Option<VersioningMode>, StateError> {
        bucket_of_object(key).map_or(Ok(None), |marker| self.versioning_mode(marker))
    }

    /// Returns the mode of the bucket with `marker`.
    pub(crate) fn versioning_mode(&self, marker: &str) -> Result<Option<VersioningMode>, StateError> {
        self.parsed_setting(BucketSettingKind::Versioning, marker, VersioningMode::parse)
    }

    fn lock_setting(self, marker: &str) -> Result<Option<LockSetting>, StateError> {
        self.parsed_setting(BucketSettingKind::ObjectLock, marker, LockSetting::parse)
    }

    fn parsed_setting<T>(
        self,
        kind: BucketSettingKind,
        marker: &str,
        parse: fn(&str) -> Result<T, Refusal>,
    ) -> Result<Option<T>, StateError> {
        let at = setting_key(kind, marker);
        let Some(found) = self.message::<wire::BucketSetting>(&at)? else { return Ok(None) };
        Ok(Some(parse(&found.record.document).map_err(|error| damaged(&at, &error))?))
    }

    /// Fails unless the versions of `key` can be locked.
    pub(crate) fn check_lockable(&self, key: &str) -> Result<(), Failure> {
        if bucket_of_object(key).map_or(Ok(None), |marker| self.lock_setting(marker))?.is_some() {
            return Ok(());
        }
        let details = format!(": cannot lock {key:?}; first run cairn versioning BUCKET --lock");
        Err(RefusalCause::NoObjectLock.refusal(&details).into())
    }

    /// Returns the lock of a version of `key` that is created `now`. Without a requested retention, it has the bucket's
    /// default. Fails if a lock is requested in a bucket without object lock.
    pub(crate) fn lock_of_new_version(
        &self,
        key: &str,
        requested: &wire::ObjectLock,
        now: &ClusterTime,
    ) -> Result<ObjectLock, Failure> {
        let lock = self.requested_lock(key, requested, now)?;
        let setting = bucket_of_object(key).map_or(Ok(None), |marker| self.lock_setting(marker))?;
        let default = setting.and_then(|setting| setting.default_retention);
        Ok(ObjectLock { retention: lock.retention.or(default.map(|it| Retention::by_default(it, now))), ..lock })
    }

    /// Like [`Self::lock_of_new_version`], without the default.
    pub(crate) fn requested_lock(
        &self,
        key: &str,
        requested: &wire::ObjectLock,
        now: &ClusterTime,
    ) -> Result<ObjectLock, Failure> {
        if *requested != wire::ObjectLock::default() {
            self.check_lockable(key)?;
        }
        let retention = requested.retention.map(|retention| Retention::requested(retention, now));
        Ok(ObjectLock { retention, legal_hold: requested.legal_hold })
    }

    /// Returns the usage that the move of `entry` adds in noncurrent versions of its `old` and its `new` key.
    pub(crate) fn usage_kept_by_move(
        &self,
        old: &str,
        new: &str,
        entry: &StampedEntry,
    ) -> Result<[Usage; 2], StateError> {
        let at = keys::named(keys::KEYS, new);
        let replaced = self.0.get(&at)?.map(|found| decode_stamped_entry(&at, &found.value)).transpose()?;
        Ok([self.usage_kept_by_new_version(old, Some(entry))?, self.usage_kept_by_new_version(new, replaced.as_ref())?])
    }

    /// Predicts the usage that an overwrite of `key`, and an append to it, add in its noncurrent versions. The writer
    /// `may_replace` a version if it has the right to manage them.
    pub(crate) fn usage_kept_by_write(
        &self,
        key: &Key,
        may_replace: bool,
        now: &ClusterTime,
    ) -> Result<[Usage; 2], StateError> {
        let Some(latest) = self.find_object_version(key, None)? else { return Ok([Usage::default(); 2]) };
        let by_overwrite = self.usage_kept_by_new_version(key.as_str(), latest.entry.as_ref())?;
        let is_replaced = may_replace && latest.is_replaced_by_append(self, now)?;
        Ok([by_overwrite, if is_replaced { Usage::default() } else { by_overwrite }])
    }

    /// Predicts the usage that a new version or marker adds in noncurrent versions of `key`, which has `current`.
    pub(crate) fn usage_kept_by_new_version(
        &self,
        key: &str,
        current: Option<&StampedEntry>,
    ) -> Result<Usage, StateError> {
        match self.versioning_of(key)? {
            None => return Ok(Usage::default()),
            Some(VersioningMode::Enabled) => return Ok(Usage::of(current)),
            Some(VersioningMode::Suspended) => {}
        }
        let Some(head) = self.object_head(key)? else { return Ok(Usage::default()) };
        let null = self.object_version(key, head.null_id)?.filter(|found| found.is_null);
        Ok(Usage::of(current).minus(Usage::of(null.and_then(|null| null.entry).as_ref())))
    }
}
