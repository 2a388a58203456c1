//! A load generator that reads and writes small values through the client library and records a history.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use cairn_fs::client::{Client, ClientError, ClientOptions};
use cairn_proto::records::Key;
use parking_lot::Mutex;
use rand::RngExt;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval};

use crate::history::{Action, History, OperationId};
use crate::linearizability::{STEPS_LIMIT, check};
use crate::response_log::ResponseLog;
use crate::wait;

/// Number of worker threads that all clients share.
const THREADS: usize = 2;
/// Minimum interval between the requests of one client. It keeps long histories small enough for the checker.
const REQUEST_INTERVAL: Duration = Duration::from_millis(15);
/// Number of keys that the clients share at any time.
const SHARED_KEYS: u64 = 4;
/// Number of requests after which the clients switch to new keys, which bounds the size of the values.
const REQUESTS_PER_KEY_SET: u64 = 1500;
/// Duration for which the load runs before a fault is injected.
const WARM_UP: Duration = Duration::from_secs(2);
/// Timeout for completing as many requests as any test needs.
const WAIT_TIMEOUT: Duration = Duration::from_mins(1);

/// A load on the key-value service.
pub struct ValueLoad {
    runtime: Runtime,
    clients: JoinSet<()>,
    shared: Arc<Shared>,
    stop: watch::Sender<bool>,
}

/// A handle for picking from the keys that a load currently uses.
#[derive(Clone)]
pub struct CurrentKeys(Arc<Shared>);

impl CurrentKeys {
    /// Returns a random key from the current set.
    pub fn pick(&self) -> Key {
        let set = self.0.requests.load(Ordering::Relaxed) / REQUESTS_PER_KEY_SET;
        key(set, rand::rng().random_range(0..SHARED_KEYS))
    }
}

struct Shared {
    masters: Vec<String>,
    history: History,
    responses: ResponseLog,
    requests: AtomicU64,
    failures: Mutex<Vec<String>>,
}

impl fmt::Debug for ValueLoad {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ValueLoad").field("responses", &self.shared.responses.count()).finish_non_exhaustive()
    }
}

impl ValueLoad {
    /// Starts `clients` clients of the given masters, each with its own session.
    ///
    /// # Panics
    /// Panics if the runtime cannot be created.
    #[must_use]
    pub fn start(masters: Vec<String>, clients: u64) -> Self {
        let runtime = Builder::new_multi_thread().worker_threads(THREADS).enable_all().build();
        let shared = Arc::new(Shared {
            masters,
            history: History::default(),
            responses: ResponseLog::default(),
            requests: AtomicU64::new(0),
            failures: Mutex::default(),
        });
        let stop = watch::Sender::new(false);
        let mut load =
            Self { runtime: runtime.expect("failed to create a runtime"), clients: JoinSet::new(), shared, stop };
        for client in 1..=clients {
            let working = Arc::clone(&load.shared).work(client, load.stop.subscribe());
            load.clients.spawn_on(working, load.runtime.handle());
        }
        load
    }

    /// Returns the runtime on which the clients run.
    pub fn runtime(&self) -> &Runtime {
        &self.runtime
    }

    /// Returns the history of requests and responses.
    pub fn history(&self) -> &History {
        &self.shared.history
    }

    /// Returns the log of response times.
    pub fn responses(&self) -> &ResponseLog {
        &self.shared.responses
    }

    /// Returns a handle to the keys that the clients currently use.
    pub fn current_keys(&self) -> CurrentKeys {
        CurrentKeys(Arc::clone(&self.shared))
    }

    /// Waits for `more` further responses.
    #[track_caller]
    pub fn wait_for_responses(&self, more: usize) {
        let enough = self.shared.responses.count() + more;
        let what = format!("{more} more responses have arrived; failures: {:?}", self.shared.failures.lock());
        wait::until_true(&what, WAIT_TIMEOUT, || self.shared.responses.count() >= enough);
    }

    /// Runs the load for two seconds without faults. Panics if the request rate is too low for a conclusive run.
    #[track_caller]
    pub fn warm_up(&self) {
        self.wait_for_responses(1);
        let end = Instant::now() + WARM_UP;
        wait::until_true("the warm-up period has passed", WAIT_TIMEOUT, || Instant::now() >= end);
        self.shared.responses.require_load(WARM_UP / 2);
    }

    /// Waits for a response to a request sent after `moment`, and returns the time from `moment` to that response.
    #[track_caller]
    pub fn wait_for_recovery(&self, moment: Instant, limit: Duration) -> Duration {
        wait::until("requests succeed again", limit, || self.shared.responses.recovery_time_after(moment))
    }

    /// Stops the clients, waits for their last requests, and reads every key that they used once more.
    ///
    /// # Panics
    /// Panics if a client panicked.
    #[track_caller]
    pub fn end(mut self) -> LoadResults {
        self.stop.send_replace(true);
        self.runtime.block_on(async {
            while let Some(ended) = self.clients.join_next().await {
                ended.expect("a client panicked");
            }
            self.shared.read_all().await;
        });
        LoadResults {
            history: self.shared.history.clone(),
            responses: self.shared.responses.clone(),
            failures: std::mem::take(&mut *self.shared.failures.lock()),
        }
    }

    /// Aborts the clients without waiting for requests in flight.
    pub fn abandon(self) {
        self.runtime.shutdown_background();
    }
}

/// The results of a finished [`ValueLoad`].
#[derive(Debug)]
pub struct LoadResults {
    /// The history of requests and responses.
    pub history: History,
    /// The log of response times.
    pub responses: ResponseLog,
    /// The error messages of the failed requests.
    pub failures: Vec<String>,
}

impl LoadResults {
    /// Asserts that every request succeeded and that the history is linearizable.
    ///
    /// # Panics
    /// Panics if either check fails.
    #[track_caller]
    pub fn check(&self) {
        assert_eq!(self.failures, Vec::<String>::new(), "some requests failed");
        check(&self.history.operations(), STEPS_LIMIT).unwrap_or_else(|error| panic!("{error}"));
    }
}

impl Shared {
    async fn work(self: Arc<Self>, client: u64, stop: watch::Receiver<bool>) {
        let library = self.connect().await;
        let mut pace = interval(REQUEST_INTERVAL);
        pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut written = 0;
        while !*stop.borrow() {
            pace.tick().await;
            let set = self.requests.fetch_add(1, Ordering::Relaxed) / REQUESTS_PER_KEY_SET;
            let key = key(set, rand::rng().random_range(0..SHARED_KEYS));
            let token = Bytes::from(format!("{client}.{written} "));
            written += 1;
            let action = match rand::rng().random_range(0..100) {
                0..50 => Action::Append(token),
                50..55 => Action::Put(token),
                _ => Action::Get,
            };
            self.request(&library, client, key, action).await;
        }
        library.close().await;
    }

    async fn connect(&self) -> Client {
        let options = ClientOptions::new(self.masters.clone(), "test");
        Client::connect(options).await.unwrap_or_else(|error| panic!("{error}"))
    }

    /// Sends and records one request. A failed request stays in the history without a response.
    async fn request(&self, library: &Client, client: u64, key: Key, action: Action) {
        let operation_id = self.history.invoke(client, key.as_str(), action.clone());
        let invoked_at = Instant::now();
        let response = match action {
            Action::Get => library.get_value(&key).await.map(Option::unwrap_or_default),
            Action::Put(value) => library.put_value(&key, value).await.map(|()| Bytes::new()),
            Action::Append(suffix) => library.append_value(&key, suffix).await.map(|()| Bytes::new()),
        };
        self.record(operation_id, invoked_at, response);
    }

    fn record(&self, operation_id: OperationId, invoked_at: Instant, response: Result<Bytes, ClientError>) {
        match response {
            Ok(value) => {
                self.history.complete(operation_id, value);
                self.responses.record(invoked_at);
            }
            Err(error) => self.failures.lock().push(error.to_string()),
        }
    }

    /// Reads every key once, because a lost write only shows in the history if a read follows it.
    async fn read_all(&self) {
        let reader = self.connect().await;
        let sets = self.requests.load(Ordering::Relaxed) / REQUESTS_PER_KEY_SET;
        for set in 0..=sets {
            for number in 0..SHARED_KEYS {
                self.request(&reader, 0, key(set, number), Action::Get).await;
            }
        }
        reader.close().await;
    }
}

fn key(set: u64, number: u64) -> Key {
    Key::try_from(format!("{set}/{number}")).expect("invalid key")
}
