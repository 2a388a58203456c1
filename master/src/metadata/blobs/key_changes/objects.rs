//! Keeps the versions of objects consistent with their keys and blobs.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use bytes::Bytes;
use cairn_proto::ids::BlobId;
use cairn_proto::records::{BlobState, Key, UserAttributes};
use cairn_proto::{RefusalCause, wire};

use super::{KeyChanges, KeyUpdate};
use crate::metadata::access::{RemovalCause, RemovedBlob};
use crate::state::blob_record::BlobRecord;
use crate::state::buckets::ends_bucket;
use crate::state::cluster_clock::ClusterTime;
use crate::state::failure::{Failure, StateError};
use crate::state::objects::{VersionEdit, is_kept_by_versions};
use crate::state::{State, damaged, keys};
use crate::store::StoreSession;

/// Size of the writes from which a command, with its conditions and indexes, may exceed the store's ordinary limit.
const LARGE_COMMAND_BYTES: usize = 1 << 20;

impl KeyChanges {
    /// Returns the command's reading of the cluster clock.
    pub(crate) fn time(&self, session: &StoreSession) -> Result<ClusterTime, StateError> {
        if let Some(time) = self.time.get() {
            return Ok(time.clone());
        }
        let time = self.clock.read(&State(session.view()))?;
        Ok(self.time.get_or_init(|| time).clone())
    }

    /// Returns whether `key` is an object in a bucket with versioning.
    pub(crate) fn has_versions(&self, session: &StoreSession, key: &Key) -> Result<bool, StateError> {
        Ok(self.rules.may_have_versions(key.as_str()) && State(session).versioning_of(key.as_str())?.is_some())
    }

    /// Begins an edit of the versions of `key`, for which [`Self::has_versions`] must hold.
    pub(crate) fn edit(&self, session: &StoreSession, key: &Key) -> Result<VersionEdit, Failure> {
        self.check_not_renaming(key)?;
        Ok(VersionEdit::open(&State(session), key, self.time(session)?, self.arrival)?)
    }

    /// Applies `edit`, and gives the key the entry of its latest version. A failure changes nothing.
    pub(crate) fn apply_edit(
        &mut self,
        session: &mut StoreSession,
        edit: &VersionEdit,
        cause: RemovalCause,
    ) -> Result<(), Failure> {
        let (key, edits) = (edit.key(), std::slice::from_ref(edit));
        let (old, new) = (State(session).stamped_entry(key)?, edit.latest().and_then(|latest| latest.entry));
        if old != new {
            let user_attributes = edit.latest().map_or_default(|latest| latest.user_attributes.clone());
            return self.apply_with_edits(session, &[KeyUpdate { key, old, new }], &[user_attributes], edits, cause);
        }
        self.apply_with_edits(session, &[], &[], edits, cause)
    }

    /// Reports the destruction of a noncurrent version to the audit trail.
    pub(crate) fn report_destruction(&mut self, key: &Key, blob: BlobId) {
        self.removals.push(RemovedBlob { key: key.clone(), blob, cause: RemovalCause::DestroyVersion });
    }

    /// Marks a new blob deleted, because it belongs to a noncurrent version of `key`.
    pub(crate) fn mark_noncurrent(&mut self, session: &StoreSession, key: &Key, id: BlobId) -> Result<(), StateError> {
        let at_ms = self.now_ms;
        self.live_blob(session, key, id)?.blob.state = BlobState::Deleted { index: 0, at_ms };
        self.note_version(key, id);
        Ok(())
    }

    /// Returns the edit that follows from `update`: new attributes, a new version or a delete marker.
    pub(super) fn edit_for_update(
        &self,
        session: &StoreSession,
        &KeyUpdate { key, old, new }: &KeyUpdate<'_>,
        user_attributes: &UserAttributes,
    ) -> Result<Option<VersionEdit>, Failure> {
        if !self.has_versions(session, key)? {
            return Ok(None);
        }
        let (state, mut edit) = (State(session), self.edit(session, key)?);
        match (old, new, edit.latest().map(|latest| latest.id)) {
            (Some(old), Some(new), Some(id)) if old.entry.blob == new.entry.blob => {
                edit.set_attributes(&state, id, new, user_attributes)?;
            }
            _ => edit.push(&state, new, user_attributes, &wire::ObjectLock::default())?,
        }
        Ok(Some(edit))
    }

    /// Fails if `update` would end a bucket that has versions, and with it the settings that protect them.
    pub(super) fn check_bucket_may_end(
        &self,
        session: &mut StoreSession,
        &KeyUpdate { key, old, new }: &KeyUpdate<'_>,
    ) -> Result<(), Failure> {
        if old.is_some_and(|old| ends_bucket(key, &old.entry, new.map(|new| new.entry)))
            && self.rules.may_have_versions(key.as_str())
            && is_kept_by_versions(session, key)?
        {
            let details = format!(": cannot delete or rename {:?}; destroy its versions first", key.as_str());
            return Err(RefusalCause::BucketHasVersions.refusal(&details).into());
        }
        Ok(())
    }

    /// Writes `edits` and counts them in their blobs, or fails and changes nothing.
    pub(super) fn write_edits(&mut self, session: &mut StoreSession, edits: &[VersionEdit]) -> Result<(), StateError> {
        let mut counted: BTreeMap<BlobId, BlobRecord> = BTreeMap::new();
        for (id, change) in edits.iter().flat_map(VersionEdit::blob_changes) {
            let wrong = || damaged(&keys::blob(id), &"the blob is missing or counts too few object versions");
            let record = match (counted.entry(id), self.blobs.get(&id)) {
                (Entry::Occupied(known), _) => known.into_mut(),
                (Entry::Vacant(unknown), Some(record)) => unknown.insert(record.clone()),
                (Entry::Vacant(unknown), None) => unknown.insert(State(session).blob(id)?.ok_or_else(wrong)?.record),
            };
            record.object_versions = record.object_versions.checked_add_signed(change).ok_or_else(wrong)?;
        }
        self.blobs.extend(counted);
        for edit in edits {
            edit.write(session);
            self.needs_large_limit = true;
        }
        Ok(())
    }

    /// Gives a large batch the store's higher limit for commands with a condition on a prefix. Clients size their
    /// batches without the records of versions and queues. The condition repeats the one on the key rules.
    pub(super) fn allow_large_command(&self, session: &mut StoreSession) -> Result<(), StateError> {
        if self.needs_large_limit && session.written_bytes() > LARGE_COMMAND_BYTES {
            let at = Bytes::from_static(keys::KEY_RULES);
            let record = session.committed_version(&at)?.map(|version| (at.clone(), version));
            session.require_prefix(at, record.into_iter());
        }
        Ok(())
    }
}
