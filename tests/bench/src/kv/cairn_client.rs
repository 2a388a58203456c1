use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_proto::transport::{DirectChannel, Liveness, TcpConnector};
use cairn_proto::wire;
use cairn_proto::wire::key_value_client::KeyValueClient;
use cairn_proto::wire::metadata_client::MetadataClient;
use tokio::task::AbortHandle;
use tokio::time::{MissedTickBehavior, interval};

use super::entry::Entry;
use super::error::KvError;

/// A key-value client with a session on the elected master, kept alive by heartbeats.
#[derive(Debug)]
pub(super) struct CairnClient {
    values: KeyValueClient,
    session: u64,
    sequence: u64,
    heartbeats: AbortHandle,
}

impl CairnClient {
    /// Opens a session on the elected master. Must be called within a Tokio runtime.
    pub(super) async fn connect(elected: &str) -> Result<Self, KvError> {
        let connection = DirectChannel::new(Arc::new(TcpConnector), elected, Liveness::STANDARD).map_err(|error| {
            KvError::Cluster { operation: "cannot connect to the elected master", message: error.to_string() }
        })?;
        let mut metadata = MetadataClient::new(connection.clone());
        let request = wire::OpenSessionRequest {
            purpose: "benchmark".to_owned(),
            version: cairn_proto::VERSION.to_owned(),
            ..wire::OpenSessionRequest::default()
        };
        let response =
            metadata.open_session(request).await.map_err(KvError::request_failed("open session"))?.into_inner();
        let interval = Duration::from_millis(response.heartbeat_interval_ms);
        let heartbeats = tokio::spawn(keep_alive(metadata, response.session, interval)).abort_handle();
        Ok(Self { values: KeyValueClient::new(connection), session: response.session, sequence: 0, heartbeats })
    }

    pub(super) async fn put(&mut self, key: &str, value: Bytes) -> Result<u64, KvError> {
        let request = wire::PutValueRequest { request: Some(self.next()), key: key.to_owned(), value };
        let response = self.values.put(request).await.map_err(KvError::request_failed("put"))?;
        Ok(response.into_inner().applied_index)
    }

    pub(super) async fn append(&mut self, key: &str, suffix: Bytes) -> Result<u64, KvError> {
        let request = wire::AppendValueRequest { request: Some(self.next()), key: key.to_owned(), suffix };
        let response = self.values.append(request).await.map_err(KvError::request_failed("append"))?;
        Ok(response.into_inner().applied_index)
    }

    pub(super) async fn get(&mut self, key: &str) -> Result<Option<Entry>, KvError> {
        let request = wire::GetValueRequest { key: key.to_owned() };
        let response = self.values.get(request).await.map_err(KvError::request_failed("get"))?;
        Ok(response.into_inner().value.map(|value| Entry { value, changes: None }))
    }

    /// Returns the next request id. Only one request is in flight at a time, so all earlier ones have completed.
    fn next(&mut self) -> wire::RequestId {
        self.sequence += 1;
        wire::RequestId { client: self.session, sequence: self.sequence, lowest_unanswered: self.sequence }
    }
}

impl Drop for CairnClient {
    fn drop(&mut self) {
        self.heartbeats.abort();
    }
}

/// Sends session heartbeats until the task is aborted. Failures are only logged; if they persist, the session expires
/// and requests fail.
async fn keep_alive(mut metadata: MetadataClient, session: u64, period: Duration) {
    let mut beats = interval(period);
    beats.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        beats.tick().await;
        let request = wire::HeartbeatRequest { session, ..wire::HeartbeatRequest::default() };
        if let Err(status) = metadata.heartbeat(request).await {
            tracing::warn!(session, %status, "session heartbeat failed");
        }
    }
}
