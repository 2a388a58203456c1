use std::sync::Arc;

use cairn_proto::records::{VersionedPoint, check_snapshot_name};
use cairn_proto::wire;
use cairn_proto::wire::history_client::HistoryClient;

use crate::client::Client;
use crate::error::ClientError;
use crate::keys::KeyView;

const CREATE: &str = "create the snapshot";
const READ: &str = "read the snapshot";
const DELETE: &str = "delete the snapshot";

impl Client {
    /// Creates a snapshot of all keys. Returns false if the name exists. Needs an administrator.
    pub async fn create_snapshot(&self, name: &str) -> Result<bool, ClientError> {
        self.create_snapshot_of(name, "").await
    }

    /// Like [`Self::create_snapshot`], for the keys that begin with `prefix`.
    #[doc(hidden)]
    pub async fn create_snapshot_of(&self, name: &str, prefix: &str) -> Result<bool, ClientError> {
        check_snapshot_name(name).map_err(|refusal| ClientError::from_refusal(CREATE, refusal))?;
        let (name, prefix) = (name.to_owned(), prefix.to_owned());
        let request = wire::CreateSnapshotRequest { name, prefix, ..wire::CreateSnapshotRequest::default() };
        Ok(self.send_create(request).await?.is_some())
    }

    /// Lists the snapshots, oldest first, including the temporary ones of backups and mounts.
    pub async fn snapshots(&self) -> Result<Vec<wire::Snapshot>, ClientError> {
        const OPERATION: &str = "list the snapshots";
        let request = wire::ListSnapshotsRequest { min_applied_index: self.observed_index() };
        Ok(self.connection.overview(OPERATION, HistoryClient::LIST_SNAPSHOTS, request).await?.snapshots)
    }

    /// Deletes a snapshot. Returns false if it does not exist, and fails if it is locked. Needs an administrator.
    pub async fn delete_snapshot(&self, name: &str) -> Result<bool, ClientError> {
        check_snapshot_name(name).map_err(|refusal| ClientError::from_refusal(DELETE, refusal))?;
        self.send_delete(name).await
    }

    /// Returns the prefix of the snapshot `name`, if it has one that this client may list.
    pub(super) async fn snapshot_prefix(&self, name: &str) -> Result<Option<Arc<str>>, ClientError> {
        let request = wire::ListSnapshotsRequest { min_applied_index: self.observed_index() };
        let listed = self.connection.send_idempotent(READ, HistoryClient::LIST_SNAPSHOTS, request).await?.snapshots;
        Ok(listed.into_iter().find(|one| one.name == name && !one.prefix.is_empty()).map(|one| one.prefix.into()))
    }

    /// Returns the log index of the command, or `None` if it created nothing.
    async fn send_create(&self, request: wire::CreateSnapshotRequest) -> Result<Option<u64>, ClientError> {
        let with_id = |id| wire::CreateSnapshotRequest { request: Some(id), ..request.clone() };
        let response = self.connection.mutate(CREATE, HistoryClient::CREATE_SNAPSHOT, with_id).await?;
        self.connection.open_segments.observe_index(response.applied_index);
        Ok(response.created.then_some(response.applied_index))
    }

    async fn send_delete(&self, name: &str) -> Result<bool, ClientError> {
        let request = |id| wire::DeleteSnapshotRequest { request: Some(id), name: name.to_owned() };
        let response = self.connection.mutate(DELETE, HistoryClient::DELETE_SNAPSHOT, request).await?;
        self.connection.open_segments.observe_index(response.applied_index);
        Ok(response.existed)
    }
}

impl KeyView {
    /// Fails if the view's snapshot lacks keys that begin with `start`. The masters refuse such a read only once the
    /// history no longer has that state, so a trial would succeed and the emergency fail.
    pub(crate) fn check_covers(&self, start: &str) -> Result<(), ClientError> {
        let Some(prefix) = self.prefix.as_deref().filter(|prefix| !start.starts_with(prefix)) else { return Ok(()) };
        let why = format!("it has only the keys that begin with {prefix:?}; name those, or choose another point");
        Err(ClientError::Refused { what: READ, why })
    }

    /// Keeps this state of the keys under `prefix` in a temporary snapshot, and returns a view of that snapshot. The
    /// snapshot ends with [`Self::release`] or with the client's session.
    ///
    /// Returns `None` if the session already has one.
    pub async fn hold(&self, prefix: &str) -> Result<Option<Self>, ClientError> {
        self.check_covers(prefix)?;
        if self.versioned_point().is_some() {
            return Ok(Some(self.clone()));
        }
        let (prefix, index) = (prefix.to_owned(), self.index.unwrap_or(0));
        let request = wire::CreateSnapshotRequest { prefix, index, ..wire::CreateSnapshotRequest::default() };
        let created_at = self.client.send_create(request).await?;
        Ok(created_at.map(|now| Self { index: self.index.or(Some(now)), prefix: None, ..self.clone() }))
    }

    /// Deletes the snapshot of [`Self::hold`]. Returns false if it had already ended with an expired session.
    pub async fn release(self) -> Result<bool, ClientError> {
        if self.versioned_point().is_some() { Ok(true) } else { self.client.send_delete("").await }
    }

    /// Returns the time of a state of object versions. Those are not thinned out, so such a state needs no snapshot.
    #[doc(hidden)]
    pub fn versioned_point(&self) -> Option<VersionedPoint> {
        self.index.and_then(VersionedPoint::of_index)
    }
}
