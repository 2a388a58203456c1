//! A key-value client that records its requests and responses in a history.

use bytes::Bytes;
use cairn_fs::client::{Client, ClientError};
use cairn_proto::records::Key;

use crate::history::{Action, History};

/// A wrapper around [`Client`] that records every operation in a [`History`].
#[derive(Debug)]
pub struct RecordingClient {
    id: u64,
    client: Client,
    history: History,
}

impl RecordingClient {
    /// Wraps `client`. The `id` must be unique within the history.
    pub fn new(id: u64, client: Client, history: &History) -> Self {
        Self { id, client, history: history.clone() }
    }

    /// Returns the client's ID in the history.
    pub fn id(&self) -> u64 {
        self.id
    }

    /// Returns the value of a key, or an empty string if the key was never written. Panics if the request fails.
    pub async fn get(&self, key: &str) -> String {
        let value = self.run_or_panic(key, Action::Get).await;
        String::from_utf8(value.to_vec()).expect("the value is not UTF-8")
    }

    /// Replaces the value of a key. Panics if the request fails.
    pub async fn put(&self, key: &str, value: impl Into<String>) {
        self.run_or_panic(key, Action::Put(value.into().into())).await;
    }

    /// Appends to the value of a key. Panics if the request fails.
    pub async fn append(&self, key: &str, suffix: impl Into<String>) {
        self.run_or_panic(key, Action::Append(suffix.into().into())).await;
    }

    async fn run_or_panic(&self, key: &str, action: Action) -> Bytes {
        let response = self.run(key, action.clone()).await;
        response.unwrap_or_else(|error| panic!("client {}, {key:?}: {action:?}: {error}", self.id))
    }

    /// Runs and records one operation. A failed operation stays in the history only if the client library reports its
    /// outcome as unknown.
    pub async fn run(&self, key: &str, action: Action) -> Result<Bytes, ClientError> {
        let name = Key::try_from(key.to_owned()).expect("invalid key");
        let operation_id = self.history.invoke(self.id, key, action.clone());
        let response = match action {
            Action::Get => self.client.get_value(&name).await.map(Option::unwrap_or_default),
            Action::Put(value) => self.client.put_value(&name, value).await.map(|()| Bytes::new()),
            Action::Append(suffix) => self.client.append_value(&name, suffix).await.map(|()| Bytes::new()),
        };
        match &response {
            Ok(value) => self.history.complete(operation_id, value.clone()),
            Err(ClientError::OutcomeUnknown { .. }) => {}
            Err(_) => self.history.discard(operation_id),
        }
        response
    }
}
