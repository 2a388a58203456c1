//! Plans a batch of deletions as S3 defines them.

use cairn_proto::records::{DELIMITER, Key, Precondition, UserAttributes, VersionId};
use cairn_proto::{Refusal, wire};

use super::deferred_removal::{DeferredRemoval, plan_due_removals};
use crate::metadata::access::{RemovalCause, check_manages_versions};
use crate::metadata::blobs::{KeyChanges, VersionDrop, plan_delete, plan_drop_version};
use crate::state::State;
use crate::state::failure::{Failure, StateError};
use crate::store::StoreSession;

/// Size of the writes at which a batch destroys no further latest version. Making the next one current rewrites the
/// records of its segments.
const WRITES_LIMIT_BYTES: usize = 16 << 20;

/// A `DeleteObjects` request with the facts that its plan needs.
pub(super) struct DeletionBatch<'a> {
    pub request: &'a wire::DeleteObjectsRequest,
    pub rights: Option<&'a wire::Rights>,
    /// The first of twice as many unused serials as there are deletions.
    pub first_serial: u64,
    pub free_space: Result<(), Refusal>,
}

impl DeletionBatch<'_> {
    /// Plans the deletions in order. A refused one has no effect.
    pub(super) fn plan(
        &self,
        session: &mut StoreSession,
        key_changes: &mut KeyChanges,
    ) -> Result<wire::DeleteObjectsResponse, Failure> {
        let refused = |refusal: Refusal| wire::DeletedObject { refusal: refusal.into_details(), ..Default::default() };
        let mut deleted = Vec::new();
        for (serial, deletion) in (self.first_serial..).zip(&self.request.deletions) {
            deleted.push(match self.plan_one(session, deletion, serial, key_changes) {
                Err(Failure::Refused(refusal)) => refused(refusal),
                // Only the destruction of a version can find damage after it has written.
                Err(Failure::State(StateError::Damaged(error))) if deletion.version_id == 0 => {
                    tracing::error!(%error, "cannot delete a key because a record is damaged");
                    refused(Refusal::invalid(error.to_string()))
                }
                planned => planned?,
            });
        }
        let done = self.request.deletions.iter().zip(&deleted).filter(|(_, result)| result.existed);
        let keys: Vec<Key> = done.filter_map(|(deletion, _)| deletion.key.as_str().try_into().ok()).collect();
        plan_due_removals(session, &keys, self.first_serial + deleted.len() as u64, key_changes)?;
        Ok(wire::DeleteObjectsResponse { deleted, applied_index: 0 })
    }

    fn plan_one(
        &self,
        session: &mut StoreSession,
        deletion: &wire::ObjectDeletion,
        serial: u64,
        key_changes: &mut KeyChanges,
    ) -> Result<wire::DeletedObject, Failure> {
        let key = &Key::try_from(deletion.key.as_str()).map_err(Refusal::from)?;
        let precondition = Precondition::try_from(deletion.precondition.clone())?;
        match (key_changes.has_versions(session, key)?, VersionId::from_wire(deletion.version_id)) {
            (true, Some(id)) => self.plan_destruction(session, key, id, precondition, serial, key_changes),
            (false, Some(VersionId::Numbered(_))) => Ok(wire::DeletedObject::default()),
            _ if key.as_str().ends_with(DELIMITER)
                && DeferredRemoval::default().plan(session, key, precondition, key_changes)? =>
            {
                Ok(wire::DeletedObject { existed: true, is_deferred: true, ..Default::default() })
            }
            (true, _) => self.plan_marker(session, key, precondition, key_changes),
            (false, _) => match plan_delete(session, key, precondition, key_changes) {
                Err(Failure::Refused(Refusal::KeyNotFound { .. })) => Ok(wire::DeletedObject::default()),
                planned => planned.map(|_| wire::DeletedObject { existed: true, ..Default::default() }),
            },
        }
    }

    fn plan_marker(
        &self,
        session: &mut StoreSession,
        key: &Key,
        precondition: Precondition,
        key_changes: &mut KeyChanges,
    ) -> Result<wire::DeletedObject, Failure> {
        let state = State(session);
        let entry = state.entry(key)?.map(|found| found.record);
        match &entry {
            Some(entry) => state.through_recoding(precondition, Some(entry))?.check(key, Some(entry))?,
            // Nothing else limits the number of such markers.
            None => self.free_space.clone()?,
        }
        let mut edit = key_changes.edit(session, key)?;
        edit.push(&state, None, &UserAttributes::default(), &wire::ObjectLock::default())?;
        key_changes.apply_edit(session, &edit, RemovalCause::Delete)?;
        let version_id = edit.latest().map_or(0, |marker| marker.version_id().to_wire());
        Ok(wire::DeletedObject { version_id, is_delete_marker: true, existed: entry.is_some(), ..Default::default() })
    }

    fn plan_destruction(
        &self,
        session: &mut StoreSession,
        key: &Key,
        id: VersionId,
        precondition: Precondition,
        serial: u64,
        key_changes: &mut KeyChanges,
    ) -> Result<wire::DeletedObject, Failure> {
        let state = State(session);
        check_manages_versions(&state, self.rights, self.request.on_behalf_of.as_ref(), key.as_str())?;
        let absent = wire::DeletedObject { version_id: id.to_wire(), ..Default::default() };
        let Some(version) = state.find_object_version(key, Some(id))? else { return Ok(absent) };
        let entry = version.entry.map(|found| found.entry);
        state.through_recoding(precondition, entry.as_ref())?.check(key, entry.as_ref())?;
        if version.is_latest() && session.written_bytes() > WRITES_LIMIT_BYTES {
            let why = "the batch changes too many records; delete this version again".to_owned();
            return Err(Refusal::NotReady { why }.into());
        }
        let bypasses_governance = self.request.bypasses_governance;
        if version.is_latest() && key.as_str().ends_with(DELIMITER) {
            // A locked version is refused now. The edit is not applied.
            key_changes.edit(session, key)?.destroy(&state, version.id, bypasses_governance)?;
            let removal = DeferredRemoval { destroys_version: true, bypasses_governance };
            if removal.plan(session, key, precondition, key_changes)? {
                return Ok(wire::DeletedObject { existed: true, is_deferred: true, ..absent });
            }
        }
        let terms = VersionDrop { bypasses_governance, serial: Some(serial) };
        plan_drop_version(session, &version, terms, key_changes)?;
        Ok(wire::DeletedObject { is_delete_marker: entry.is_none(), existed: true, ..absent })
    }
}
