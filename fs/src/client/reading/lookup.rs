use cairn_proto::records::{BlobState, Key, KeyEntry, StampedEntry};
use cairn_proto::wire;
use cairn_proto::wire::metadata_client::MetadataClient;

use super::found_blob::FoundBlob;
use crate::client::error::ClientError;
use crate::client::keys::none_if_not_found;
use crate::client::shared::{Client, Connection};

impl Client {
    /// Looks up the blob of `key` for reading with [`Client::reader`]. Returns `None` if the key does not exist. The
    /// blob stays readable until the result is dropped, even if the key is deleted or overwritten.
    pub async fn look_up(&self, key: &Key) -> Result<Option<FoundBlob>, ClientError> {
        none_if_not_found(self.connection.look_up_key(key).await)
    }

    /// Looks up the blob of `entry` under its current key. Returns `None` if no key points to it any more.
    pub(crate) async fn look_up_live_blob(&self, entry: KeyEntry) -> Result<Option<FoundBlob>, ClientError> {
        let target = wire::look_up_request::Target::Blob(entry.blob.to_wire());
        match self.connection.look_up(target, Some(entry.into())).await {
            Ok((found, _)) => Ok(Some(found).filter(|found| found.blob().state == BlobState::Live)),
            Err(ClientError::BlobNotFound { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }
}

impl Connection {
    /// Looks up the blob of `key` and caches its entry.
    async fn look_up_key(&self, key: &Key) -> Result<FoundBlob, ClientError> {
        let target = wire::look_up_request::Target::Key(key.as_str().to_owned());
        let (found, applied_index) = self.invalidate_on_error(&[key], self.look_up(target, None).await)?;
        self.key_cache.insert(key, applied_index, found.stamped_entry());
        Ok(found)
    }

    /// Looks up a blob and returns it with the log index of the response. A session is opened first, so that its next
    /// heartbeat reports the blob's segments.
    async fn look_up(
        &self,
        target: wire::look_up_request::Target,
        known: Option<StampedEntry>,
    ) -> Result<(FoundBlob, u64), ClientError> {
        // Register the lookup first, so that a session that expires from now on is replaced.
        let _in_flight = self.open_segments.start_lookup();
        self.sessions.current(self.deadline()).await?;
        // The response must not be older than the session, because the masters assume that nothing was open before it.
        let min_applied_index = self.open_segments.applied_index();
        let request = wire::LookUpRequest { target: Some(target), min_applied_index, entry_only: false };
        let response = self.send_idempotent("look up the blob", MetadataClient::LOOK_UP, request);
        let response = response.await?;
        let applied_index = response.applied_index;
        self.open_segments.observe_index(applied_index);
        Ok((FoundBlob::from_wire(response, known, &self.open_segments)?, applied_index))
    }

    /// Looks up a blob again by its id, regardless of later changes to its key.
    pub(crate) async fn refresh_blob(&self, found: &FoundBlob) -> Result<FoundBlob, ClientError> {
        let target = wire::look_up_request::Target::Blob(found.blob().id.to_wire());
        self.look_up(target, Some(found.stamped_entry())).await.map(|(found, _)| found)
    }
}
