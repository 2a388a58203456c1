use cairn_proto::records::{Key, OBJECT_DELETIONS_LIMIT, Precondition, VersionId};
use cairn_proto::wire;
use cairn_proto::wire::object_versions_client::ObjectVersionsClient;
pub use cairn_proto::wire::set_object_lock_request::Change as LockChange;

use crate::client::Client;
use crate::error::ClientError;
use crate::responses::refusal_in_batch;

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
    /// Whether the key is a marker that stays until such deletions have emptied its directory.
    pub is_deferred: bool,
}

impl ObjectDeletion {
    fn to_wire(&self) -> wire::ObjectDeletion {
        wire::ObjectDeletion {
            key: self.key.to_string(),
            version_id: self.version.map_or(0, VersionId::to_wire),
            precondition: self.precondition.to_wire(),
        }
    }
}

impl DeletedObject {
    fn from_wire(deleted: wire::DeletedObject) -> Result<Self, ClientError> {
        let wire::DeletedObject { version_id, is_delete_marker, existed, refusal, is_deferred } = deleted;
        if refusal.is_empty() {
            Ok(Self { version: VersionId::from_wire(version_id), is_delete_marker, existed, is_deferred })
        } else {
            Err(refusal_in_batch(DELETE, refusal))
        }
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
