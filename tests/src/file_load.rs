//! A load generator that replaces and looks up files through the client library.
//!
//! A file's size identifies the write that produced it, so the history can treat each file as a register.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use cairn_fs::client::{Client, ClientError, ClientOptions, Precondition};
use cairn_proto::records::{Attributes, Key};
use parking_lot::Mutex;
use rand::RngExt;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval};

use crate::history::{Action, History};
use crate::response_log::ResponseLog;
use crate::value_load::ValueLoad;

const WRITERS: u64 = 2;
const READERS: u64 = 2;
/// Minimum interval between the requests of one client.
const REQUEST_INTERVAL: Duration = Duration::from_millis(25);
/// Number of files that the clients share.
const FILES: usize = 2;
/// The first client ID that this load uses in the history.
const FIRST_CLIENT: u64 = 500;

/// A load on files that runs alongside a [`ValueLoad`] and records into the same history.
#[derive(Debug)]
pub struct FileLoad {
    runtime: Handle,
    clients: JoinSet<()>,
    shared: Arc<Shared>,
    stop: watch::Sender<bool>,
}

#[derive(Debug)]
struct Shared {
    masters: Vec<String>,
    history: History,
    responses: ResponseLog,
    /// The size of the next write. Every write has a unique size.
    next_size: AtomicU64,
    failures: Mutex<Vec<String>>,
}

/// Returns the key of a random shared file.
///
/// # Panics
/// Never panics, because the generated keys are valid.
#[must_use]
pub fn random_shared_file() -> Key {
    let number = rand::rng().random_range(0..FILES);
    Key::try_from(format!("file-{number}")).expect("invalid key")
}

/// Encodes the result of a file lookup as a history value.
#[must_use]
pub fn size_as_value(size_bytes: Option<u64>) -> Bytes {
    size_bytes.map_or_else(Bytes::new, |size| Bytes::from(size.to_string()))
}

impl FileLoad {
    /// Starts the clients.
    #[must_use]
    pub fn start(load: &ValueLoad, masters: Vec<String>) -> Self {
        let shared = Arc::new(Shared {
            masters,
            history: load.history().clone(),
            responses: load.responses().clone(),
            next_size: AtomicU64::new(1),
            failures: Mutex::default(),
        });
        let (runtime, stop) = (load.runtime().handle().clone(), watch::Sender::new(false));
        let mut clients = JoinSet::new();
        for number in 0..WRITERS + READERS {
            let working = Arc::clone(&shared).work(number, stop.subscribe());
            clients.spawn_on(working, &runtime);
        }
        Self { runtime, clients, shared, stop }
    }

    /// Stops the clients and waits for their last requests.
    ///
    /// # Panics
    /// Panics if any request failed.
    #[track_caller]
    pub fn end(mut self) {
        self.stop.send_replace(true);
        self.runtime.block_on(async {
            while let Some(ended) = self.clients.join_next().await {
                ended.expect("a client panicked");
            }
        });
        let failures = std::mem::take(&mut *self.shared.failures.lock());
        assert_eq!(failures, Vec::<String>::new(), "some requests failed");
    }
}

impl Shared {
    async fn work(self: Arc<Self>, number: u64, stop: watch::Receiver<bool>) {
        let options = ClientOptions::new(self.masters.clone(), "test");
        let client = Client::connect(options).await.unwrap_or_else(|error| panic!("{error}"));
        let mut pace = interval(REQUEST_INTERVAL);
        pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while !*stop.borrow() {
            pace.tick().await;
            let (key, invoked_at) = (random_shared_file(), Instant::now());
            let size = self.next_size.fetch_add(1, Ordering::Relaxed);
            let action = if number < WRITERS { Action::Put(size_as_value(Some(size))) } else { Action::Get };
            let operation_id = self.history.invoke(FIRST_CLIENT + number, key.as_str(), action.clone());
            let response = match action {
                Action::Get => client.entry(&key).await.map(|entry| size_as_value(entry.map(|entry| entry.size_bytes))),
                _ => replace(&client, key, size).await.map(|()| Bytes::new()),
            };
            match response {
                Ok(value) => {
                    self.history.complete(operation_id, value);
                    self.responses.record(invoked_at);
                }
                Err(error) => self.failures.lock().push(error.to_string()),
            }
        }
        client.close().await;
    }
}

async fn replace(client: &Client, key: Key, size_bytes: u64) -> Result<(), ClientError> {
    let bytes = vec![0; usize::try_from(size_bytes).expect("size out of range")];
    let mut writer = client.writer(key, Precondition::None, None);
    writer.write(&bytes).await?;
    writer.commit(Attributes::default()).await.map(drop)
}
