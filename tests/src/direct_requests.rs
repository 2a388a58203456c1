//! A load generator that sends requests to a single master and waits indefinitely for the responses.
//!
//! The client library would fail over to another master, so it would never observe a late, stale response.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use cairn_proto::wire::key_value_client::KeyValueClient;
use cairn_proto::wire::metadata_client::MetadataClient;
use cairn_proto::{Refusal, WireRefusal, wire};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{MissedTickBehavior, interval};
use tokio_util::task::TaskTracker;
use tonic::Status;
use tonic::transport::{Channel, Endpoint};

use crate::file_load::{random_shared_file, size_as_value};
use crate::history::{Action, History};
use crate::value_load::{CurrentKeys, ValueLoad};
use crate::wait;

/// Number of sequential clients per request kind.
const CLIENTS: usize = 6;
/// Interval between the requests of a sequential client.
const REQUEST_INTERVAL: Duration = Duration::from_millis(5);
/// Interval of the open-loop clients, which keep sending even while no responses arrive.
const OPEN_LOOP_INTERVAL: Duration = Duration::from_millis(50);
/// Number of further requests that show that time has passed: one from each sequential client, which then blocks, and
/// six from the open-loop clients.
const FURTHER_REQUESTS: u64 = 3 * CLIENTS as u64 + 6;
/// The first client ID that this load uses in the history.
const FIRST_CLIENT: u64 = 1000;
/// Timeout for every wait in this module.
const WAIT_TIMEOUT: Duration = Duration::from_mins(1);

/// The kind of a direct request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DirectKind {
    /// Reads the value of a key.
    Get,
    /// Looks up a file by its key.
    LookUp,
    /// Appends to the value of a key.
    Append,
}

impl DirectKind {
    /// All request kinds.
    pub const ALL: [Self; 3] = [Self::Get, Self::LookUp, Self::Append];
}

/// The outcome of a direct request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DirectOutcome {
    /// The master served the request.
    Served,
    /// The master refused the request.
    Refused(Refusal),
    /// The connection failed.
    Broken(String),
}

/// A completed direct request.
#[derive(Debug, Clone)]
pub struct DirectRequest {
    /// The kind of request.
    pub kind: DirectKind,
    /// The time at which the request was sent.
    pub sent_at: Instant,
    /// The time at which the request completed.
    pub ended_at: Instant,
    /// The outcome of the request.
    pub outcome: DirectOutcome,
}

/// Running clients that send requests to a single master and record them in the history of a [`ValueLoad`].
#[derive(Debug)]
pub struct DirectRequests {
    tasks: TaskTracker,
    stop: watch::Sender<bool>,
    shared: Arc<Shared>,
}

struct Shared {
    address: String,
    keys: CurrentKeys,
    history: History,
    next_client: AtomicU64,
    in_flight: Mutex<InFlight>,
    completed: Mutex<Vec<DirectRequest>>,
}

/// The requests that have been sent and have no response yet.
#[derive(Default)]
struct InFlight {
    sent: u64,
    since: BTreeMap<u64, (DirectKind, Instant)>,
}

/// A handle to a request in flight.
struct SentRequest {
    number: u64,
    kind: DirectKind,
    at: Instant,
}

impl std::fmt::Debug for Shared {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Shared").field("address", &self.address).finish_non_exhaustive()
    }
}

impl DirectRequests {
    /// Starts clients that send requests to `address`, which must be the elected master.
    #[must_use]
    pub fn start(load: &ValueLoad, address: &str) -> Self {
        let shared = Arc::new(Shared {
            address: address.to_owned(),
            keys: load.current_keys(),
            history: load.history().clone(),
            next_client: AtomicU64::new(FIRST_CLIENT),
            in_flight: Mutex::default(),
            completed: Mutex::default(),
        });
        let (tasks, stop) = (TaskTracker::new(), watch::Sender::new(false));
        let runtime = load.runtime().handle();
        for kind in [DirectKind::Get, DirectKind::LookUp] {
            for _ in 0..CLIENTS {
                tasks.spawn_on(Arc::clone(&shared).read_sequentially(kind, stop.subscribe()), runtime);
            }
            tasks.spawn_on(Arc::clone(&shared).read_open_loop(kind, tasks.clone(), stop.subscribe()), runtime);
        }
        for _ in 0..CLIENTS {
            tasks.spawn_on(Arc::clone(&shared).append(stop.subscribe()), runtime);
        }
        Self { tasks, stop, shared }
    }

    /// Waits until `more` further requests have completed.
    #[track_caller]
    pub fn wait_completed(&self, more: usize) {
        let enough = self.shared.completed.lock().len() + more;
        let what = format!("{more} more direct requests have completed");
        wait::until_true(&what, WAIT_TIMEOUT, || self.shared.completed.lock().len() >= enough);
    }

    /// Waits until `count` requests of each kind that were sent after `moment` have completed, regardless of any
    /// backlog.
    #[track_caller]
    pub fn wait_completed_of_each_kind(&self, moment: Instant, count: usize) {
        let what = format!("{count} direct requests of each kind have completed");
        wait::until_true(&what, WAIT_TIMEOUT, || {
            let completed = self.shared.completed.lock();
            let of = |kind| completed.iter().filter(|request| request.kind == kind && request.sent_at > moment).count();
            DirectKind::ALL.into_iter().all(|kind| of(kind) >= count)
        });
    }

    /// Returns true if a request of each kind that was sent before `moment` is still in flight. First waits for further
    /// requests to be sent, so that responses already in transit have arrived.
    #[track_caller]
    pub fn has_requests_in_flight_since(&self, moment: Instant) -> bool {
        let enough = self.shared.in_flight.lock().sent + FURTHER_REQUESTS;
        wait::until_true("further direct requests are sent", WAIT_TIMEOUT, || {
            self.shared.in_flight.lock().sent >= enough
        });
        let in_flight = self.shared.in_flight.lock();
        let is_in_flight = |kind| in_flight.since.values().any(|(of, sent_at)| *of == kind && *sent_at < moment);
        DirectKind::ALL.into_iter().all(is_in_flight)
    }

    /// Stops sending, waits for the requests in flight, and returns all completed requests.
    #[track_caller]
    pub fn end(self, load: &ValueLoad) -> Vec<DirectRequest> {
        self.stop.send_replace(true);
        self.tasks.close();
        let over = load.runtime().block_on(async { tokio::time::timeout(WAIT_TIMEOUT, self.tasks.wait()).await });
        assert!(over.is_ok(), "a request to {} did not complete within {WAIT_TIMEOUT:?}", self.shared.address);
        self.shared.completed.lock().clone()
    }
}

impl Shared {
    /// Returns a connection without timeouts or keepalives.
    fn connection(&self) -> Channel {
        let endpoint = Endpoint::from_shared(format!("http://{}", self.address));
        endpoint.expect("invalid master address").connect_lazy()
    }

    async fn read_sequentially(self: Arc<Self>, kind: DirectKind, stop: watch::Receiver<bool>) {
        let connection = self.connection();
        let mut pace = interval(REQUEST_INTERVAL);
        pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while !*stop.borrow() {
            pace.tick().await;
            self.read(kind, connection.clone()).await;
        }
    }

    async fn read_open_loop(self: Arc<Self>, kind: DirectKind, tasks: TaskTracker, stop: watch::Receiver<bool>) {
        let connection = self.connection();
        let mut pace = interval(OPEN_LOOP_INTERVAL);
        while !*stop.borrow() {
            pace.tick().await;
            let (shared, connection) = (Arc::clone(&self), connection.clone());
            tasks.spawn(async move { shared.read(kind, connection).await });
        }
    }

    async fn read(&self, kind: DirectKind, connection: Channel) {
        let key = if kind == DirectKind::Get { self.keys.pick() } else { random_shared_file() };
        let operation_id = self.history.invoke(self.next_client(), key.as_str(), Action::Get);
        let (sent, key) = (self.send(kind), key.as_str().to_owned());
        let response = match kind {
            DirectKind::LookUp => look_up(connection, key).await,
            _ => get(connection, key).await,
        };
        if let Ok(value) = &response {
            self.history.complete(operation_id, value.clone());
        }
        self.record(&sent, response);
    }

    /// Sends appends in a separate session, without session heartbeats.
    async fn append(self: Arc<Self>, stop: watch::Receiver<bool>) {
        let connection = self.connection();
        let (mut metadata, mut values) = (MetadataClient::new(connection.clone()), KeyValueClient::new(connection));
        let request = wire::OpenSessionRequest {
            purpose: "test".to_owned(),
            version: cairn_proto::VERSION.to_owned(),
            ..wire::OpenSessionRequest::default()
        };
        let session = metadata.open_session(request).await.expect("failed to open a session on the elected master");
        let client = session.into_inner().session;
        let mut pace = interval(REQUEST_INTERVAL);
        pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut sequence = 0;
        while !*stop.borrow() {
            pace.tick().await;
            sequence += 1;
            // The checker splits values at the single trailing space. Without that delimiter it has to try every order.
            let (key, suffix) = (self.keys.pick(), Bytes::from(format!("direct-{client}.{sequence} ")));
            let operation_id = self.history.invoke(self.next_client(), key.as_str(), Action::Append(suffix.clone()));
            let sent = self.send(DirectKind::Append);
            let id = wire::RequestId { client, sequence, lowest_unanswered: sequence };
            let request = wire::AppendValueRequest { request: Some(id), key: key.as_str().to_owned(), suffix };
            let response = values.append(request).await.map(|_| Bytes::new());
            if let Ok(nothing) = &response {
                self.history.complete(operation_id, nothing.clone());
            }
            self.record(&sent, response);
        }
    }

    fn next_client(&self) -> u64 {
        self.next_client.fetch_add(1, Ordering::Relaxed)
    }

    fn send(&self, kind: DirectKind) -> SentRequest {
        let mut in_flight = self.in_flight.lock();
        in_flight.sent += 1;
        let (number, at) = (in_flight.sent, Instant::now());
        in_flight.since.insert(number, (kind, at));
        SentRequest { number, kind, at }
    }

    fn record(&self, sent: &SentRequest, response: Result<Bytes, Status>) {
        let outcome = match response {
            Ok(_) => DirectOutcome::Served,
            Err(status) => match WireRefusal::from(status) {
                WireRefusal::Refused(refusal) => DirectOutcome::Refused(refusal),
                WireRefusal::Transport(status) => DirectOutcome::Broken(status.to_string()),
            },
        };
        self.in_flight.lock().since.remove(&sent.number);
        let (kind, sent_at) = (sent.kind, sent.at);
        self.completed.lock().push(DirectRequest { kind, sent_at, ended_at: Instant::now(), outcome });
    }
}

async fn get(connection: Channel, key: String) -> Result<Bytes, Status> {
    let response = KeyValueClient::new(connection).get(wire::GetValueRequest { key }).await?;
    Ok(response.into_inner().value.unwrap_or_default())
}

async fn look_up(connection: Channel, key: String) -> Result<Bytes, Status> {
    let target = Some(wire::look_up_request::Target::Key(key));
    let request = wire::LookUpRequest { target, min_applied_index: 0, entry_only: true, ..Default::default() };
    match MetadataClient::new(connection).look_up(request).await {
        Ok(response) => Ok(size_as_value(response.into_inner().entry.map(|entry| entry.size_bytes))),
        Err(status) => match WireRefusal::from(status.clone()) {
            WireRefusal::Refused(Refusal::KeyNotFound { .. }) => Ok(size_as_value(None)),
            _ => Err(status),
        },
    }
}
