//! Ends, moves and brings back unfinished versions, and keeps what the history and the snapshots need of them.

use std::collections::BTreeMap;

use cairn_proto::records::{Key, Usage, parent_markers};
use cairn_proto::{Refusal, wire};

use super::KeyChanges;
use crate::state::blob_record::BlobRecord;
use crate::state::failure::{Failure, StateError};
use crate::state::format::{OPEN_FILES_FORMAT, is_usable, plan_use};
use crate::state::history::{Save, Snapshots, Version};
use crate::state::key_rules::KeyRules;
use crate::state::quota::add_usage;
use crate::state::{State, damaged, encode, keys};
use crate::store::StoreSession;

/// Number of unfinished versions of one key at which further writers cannot save.
pub(in crate::metadata::blobs) const VERSIONS_PER_KEY_LIMIT: usize = 256;

/// The state of one command's changes of unfinished versions.
#[derive(Debug, Default)]
pub(super) struct UnfinishedChanges {
    /// Read when a version first needs them.
    snapshots: Option<Snapshots>,
    /// The charges that have left or entered each key.
    moved_charges: Vec<(Key, Usage)>,
    /// Whether the command writes a former version.
    pub(super) has_former: bool,
}

impl KeyChanges {
    /// Makes unfinished versions follow their keys from this command on, if all masters support that. Returns whether
    /// they do.
    pub(crate) fn track_unfinished(
        &mut self,
        session: &mut StoreSession,
        member_formats: &[Option<u32>],
    ) -> Result<bool, Failure> {
        if !self.rules.tracks_unfinished && is_usable(State(session.view()), OPEN_FILES_FORMAT, member_formats)? {
            plan_use(session, OPEN_FILES_FORMAT, member_formats, "saving an open file")?;
            self.rules.tracks_unfinished = true;
            self.rules.write(session);
        }
        Ok(self.rules.tracks_unfinished)
    }

    pub(in crate::metadata::blobs) const fn tracks_unfinished(&self) -> bool {
        self.rules.tracks_unfinished
    }

    /// Drops a version that was replaced, restored or discarded, unless a snapshot holds it. The rest of the command
    /// can use its share of the quotas.
    pub(in crate::metadata::blobs) fn drop_unfinished(
        &mut self,
        session: &mut StoreSession,
        version: &Version,
    ) -> Result<(), Failure> {
        if !self.is_held(session, version)? {
            version.plan_drop(session)?;
        } else if version.is_former_unfinished() {
            return Ok(rewrite(session, version, |save| Save { deleted_at: None, ..save })?);
        } else {
            self.make_former(session, version, None)?;
        }
        self.release_charge(session, version)
    }

    /// Records that the writer of `version` has left. That completes a deletion of its key.
    pub(crate) fn abandon_unfinished(&mut self, session: &mut StoreSession, version: &Version) -> Result<(), Failure> {
        if !self.rules.tracks_unfinished {
            return Ok(rewrite(session, version, |save| Save { session: 0, ..save })?);
        }
        match version.deleted_at() {
            None => rewrite(session, version, Save::abandoned)?,
            Some(index) if self.rules.keeps_history => self.make_former(session, version, Some(index))?,
            Some(_) => version.plan_drop(session).map(drop)?,
        }
        self.release_charge(session, version)
    }

    /// Deletes `version` as of log `index`, or with 0 as of this command. A running writer still reads it, but no quota
    /// counts it.
    pub(super) fn delete_unfinished(
        &mut self,
        session: &mut StoreSession,
        version: &Version,
        index: u64,
    ) -> Result<(), Failure> {
        let Some(save) = version.save.filter(|save| save.deleted_at.is_none()) else { return Ok(()) };
        let deleted = Save { deleted_at: Some(index), ..save };
        if save.has_writer_left(State(session.view()))? {
            self.abandon_unfinished(session, &version.with_save(deleted))
        } else {
            rewrite(session, version, |_| Save { session: save.session, ..deleted.abandoned() })?;
            self.release_charge(session, version)
        }
    }

    /// Reverses the deletion of `version` if that came after log `index`.
    pub(super) fn undelete_unfinished(
        &mut self,
        session: &mut StoreSession,
        version: &Version,
        index: u64,
    ) -> Result<(), Failure> {
        let Some(save) = version.save.filter(|save| save.deleted_at > Some(index)) else { return Ok(()) };
        if !version.is_former_unfinished() {
            return Ok(rewrite(session, version, |save| Save { deleted_at: None, ..save })?);
        }
        edit_blob(session, version, |record| (record.versions, record.is_unfinished) = (record.versions + 1, true))?;
        let save = Save { named_at: Some(0), deleted_at: None, ended_at_ms: None, ..save };
        Version { until: version.since, listed_at: version.since, ..version.with_save(save) }.write(session);
        self.drop_unfinished(session, version)
    }

    /// Gives `version` the key `to`. A snapshot keeps it under the old key too.
    pub(super) fn move_unfinished(
        &mut self,
        session: &mut StoreSession,
        version: &Version,
        to: Key,
    ) -> Result<(), Failure> {
        let private_parents = private_parents(&State(session), &to)?;
        edit_blob(session, version, |record| record.renamed_to = (to != record.blob.key).then(|| to.clone()))?;
        if self.is_held(session, version)? {
            self.add_former(session, version, None)?;
        }
        session.committed_version(&version.store_key())?;
        session.delete(version.store_key());
        let charge = version.charge();
        self.unfinished
            .moved_charges
            .extend([(version.key.clone(), Usage::default().minus(charge)), (to.clone(), charge)]);
        self.note_version(&to, version.entry.entry.blob);
        let save = version.save.map(|save| Save { private_parents, named_at: Some(self.backdated_to), ..save });
        Version { key: to, save, ..version.clone() }.write(session);
        self.needs_large_limit = true;
        self.check_size(session)
    }

    /// Counts the moved versions in their new quotas. No limit refuses them, so call it after the additions with
    /// limits.
    pub(super) fn record_moved_charges(&self, session: &mut StoreSession) -> Result<(), StateError> {
        if self.unfinished.moved_charges.is_empty() {
            return Ok(());
        }
        // The batches of a rename omit the quotas from `self.rules`.
        let (rules, mut sums) = (KeyRules::read(&State(session))?, BTreeMap::<String, Usage>::new());
        for (key, change) in &self.unfinished.moved_charges {
            for quota in State(session.view()).quotas_over(&rules, key.as_str())? {
                let sum = sums.entry(quota.prefix).or_default();
                *sum = sum.plus(*change);
            }
        }
        for (prefix, sum) in sums {
            add_usage(session, &wire::Quota { prefix, ..wire::Quota::default() }, sum);
        }
        Ok(())
    }

    fn release_charge(&mut self, session: &StoreSession, version: &Version) -> Result<(), Failure> {
        self.count_usage(session, &version.key, Usage::default().minus(version.charge()))
    }

    fn is_held(&mut self, session: &StoreSession, version: &Version) -> Result<bool, StateError> {
        if self.unfinished.snapshots.is_none() && self.rules.tracks_unfinished && self.rules.keeps_history {
            self.unfinished.snapshots = Some(Snapshots::read(&State(session))?);
        }
        Ok(self.unfinished.snapshots.as_ref().is_some_and(|snapshots| snapshots.hold(version)))
    }

    /// Replaces `version` by a former one, whose data then counts as history.
    fn make_former(
        &mut self,
        session: &mut StoreSession,
        version: &Version,
        deleted_at: Option<u64>,
    ) -> Result<(), StateError> {
        edit_blob(session, version, |record| record.is_unfinished = false)?;
        self.add_former(session, version, deleted_at)?;
        version.plan_drop(session).map(drop)
    }

    /// Adds a former version with the key and the contents of `version`.
    fn add_former(
        &mut self,
        session: &mut StoreSession,
        version: &Version,
        deleted_at: Option<u64>,
    ) -> Result<(), StateError> {
        let at = keys::uncommitted_version(keys::FORMER_UNFINISHED, version.key.as_str(), version.since);
        // If the version has had this key before, one record covers both times.
        let earlier = State(session).stored_version(&at)?;
        if earlier.is_none() {
            edit_blob(session, version, |record| record.versions += 1)?;
        }
        let named_at = Some(earlier.as_ref().unwrap_or(version).span().start);
        let save = Save {
            named_at,
            deleted_at,
            ended_at_ms: Some(self.now_ms),
            ..version.save.unwrap_or_default().abandoned()
        };
        Version { until: self.backdated_to, listed_at: 0, ..version.with_save(save) }.write(session);
        self.listed.insert(version.key.clone());
        (self.unfinished.has_former, self.needs_large_limit) = (true, true);
        Ok(())
    }
}

/// Writes `version` with a changed save, unless another command has changed or dropped it.
pub(super) fn rewrite(
    session: &mut StoreSession,
    version: &Version,
    change: impl FnOnce(Save) -> Save,
) -> Result<(), StateError> {
    session.committed_version(&version.store_key())?;
    Version { save: version.save.map(change), ..version.clone() }.write(session);
    Ok(())
}

fn edit_blob(
    session: &mut StoreSession,
    version: &Version,
    edit: impl FnOnce(&mut BlobRecord),
) -> Result<(), StateError> {
    let id = version.entry.entry.blob;
    let counted = State(session).blob(id)?.map(|found| found.record).filter(|record| record.versions > 0);
    let missing = || damaged(&version.store_key(), &format!("blob {id} is missing or counts no versions"));
    let mut record = counted.ok_or_else(missing)?;
    edit(&mut record);
    session.put(keys::blob(id), encode(&wire::Blob::from(&record)));
    Ok(())
}

/// Counts the directories above `key` that exclude some users.
pub(in crate::metadata::blobs) fn private_parents(state: &State<'_>, key: &Key) -> Result<u64, Failure> {
    let mut count = 0;
    for marker in parent_markers(key.as_str()) {
        let found = state.stamped_entry(&Key::try_from(marker).map_err(Refusal::from)?)?;
        count += u64::from(found.is_some_and(|found| found.entry.attributes.is_private()));
    }
    Ok(count)
}
