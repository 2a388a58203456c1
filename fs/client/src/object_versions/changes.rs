use cairn_proto::records::{Key, OBJECT_DELETIONS_LIMIT, Precondition, VersionId};
use cairn_proto::wire;
use cairn_proto::wire::object_versions_client::ObjectVersionsClient;
pub use cairn_proto::wire::set_object_lock_request::Change as LockChange;

use crate::client::Client;
use crate::error::{ClientError, UNKNOWN_CALL};
use crate::keys::{NameChange, NameChangeKind};
use crate::responses::{none_if_not_found, refusal_in_batch};

const DELETE: &str = "delete the object";

/// The caller of a request that a lock can refuse.
#[derive(Debug, Clone, Default)]
#[doc(hidden)]
pub struct VersionAuthority {
    pub bypasses_governance: bool,
    /// The caller of a gateway, whose right to manage versions the masters check.
    pub on_behalf_of: Option<wire::S3Signer>,
}

/// The deletion of a key, or the destruction of one of its versions.
#[derive(Debug, Clone, PartialEq, Eq)]
#[doc(hidden)]
pub struct ObjectDeletion {
    pub key: Key,
    pub version: Option<VersionId>,
    pub precondition: Precondition,
}

/// The result of an [`ObjectDeletion`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[doc(hidden)]
pub struct DeletedObject {
    /// The version that was destroyed, or the delete marker that was added.
    pub version: Option<VersionId>,
    pub is_delete_marker: bool,
    /// False if the version, or else the key, did not exist.
    pub existed: bool,
}

impl ObjectDeletion {
    fn to_wire(&self) -> wire::ObjectDeletion {
        wire::ObjectDeletion {
            key: self.key.to_string(),
            version_id: self.version.map_or(0, VersionId::to_wire),
            precondition: self.precondition.to_wire(),
        }
    }

    /// Returns the equivalent change in a bucket without versioning, if there is one.
    fn to_name_change(&self) -> Option<NameChange> {
        let is_plain = self.precondition == Precondition::None && !matches!(self.version, Some(VersionId::Numbered(_)));
        is_plain.then(|| NameChange { kind: NameChangeKind::Delete(self.key.clone()), file: 0, serial: 0 })
    }
}

impl DeletedObject {
    fn from_wire(deleted: wire::DeletedObject) -> Result<Self, ClientError> {
        let wire::DeletedObject { version_id, is_delete_marker, existed, refusal } = deleted;
        if refusal.is_empty() {
            Ok(Self { version: VersionId::from_wire(version_id), is_delete_marker, existed })
        } else {
            Err(refusal_in_batch(DELETE, refusal))
        }
    }

    fn of_plain_deletion(result: Result<(), ClientError>) -> Result<Self, ClientError> {
        Ok(Self { existed: none_if_not_found(result)?.is_some(), ..Self::default() })
    }
}

#[doc(hidden)]
impl Client {
    /// Applies deletions in order, and returns the result of each. A failed deletion does not stop the others.
    pub async fn delete_objects(
        &self,
        deletions: &[ObjectDeletion],
        authority: &VersionAuthority,
    ) -> Vec<Result<DeletedObject, ClientError>> {
        let mut results = Vec::with_capacity(deletions.len());
        for batch in deletions.chunks(OBJECT_DELETIONS_LIMIT) {
            results.extend(match self.send_deletions(batch, authority).await {
                Ok(deleted) => deleted.into_iter().map(DeletedObject::from_wire).collect(),
                Err(ClientError::Refused { why, .. }) if why == UNKNOWN_CALL => {
                    self.delete_at_older_master(batch).await
                }
                Err(error) => vec![Err(error); batch.len()],
            });
        }
        results
    }

    async fn send_deletions(
        &self,
        batch: &[ObjectDeletion],
        authority: &VersionAuthority,
    ) -> Result<Vec<wire::DeletedObject>, ClientError> {
        let request = |id| wire::DeleteObjectsRequest {
            request: Some(id),
            deletions: batch.iter().map(ObjectDeletion::to_wire).collect(),
            bypasses_governance: authority.bypasses_governance,
            on_behalf_of: authority.on_behalf_of.clone(),
        };
        let response = self.connection.mutate(DELETE, ObjectVersionsClient::DELETE_OBJECTS, request).await;
        let keys: Vec<&Key> = batch.iter().map(|deletion| &deletion.key).collect();
        let response = self.connection.invalidate_on_error(&keys, response)?;
        self.connection.changed_keys(&keys, response.applied_index);
        if response.deleted.len() != batch.len() {
            return Err(ClientError::invalid_response("the response lacks the result of a deletion"));
        }
        Ok(response.deleted)
    }

    /// Deletes keys at a master without versioning, where every object is its key's null version.
    async fn delete_at_older_master(&self, batch: &[ObjectDeletion]) -> Vec<Result<DeletedObject, ClientError>> {
        let changes: Option<Vec<NameChange>> = batch.iter().map(ObjectDeletion::to_name_change).collect();
        if let Some(changes) = changes {
            return self.change_names(&changes).await.into_iter().map(DeletedObject::of_plain_deletion).collect();
        }
        let mut results = Vec::with_capacity(batch.len());
        for ObjectDeletion { key, version, precondition } in batch {
            results.push(match version {
                Some(VersionId::Numbered(_)) => Ok(DeletedObject::default()),
                Some(VersionId::Null) | None => DeletedObject::of_plain_deletion(self.delete(key, *precondition).await),
            });
        }
        results
    }

    /// Changes the lock of `version`, or of the latest one. Fails with [`ClientError::KeyNotFound`] if it is missing.
    pub async fn set_object_lock(
        &self,
        key: &Key,
        version: Option<VersionId>,
        change: LockChange,
        authority: &VersionAuthority,
    ) -> Result<(), ClientError> {
        let request = |id| wire::SetObjectLockRequest {
            request: Some(id),
            key: key.to_string(),
            version_id: version.map_or(0, VersionId::to_wire),
            change: Some(change),
            bypasses_governance: authority.bypasses_governance,
            on_behalf_of: authority.on_behalf_of.clone(),
        };
        let response =
            self.connection.mutate("change the lock", ObjectVersionsClient::SET_OBJECT_LOCK, request).await?;
        self.connection.open_segments.observe_index(response.applied_index);
        Ok(())
    }

    /// Adds a delete marker from a backup.
    pub async fn import_delete_marker(
        &self,
        key: &Key,
        precondition: Precondition,
        import: &wire::VersionImport,
    ) -> Result<(), ClientError> {
        let request = |id| wire::ImportDeleteMarkerRequest {
            request: Some(id),
            key: key.to_string(),
            precondition: precondition.to_wire(),
            imports: Some(import.clone()),
        };
        let response =
            self.connection.mutate("restore the delete marker", ObjectVersionsClient::IMPORT_DELETE_MARKER, request);
        let response = self.connection.invalidate_on_error(&[key], response.await)?;
        self.connection.changed_keys(&[key], response.applied_index);
        Ok(())
    }
}
