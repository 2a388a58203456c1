use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use cairn_fs::client::{Client, ClientError, ClientOptions};
use rand::RngExt;
use rand::rngs::StdRng;
use tokio::time::sleep;

use crate::history::{Action, History};
use crate::recording_client::RecordingClient;

/// The range of pauses between two operations.
const THINK_TIME_MS: std::ops::Range<u64> = 1..40;

/// A simulated client that sends random operations.
pub(super) struct Worker {
    pub(super) id: u64,
    pub(super) options: ClientOptions,
    /// The number of keys to choose from.
    pub(super) keys: u64,
    pub(super) random: StdRng,
    pub(super) history: History,
    /// Set to a nonzero value to stop the worker.
    pub(super) stop: Arc<AtomicU64>,
}

impl Worker {
    /// Sends random operations until `stop` is set.
    pub(super) async fn run(mut self) {
        let Some(client) = self.connect().await else { return };
        let client = RecordingClient::new(self.id, client, &self.history);
        let mut written = 0;
        while !self.is_stopped() {
            self.think().await;
            let key = self.random.random_range(0..self.keys).to_string();
            let token = Bytes::from(format!("<{} {written}>", self.id));
            written += 1;
            let action = match self.random.random_range(0..100) {
                0..50 => Action::Append(token),
                50..55 => Action::Put(token),
                _ => Action::Get,
            };
            if let Err(error) = client.run(&key, action).await {
                assert_timed_out(&error);
            }
        }
    }

    /// Retries until it connects to an elected master. Returns `None` if the worker is stopped first.
    async fn connect(&mut self) -> Option<Client> {
        while !self.is_stopped() {
            match Client::connect(self.options.clone()).await {
                Ok(client) => return Some(client),
                Err(error) => assert_timed_out(&error),
            }
            self.think().await;
        }
        None
    }

    async fn think(&mut self) {
        sleep(Duration::from_millis(self.random.random_range(THINK_TIME_MS))).await;
    }

    fn is_stopped(&self) -> bool {
        self.stop.load(Ordering::Relaxed) != 0
    }
}

/// Reads every key once, because a lost write only shows in the history if a read follows it.
pub(super) async fn read_all(options: ClientOptions, keys: u64, history: History) {
    let client = Client::connect(options).await.unwrap_or_else(|error| panic!("{error}"));
    let reader = RecordingClient::new(0, client, &history);
    for key in 0..keys {
        reader.get(&key.to_string()).await;
    }
}

/// Asserts that `error` results from a timeout. Any other error is a bug in the service or the client library.
fn assert_timed_out(error: &ClientError) {
    let given_up = matches!(
        error,
        ClientError::OutcomeUnknown { .. } | ClientError::Unavailable { .. } | ClientError::Unreachable { .. }
    );
    assert!(given_up, "{error}");
}
