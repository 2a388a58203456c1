//! The public key-value service.

use bytes::Bytes;
use cairn_proto::records::Key;
use cairn_proto::wire::key_value_client::KeyValueClient;
use cairn_proto::{VALUE_LIMIT_BYTES, wire};
use tokio::sync::OwnedSemaphorePermit;
use tonic::{Code, Response};

use crate::client::error::ClientError;
use crate::client::master::{Call, CallKind};
use crate::client::shared::Client;

impl Client {
    /// The value of `key` in the key-value service at some moment between call and return; `None` if it has none.
    pub async fn get_value(&self, key: &Key) -> Result<Option<Bytes>, ClientError> {
        let request = wire::GetValueRequest { key: key.as_str().to_owned() };
        Ok(self.connection.ask("get the value", KeyValueClient::GET, request).await?.value)
    }

    /// Sets the value of `key` in the key-value service, exactly once. When this returns, a majority of masters has it
    /// on stable storage. At most 64 changes and 4 MiB of a client are under way at a time; further ones wait.
    pub async fn put_value(&self, key: &Key, value: Bytes) -> Result<(), ClientError> {
        let _turn = self.turn_of(key, &value).await?;
        let answer = self.connection.mutate("put the value", KeyValueClient::PUT, |id| wire::PutValueRequest {
            request: Some(id),
            key: key.as_str().to_owned(),
            value: value.clone(),
        });
        answer.await.map(drop)
    }

    /// Adds to the end of the value of `key` in the key-value service, exactly once; a key without a value starts
    /// empty. Durable as [`Self::put_value`].
    pub async fn append_value(&self, key: &Key, suffix: Bytes) -> Result<(), ClientError> {
        let _turn = self.turn_of(key, &suffix).await?;
        let answer = self.connection.mutate("append to the value", KeyValueClient::APPEND, |id| {
            wire::AppendValueRequest { request: Some(id), key: key.as_str().to_owned(), suffix: suffix.clone() }
        });
        answer.await.map(drop)
    }

    /// Lists one page of the entries under `prefix` that follow `start_after`. Returns `None` if the elected master is of
    /// an earlier version, which cannot list entries.
    pub(crate) async fn list_values(
        &self,
        prefix: &str,
        start_after: &str,
    ) -> Result<Option<wire::ListValuesResponse>, ClientError> {
        let request = wire::ListValuesRequest { prefix: prefix.to_owned(), start_after: start_after.to_owned() };
        let what = "list key-value entries";
        let call = Call { what, deadline: self.connection.deadline(), kind: CallKind::Idempotent };
        let response = self.connection.masters.call_by(call, |channel| {
            let request = request.clone();
            async move {
                match KeyValueClient::new(channel).list(request).await {
                    Err(status) if status.code() == Code::Unimplemented => Ok(Response::new(None)),
                    response => response.map(|response| response.map(Some)),
                }
            }
        });
        response.await.map_err(|error| error.into_client_error(what))
    }

    /// Waits until the value may be sent. One that is too long is refused here: a message over the limit of all
    /// messages would never leave, and be tried until the deadline.
    async fn turn_of(&self, key: &Key, value: &Bytes) -> Result<OwnedSemaphorePermit, ClientError> {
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

    use crate::client::testing::key;
    use crate::client::{Client, ClientError, ClientOptions};

    #[tokio::test]
    async fn oversized_value_is_refused_before_it_is_sent() {
        // Nobody listens there, so whatever is sent fails otherwise.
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
