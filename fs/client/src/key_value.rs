//! The public key-value service.

use bytes::Bytes;
use cairn_proto::records::Key;
use cairn_proto::wire::key_value_client::KeyValueClient;
use cairn_proto::{VALUE_LIMIT_BYTES, wire};
use tokio::sync::OwnedSemaphorePermit;

use crate::client::Client;
use crate::error::ClientError;

impl Client {
    /// Reads the value of `key` from the key-value service, or `None` if it has none. The read is linearizable.
    pub async fn get_value(&self, key: &Key) -> Result<Option<Bytes>, ClientError> {
        let request = wire::GetValueRequest { key: key.as_str().to_owned() };
        Ok(self.connection.send_idempotent("get the value", KeyValueClient::GET, request).await?.value)
    }

    /// Sets the value of `key` in the key-value service, exactly once. On return, the value is on stable storage at a
    /// majority of the masters. A client has at most 64 changes and 4 MiB in flight; further calls wait.
    pub async fn put_value(&self, key: &Key, value: Bytes) -> Result<(), ClientError> {
        let _turn = self.reserve_value_memory(key, &value).await?;
        let response = self.connection.mutate("put the value", KeyValueClient::PUT, |id| wire::PutValueRequest {
            request: Some(id),
            key: key.as_str().to_owned(),
            value: value.clone(),
        });
        response.await.map(drop)
    }

    /// Appends to the value of `key` in the key-value service, exactly once. A missing key counts as empty. Durability
    /// is the same as for [`Self::put_value`].
    pub async fn append_value(&self, key: &Key, suffix: Bytes) -> Result<(), ClientError> {
        let _turn = self.reserve_value_memory(key, &suffix).await?;
        let response = self.connection.mutate("append to the value", KeyValueClient::APPEND, |id| {
            wire::AppendValueRequest { request: Some(id), key: key.as_str().to_owned(), suffix: suffix.clone() }
        });
        response.await.map(drop)
    }

    /// Lists one page of the entries under `prefix` after `start_after`.
    #[doc(hidden)]
    pub async fn list_values(&self, prefix: &str, start_after: &str) -> Result<wire::ListValuesResponse, ClientError> {
        let request = wire::ListValuesRequest { prefix: prefix.to_owned(), start_after: start_after.to_owned() };
        self.connection.send_idempotent("list key-value entries", KeyValueClient::LIST, request).await
    }

    /// Acquires memory budget for sending `value`. An oversized value is refused here, because a request over the
    /// message limit could never be sent and would be retried until the deadline.
    async fn reserve_value_memory(&self, key: &Key, value: &Bytes) -> Result<OwnedSemaphorePermit, ClientError> {
        if value.len() > VALUE_LIMIT_BYTES {
            return Err(ClientError::ValueTooLong { key: key.to_string(), limit: VALUE_LIMIT_BYTES.to_string() });
        }
        Ok(self.connection.values_budget.take(value.len()).await)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use cairn_proto::{MESSAGE_LIMIT_BYTES, VALUE_LIMIT_BYTES};

    use crate::testing::key;
    use crate::{Client, ClientError, ClientOptions};

    #[tokio::test]
    async fn oversized_value_is_refused_before_it_is_sent() {
        // No server listens at this address, so a request that was sent would fail with another error.
        let client = Client::open(ClientOptions::new(vec!["127.0.0.1:0".to_owned()], "test")).await.unwrap();
        for length in [VALUE_LIMIT_BYTES + 1, MESSAGE_LIMIT_BYTES + 1] {
            let value = Bytes::from(vec![0; length]);
            let refused = [
                client.put_value(&key("a"), value.clone()).await.unwrap_err(),
                client.append_value(&key("a"), value).await.unwrap_err(),
            ];
            assert!(refused.iter().all(|error| matches!(error, ClientError::ValueTooLong { .. })), "{refused:?}");
        }
    }
}
