use cairn_proto::records::{BlobState, Key, KeyEntry, StampedEntry};
use cairn_proto::wire;
use cairn_proto::wire::metadata_client::MetadataClient;

use super::found_blob::FoundBlob;
use crate::client::error::ClientError;
use crate::client::keys::none_if_not_found;
use crate::client::shared::{Client, Connection};

impl Client {
    /// What `key` points at, with all that reading it takes. While the answer lives, its segments
    /// are reported to the masters as open, so that they are not collected.
    pub async fn look_up(&self, key: &Key) -> Result<Option<FoundBlob>, ClientError> {
        none_if_not_found(self.connection.look_up_key(key).await)
    }

    /// Looks up the blob of `entry` under whichever key it has now. Returns `None` if no key points at it any more.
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
    /// Looks up what `key` points at.
    async fn look_up_key(&self, key: &Key) -> Result<FoundBlob, ClientError> {
        let target = wire::look_up_request::Target::Key(key.as_str().to_owned());
        let (found, applied_index) = self.invalidate_on_error(&[key], self.look_up(target, None).await)?;
        self.key_cache.insert(key, applied_index, found.stamped_entry());
        Ok(found)
    }

    /// Looks a blob up, and says as of which index. The session exists before the answer, so that its next report names
    /// the blob's segments.
    async fn look_up(
        &self,
        target: wire::look_up_request::Target,
        known: Option<StampedEntry>,
    ) -> Result<(FoundBlob, u64), ClientError> {
        // First, so that a session which expires from here on is replaced.
        let _under_way = self.open_segments.start_look_up();
        self.sessions.current(self.deadline()).await?;
        // Not older than the session: the masters take it that nothing was open before that.
        let min_applied_index = self.open_segments.applied_index();
        let request = wire::LookUpRequest { target: Some(target), min_applied_index, entry_only: false };
        let answer = self.ask("look up the blob", MetadataClient::LOOK_UP, request);
        let answer = answer.await?;
        let applied_index = answer.applied_index;
        self.open_segments.observe_index(applied_index);
        Ok((FoundBlob::from_wire(answer, known, &self.open_segments)?, applied_index))
    }

    /// Looks a blob up again, whatever its key points at by now.
    pub(crate) async fn look_up_again(&self, found: &FoundBlob) -> Result<FoundBlob, ClientError> {
        let target = wire::look_up_request::Target::Blob(found.blob().id.to_wire());
        self.look_up(target, Some(found.stamped_entry())).await.map(|(found, _)| found)
    }
}
