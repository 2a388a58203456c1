//! The records of bucket settings and public objects.
//!
//! Every command that writes or deletes a key's record under `public/` also changes the key's entry. So a condition on
//! the entry covers that record.

use bytes::Bytes;
use cairn_proto::records::{Key, KeyEntry, NotificationRule, PublicBlock, VersionedPoint, bucket_of};
use cairn_proto::wire::{self, BucketSettingKind};

use crate::state::cluster_clock::{CLIENT_TOLERANCE_MS, ClusterTime};
use crate::state::failure::StateError;
use crate::state::{State, damaged, encode, keys};
use crate::store::StoreSession;

/// Returns the store key of a setting of the bucket with `marker`.
pub(crate) fn setting_key(kind: BucketSettingKind, marker: &str) -> Bytes {
    keys::named(keys::BUCKET_SETTINGS, &format!("{}/{marker}", kind.name()))
}

/// Writes or removes a setting. New lifecycle rules start a new pass.
pub(crate) fn write_setting(session: &mut StoreSession, marker: &str, setting: &wire::BucketSetting) {
    let at = setting_key(setting.kind(), marker);
    if setting.document.is_empty() {
        session.delete(at);
    } else {
        session.put(at, encode(setting));
    }
    restart_pass(session, marker, setting);
}

/// Starts a new pass if `setting` has lifecycle rules, and ends the pass if it removes them.
pub(crate) fn restart_pass(session: &mut StoreSession, marker: &str, setting: &wire::BucketSetting) {
    if setting.kind() == BucketSettingKind::Lifecycle {
        let at = keys::named(keys::LIFECYCLE_PASSES, marker);
        let pass = wire::LifecyclePass { marker: marker.to_owned(), ..Default::default() };
        if setting.document.is_empty() {
            session.delete(at);
        } else {
            session.put(at, encode(&pass));
        }
    }
}

/// Records whether the current blob of `key` is public. The caller must also change the key's entry.
pub(crate) fn write_public(session: &mut StoreSession, key: &Key, is_public: bool) {
    let at = keys::named(keys::PUBLIC_KEYS, key.as_str());
    if is_public { session.put(at, Bytes::new()) } else { session.delete(at) }
}

/// Deletes the records that end if the entry of `key` changes from `old` to `new`: an ACL ends with the key's blob, and
/// the settings of a bucket end with its marker's file.
pub(crate) fn end_settings(
    session: &mut StoreSession,
    key: &Key,
    old: &KeyEntry,
    new: Option<KeyEntry>,
) -> Result<(), StateError> {
    if new.is_some_and(|new| new.blob == old.blob) {
        return Ok(());
    }
    if State(session.view()).is_public(key)? {
        write_public(session, key, false);
    }
    if ends_bucket(key, old, new) {
        for kind in BucketSettingKind::ALL {
            write_setting(session, key.as_str(), &wire::BucketSetting::new(*kind, String::new()));
        }
    }
    Ok(())
}

/// Returns whether `key` is the marker of a bucket that ends if its entry changes from `old` to `new`.
pub(crate) fn ends_bucket(key: &Key, old: &KeyEntry, new: Option<KeyEntry>) -> bool {
    bucket_of(key.as_str()) == Some(key.as_str()) && new.is_none_or(|new| new.file != old.file && new.blob != old.blob)
}

impl State<'_> {
    /// Returns the bucket settings that [`end_settings`] deletes.
    pub(crate) fn ending_settings(
        &self,
        key: &Key,
        old: &KeyEntry,
        new: Option<KeyEntry>,
    ) -> Result<Vec<wire::BucketSetting>, StateError> {
        let mut settings = Vec::new();
        if ends_bucket(key, old, new) {
            for kind in BucketSettingKind::ALL {
                settings.extend(
                    self.message::<wire::BucketSetting>(&setting_key(*kind, key.as_str()))?.map(|found| found.record),
                );
            }
        }
        Ok(settings)
    }

    /// Returns the reading from which the lifecycle rules of a bucket count ages. `client_ms` is the gateway's clock.
    pub(crate) fn time_for_lifecycle(
        &self,
        time: ClusterTime,
        marker: &str,
        client_ms: u64,
    ) -> Result<ClusterTime, StateError> {
        // A user who writes new rules after a downtime expects them to apply to the ages that listings show.
        if client_ms.abs_diff(time.date_ms) <= CLIENT_TOLERANCE_MS
            && let Some(changed_at) = self.version(&setting_key(BucketSettingKind::Lifecycle, marker))?
        {
            return Ok(time.confirming(changed_at));
        }
        Ok(time)
    }

    /// Returns whether `key` has a public ACL.
    pub(crate) fn is_public(&self, key: &Key) -> Result<bool, StateError> {
        Ok(bucket_of(key.as_str()).is_some() && self.exists(&keys::named(keys::PUBLIC_KEYS, key.as_str()))?)
    }

    /// Returns whether the entry that [`State::entry_at`] finds had a public ACL.
    pub(crate) fn is_public_at(&self, key: &Key, index: u64) -> Result<bool, StateError> {
        if VersionedPoint::of_index(index).is_some() {
            return Ok(false);
        }
        if self.entry_current_at(&keys::key(key), index)?.is_some() {
            return self.is_public(key);
        }
        Ok(self.version_at(key.as_str(), index)?.is_some_and(|version| version.was_public))
    }

    /// Returns the settings that limit public access to the bucket with `marker`.
    pub(crate) fn public_limits(&self, marker: &str) -> Result<Vec<wire::BucketSetting>, StateError> {
        let mut settings = Vec::new();
        for kind in PublicBlock::KINDS {
            settings.extend(self.message::<wire::BucketSetting>(&setting_key(kind, marker))?.map(|found| found.record));
        }
        Ok(settings)
    }

    /// Returns the rules with which the bucket of `marker` selects files for webhooks.
    pub(crate) fn notification_rules(&self, marker: &str) -> Result<Vec<NotificationRule>, StateError> {
        let at = setting_key(BucketSettingKind::Notification, marker);
        let document = self.message::<wire::BucketSetting>(&at)?.map(|found| found.record.document);
        Ok(NotificationRule::parse_all(&document.unwrap_or_default()).map_err(|error| damaged(&at, &error))?)
    }

    /// Returns the setting `public_access`.
    pub(crate) fn allows_public_access(&self) -> Result<bool, StateError> {
        let settings = self.message::<wire::ClusterSettings>(keys::SETTINGS)?;
        Ok(settings.and_then(|found| found.record.public_access).unwrap_or(true))
    }
}
