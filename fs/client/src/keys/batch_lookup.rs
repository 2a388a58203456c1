//! Looks up the blobs of several keys in one request.

use cairn_proto::records::Key;
use cairn_proto::wire;
use cairn_proto::wire::metadata_client::MetadataClient;
use futures_util::future::try_join_all;

use super::KeyView;
use crate::connection::Connection;
use crate::error::ClientError;
use crate::reading::FoundBlob;
use crate::responses::none_if_not_found;

impl KeyView {
    /// Looks up at most 65 keys. The result has `None` for each key that is missing or whose blob has extent pages.
    #[doc(hidden)]
    pub async fn look_up_many(&self, keys: &[Key]) -> Result<Vec<Option<FoundBlob>>, ClientError> {
        keys.iter().try_for_each(|key| self.check_covers(key.as_str()))?;
        let connection = &self.client().connection;
        let mut found = connection.look_up_leading(keys, self.index()).await?;
        let others = keys[found.len()..].chunks(1).map(|key| connection.look_up_leading(key, self.index()));
        found.extend(try_join_all(others).await?.into_iter().flatten());
        Ok(found)
    }
}

impl Connection {
    /// Sends one request for `keys`, and returns the results of the first few. There is only one if the first key is
    /// missing.
    async fn look_up_leading(
        &self,
        keys: &[Key],
        at_index: Option<u64>,
    ) -> Result<Vec<Option<FoundBlob>>, ClientError> {
        let Some((first, further)) = keys.split_first() else { return Ok(Vec::new()) };
        // As in any lookup of a blob, the session must protect the segments from before the request.
        let _in_flight = self.open_segments.start_lookup();
        self.session().await?;
        let request = wire::LookUpRequest {
            further_keys: further.iter().map(Key::to_string).collect(),
            omits_pages: true,
            at_index: at_index.unwrap_or(0),
            ..self.lookup_request(wire::look_up_request::Target::Key(first.to_string()))
        };
        let response = self.send_idempotent("look up the next blobs", MetadataClient::LOOK_UP, request).await;
        let mut response = none_if_not_found(response)?.unwrap_or_default();
        let further = std::mem::take(&mut response.further);
        let complete = |(key, response): (&Key, wire::LookUpResponse)| {
            let applied_index = response.applied_index;
            let found = if response.blob.is_some() { self.complete_blob(response)? } else { None };
            if let Some(found) = found.as_ref().filter(|_| at_index.is_none()) {
                self.key_cache.insert(key, applied_index, found.stamped_entry());
            }
            Ok(found)
        };
        keys.iter().zip(std::iter::once(response).chain(further)).map(complete).collect()
    }
}
