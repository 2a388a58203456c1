#[cfg(test)]
mod tests;

use std::error::Error;
use std::fmt;
use std::future::{Future, poll_fn};
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use h2::client::{Builder, Connection, SendRequest};
use h2::{PingPong, RecvStream};
use http::header::USER_AGENT;
use http::uri::{Authority, Scheme};
use http::{Request, Response, Uri};
use http_body::{Body, Frame};
use parking_lot::Mutex;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::{OwnedMutexGuard, mpsc, oneshot, watch};
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::task::AbortOnDropHandle;
use tonic::codegen::Service;
use tonic::{Code, ConnectError, Status};

use super::body_sender::{Batch, SendError, send};
use super::connection_driver::ConnectionDriver;
use super::endpoint::{CONNECT_DEADLINE, endpoint};
use super::keepalive::{PingRequest, ping_until_timeout};
use super::messages::Pieces;
use super::seen_state::{STATE_HEADER, SeenState};
use super::traffic::{MeteredStream, Traffic, stalled};
use super::user_agent::USER_AGENT_VALUE;
use super::{
    BackgroundWindow, ByteStream, CONNECTION_WINDOW_BYTES, Connector, FRAME_BYTES, InvalidAddress, Liveness,
    MAX_RESET_STREAMS, RESET_STREAM_DURATION, STREAM_WINDOW_BYTES,
};
use crate::Refusal;
use crate::dial::{CONNECT_STAGGER, HANDSHAKE_TIME, with_step_timeout};
use crate::security::{CALLER_HEADER, Delegation, attributed_caller};

type AnyError = Box<dyn Error + Send + Sync>;
type ClientConnection = Connection<MeteredStream<Box<dyn ByteStream>>, Pieces>;
type Handshake = Result<(SendRequest<Pieces>, ClientConnection), AnyError>;
/// The result of a connection attempt; `None` while it is running.
type Outcome = Option<Result<ConnectionHandle, Arc<dyn Error + Send + Sync>>>;

/// Capacity of a connection's queue of ping requests.
const PING_QUEUE_CAPACITY: usize = 16;
/// Minimum interval between connection attempts for [`DirectChannel::resolve_again`].
const RESOLVE_AGAIN_INTERVAL: Duration = Duration::from_secs(2);
/// Pause between the pings that measure the queue of a link during a background transfer.
const BACKGROUND_PING_PAUSE: Duration = Duration::from_millis(50);

/// A low-overhead HTTP/2 channel to one peer, for calls whose request ends before the response begins.
///
/// The calling task sends the headers and the first message in one write, whereas a tonic channel passes each request
/// through three tasks and sends the headers separately. The channel connects on the first request and reconnects after
/// a failure. Clones share the connection.
#[derive(Clone)]
pub struct DirectChannel {
    shared: Arc<ChannelState>,
    seen: Option<Arc<SeenState>>,
    delegation: Option<Delegation>,
}

struct ChannelState {
    peer: Authority,
    connector: Arc<dyn Connector>,
    liveness: Liveness,
    traffic: Arc<Traffic>,
    state: Mutex<ConnectionState>,
    /// The time at which the last connection attempt ended.
    attempted_at: Mutex<Option<Instant>>,
    /// The latest attempt to replace a working connection.
    replacement: Mutex<Option<AbortOnDropHandle<()>>>,
    /// The size that the connection gives its receive window when it is next polled.
    window_bytes: Arc<AtomicU32>,
    /// Locked by the task that is measuring the link.
    background: Arc<tokio::sync::Mutex<BackgroundWindow>>,
}

enum ConnectionState {
    Disconnected,
    /// A connection attempt is running in its own task, so that it outlives requests with shorter deadlines.
    Connecting {
        started: Instant,
        outcome: watch::Receiver<Outcome>,
        _task: AbortOnDropHandle<()>,
    },
    Connected(ConnectionHandle),
}

/// A handle to an established connection.
#[derive(Clone)]
struct ConnectionHandle {
    sender: SendRequest<Pieces>,
    probes: mpsc::Sender<PingRequest>,
    driver: Weak<ConnectionDriver>,
}

impl DirectChannel {
    /// Creates a channel to `address` (`host:port`) without connecting yet.
    pub fn new(connector: Arc<dyn Connector>, address: &str, liveness: Liveness) -> Result<Self, InvalidAddress> {
        let endpoint = endpoint(address, liveness)?;
        let peer = endpoint.uri().authority().expect("an endpoint URI has an authority").clone();
        let (traffic, state) = (Arc::default(), Mutex::new(ConnectionState::Disconnected));
        let (attempted_at, replacement) = (Mutex::default(), Mutex::default());
        let (window_bytes, background) = (Arc::new(AtomicU32::new(CONNECTION_WINDOW_BYTES)), Arc::default());
        let shared = ChannelState {
            peer,
            connector,
            liveness,
            traffic,
            state,
            attempted_at,
            replacement,
            window_bytes,
            background,
        };
        Ok(Self { shared: Arc::new(shared), seen: None, delegation: None })
    }

    /// Sends the mark in `seen` with each request to a master, and updates it from the responses.
    #[doc(hidden)]
    #[must_use]
    pub fn with_seen_state(self, seen: Arc<SeenState>) -> Self {
        Self { seen: Some(seen), ..self }
    }

    /// Makes the masters authorize all requests as the access key of `delegation`.
    #[doc(hidden)]
    #[must_use]
    pub fn with_delegation(self, delegation: Option<Delegation>) -> Self {
        Self { delegation, ..self }
    }

    /// Opens a new connection in the background, because the host name may have resolved to another daemon's address.
    /// Requests use the old connection until the new one is ready. Does nothing for an IP address, or within 2 s of the
    /// last attempt.
    ///
    /// The channel calls this itself after a refusal that the wrong daemon would send.
    pub fn resolve_again(&self) {
        self.shared.resolve_again();
    }

    /// Waits for the connection. After 500 ms it also connects to `alternatives`, and fails if one of them connects
    /// first. A dead peer thus causes little delay, while a link that is slow for all peers still works. The attempt
    /// continues in the background for the next call.
    pub async fn race_connect(&self, alternatives: impl FnOnce() -> Vec<Self>) -> Result<(), ConnectError> {
        let overtaken = async {
            sleep_until(self.shared.connecting_since().unwrap_or_else(Instant::now) + CONNECT_STAGGER).await;
            Self::any_connects(alternatives()).await;
        };
        tokio::select! {
            biased;
            live = self.shared.connection() => live.map(drop),
            () = overtaken => Err(ConnectError("still connecting, and another peer connected first".into())),
        }
    }

    /// Waits until one of `channels` connects. Never returns if all fail.
    fn any_connects(channels: Vec<Self>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let mut attempts: FuturesUnordered<_> = channels.iter().map(|other| other.shared.connection()).collect();
            while let Some(attempt) = attempts.next().await {
                if attempt.is_ok() {
                    return;
                }
            }
            std::future::pending::<()>().await;
        })
    }

    /// Returns whether a connection attempt is running.
    pub fn is_connecting(&self) -> bool {
        self.shared.connecting_since().is_some()
    }

    /// Returns when the connection last transferred payload.
    pub fn last_moved(&self) -> Option<Instant> {
        self.shared.traffic.last_moved()
    }

    /// Returns the round trip that the latest TCP handshake has shown, or zero before the first.
    pub(super) fn handshake_time(&self) -> Duration {
        *self.shared.traffic.handshake_time.lock()
    }

    /// Waits for `work`. Returns `None` if the connection transfers no payload for `limit`, counted from this call.
    pub async fn unless_stalled<T>(&self, limit: Duration, work: impl Future<Output = T>) -> Option<T> {
        let started = Some(Instant::now());
        tokio::select! {
            biased;
            done = work => Some(done),
            () = stalled(limit, || started.max(self.last_moved())) => None,
        }
    }

    /// Awaits `work`, which receives bulk data, and limits the connection's receive window so that the data yields to
    /// other traffic. All calls on the channel share that window, so none may leave its response unread.
    #[doc(hidden)]
    pub async fn in_background<T>(&self, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        loop {
            tokio::select! {
                // The first ping precedes the request, and so measures the link without this transfer.
                biased;
                window = Arc::clone(&self.shared.background).lock_owned() => {
                    // A task outlasts `work`. An abandoned ping would delay the next one, which would look like a queue.
                    tokio::spawn(self.clone().adjust_window(window));
                }
                done = work.as_mut() => return done,
            }
        }
    }

    /// Measures one round trip. The transfer itself reports a connection that fails.
    async fn adjust_window(self, mut window: OwnedMutexGuard<BackgroundWindow>) {
        self.shared.window_bytes.store(window.bytes(), Ordering::Relaxed);
        if self.shared.connection().await.is_ok() {
            let sent = Instant::now();
            if self.responds_to_ping().await {
                window.record(sent.elapsed(), Instant::now());
                self.shared.window_bytes.store(window.bytes(), Ordering::Relaxed);
            }
        }
        sleep(BACKGROUND_PING_PAUSE).await;
    }

    /// Pings the peer and waits for the response. Returns false if the connection fails first.
    pub async fn responds_to_ping(&self) -> bool {
        let Ok(live) = self.shared.connection().await else { return false };
        let (asking, answered) = oneshot::channel();
        live.probes.send(asking).await.is_ok() && answered.await.is_ok()
    }
}

impl fmt::Debug for DirectChannel {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("DirectChannel").field(&self.shared.peer).finish()
    }
}

impl Service<Request<tonic::body::Body>> for DirectChannel {
    type Response = Response<ReceivedBody>;
    type Error = AnyError;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, AnyError>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), AnyError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, mut request: Request<tonic::body::Body>) -> Self::Future {
        let Self { shared, seen, delegation } = self.clone();
        Box::pin(async move {
            if let Some(delegation) = delegation {
                delegation.mark(&mut request)?;
            } else if let Some(caller) = attributed_caller() {
                request.headers_mut().insert(CALLER_HEADER, caller);
            }
            if let Some(seen) = &seen {
                request.headers_mut().insert(STATE_HEADER, seen.header());
            }
            let response = shared.send(request).await?;
            if let Some(seen) = &seen
                && let Some(received) = response.headers().get(STATE_HEADER)
            {
                seen.record(received);
            }
            Ok(response)
        })
    }
}

impl ChannelState {
    async fn send(self: &Arc<Self>, request: Request<tonic::body::Body>) -> Result<Response<ReceivedBody>, AnyError> {
        let (mut head, mut body) = request.into_parts();
        let first = Batch::of(&mut body).await?;
        let mut uri = head.uri.into_parts();
        uri.scheme = Some(Scheme::HTTP);
        uri.authority = Some(self.peer.clone());
        head.uri = Uri::from_parts(uri)?;
        head.headers.insert(USER_AGENT, USER_AGENT_VALUE.clone());
        let ConnectionHandle { mut sender, probes, driver } = self.connection().await?;
        let mut exchange = pin!(async move {
            let sent = sender.send_request(Request::from_parts(head, ()), false);
            // A connection that rejects new requests is unusable, so drop it.
            let (response, stream) = sent.inspect_err(|_| self.discard_connection(&probes))?;
            // Ignore stream errors: a peer that refuses a request stops reading it, and its response has the reason.
            let response = tokio::select! {
                biased;
                Err(SendError::Body(status)) = send(first, body, stream) => return Err(AnyError::from(status)),
                response = response => response?,
            };
            Ok::<_, AnyError>(response)
        });
        let mut driver = if is_outside_workers() { driver.upgrade() } else { None };
        let response = poll_fn(|context| match driver.take() {
            Some(driver) => driver.flush_after(|| exchange.as_mut().poll(context)),
            None => exchange.as_mut().poll(context),
        })
        .await?;
        if self.has_host_name() && Status::from_header_map(response.headers()).is_some_and(|it| may_be_misdirected(&it))
        {
            self.resolve_again();
        }
        Ok(response.map(ReceivedBody))
    }

    fn has_host_name(&self) -> bool {
        self.peer.as_str().parse::<SocketAddr>().is_err()
    }

    fn resolve_again(self: &Arc<Self>) {
        let mut replacement = self.replacement.lock();
        let is_running = replacement.as_ref().is_some_and(|task| !task.is_finished());
        let is_due = self.attempted_at.lock().is_some_and(|at| at.elapsed() >= RESOLVE_AGAIN_INTERVAL);
        if is_due && !is_running && self.has_host_name() {
            let connecting = connect(Arc::clone(&self.connector), self.peer.clone(), Arc::clone(&self.traffic));
            let task = tokio::spawn(Self::finish_replacement(Arc::downgrade(self), connecting));
            *replacement = Some(AbortOnDropHandle::new(task));
        }
    }

    /// Awaits a connection attempt and replaces the current connection, which closes after its last request.
    async fn finish_replacement(channel: Weak<Self>, connecting: impl Future<Output = Handshake>) {
        let connected = connecting.await;
        let Some(channel) = channel.upgrade() else { return };
        match (channel.start_connection(connected), &mut *channel.state.lock()) {
            (Ok(live), ConnectionState::Connected(current)) => *current = live,
            // The old connection has failed meanwhile, so the next request resolves the name anyway.
            (Ok(_), _) => {}
            (Err(error), _) => tracing::debug!(%error, peer = %channel.peer, "cannot replace a connection"),
        }
    }

    /// Records the end of a connection attempt and, if it succeeded, starts the task that drives the connection.
    fn start_connection(&self, connected: Handshake) -> Result<ConnectionHandle, AnyError> {
        *self.attempted_at.lock() = Some(Instant::now());
        let (sender, mut connection) = connected?;
        let pings = connection.ping_pong().expect("the ping handle is taken only once");
        let (window_bytes, mut applied_bytes) = (Arc::clone(&self.window_bytes), CONNECTION_WINDOW_BYTES);
        let connection = poll_fn(move |context| {
            let wanted_bytes = window_bytes.load(Ordering::Relaxed);
            if std::mem::replace(&mut applied_bytes, wanted_bytes) != wanted_bytes {
                connection.set_target_window_size(wanted_bytes);
            }
            Pin::new(&mut connection).poll(context)
        });
        let running = Arc::new(ConnectionDriver::new(Box::pin(async move {
            if let Err(error) = connection.await {
                tracing::debug!(%error, "connection failed");
            }
        })));
        let driver = Arc::downgrade(&running);
        let (probes, asked) = mpsc::channel(PING_QUEUE_CAPACITY);
        tokio::spawn(drive_connection(running, pings, asked, self.liveness, Arc::clone(&self.traffic)));
        Ok(ConnectionHandle { sender, probes, driver })
    }

    /// Returns the current connection, or waits for a new one.
    async fn connection(self: &Arc<Self>) -> Result<ConnectionHandle, ConnectError> {
        let connected = match &*self.state.lock() {
            ConnectionState::Connected(live) => Some(live.clone()),
            ConnectionState::Disconnected | ConnectionState::Connecting { .. } => None,
        };
        if let Some(ConnectionHandle { sender, probes, driver }) = connected {
            match sender.ready().await {
                Ok(sender) => return Ok(ConnectionHandle { sender, probes, driver }),
                Err(_) => self.discard_connection(&probes),
            }
        }
        let mut attempt = self.attempt();
        let outcome = attempt.wait_for(Option::is_some).await.ok().and_then(|outcome| outcome.clone());
        let outcome = outcome.ok_or_else(|| ConnectError("the connection attempt was cancelled".into()))?;
        outcome.map_err(|error| ConnectError(Box::new(error)))
    }

    /// Drops the connection that `probes` belongs to, unless another caller has replaced it.
    fn discard_connection(&self, probes: &mpsc::Sender<PingRequest>) {
        let mut state = self.state.lock();
        if matches!(&*state, ConnectionState::Connected(live) if live.probes.same_channel(probes)) {
            *state = ConnectionState::Disconnected;
        }
    }

    fn connecting_since(&self) -> Option<Instant> {
        match &*self.state.lock() {
            ConnectionState::Connecting { started, .. } => Some(*started),
            ConnectionState::Disconnected | ConnectionState::Connected(_) => None,
        }
    }

    /// Joins the current connection attempt, or starts one.
    fn attempt(self: &Arc<Self>) -> watch::Receiver<Outcome> {
        let mut state = self.state.lock();
        match &*state {
            ConnectionState::Connected(live) => watch::channel(Some(Ok(live.clone()))).1,
            // If the sender is gone, the attempt's runtime has shut down.
            ConnectionState::Connecting { outcome, .. } if outcome.has_changed().is_ok() => outcome.clone(),
            ConnectionState::Connecting { .. } | ConnectionState::Disconnected => {
                let (report, outcome) = watch::channel(None);
                let (connector, peer) = (Arc::clone(&self.connector), self.peer.clone());
                let connecting = connect(connector, peer, Arc::clone(&self.traffic));
                let task = AbortOnDropHandle::new(tokio::spawn(Self::finish_attempt(
                    Arc::downgrade(self),
                    connecting,
                    report,
                )));
                *state = ConnectionState::Connecting { started: Instant::now(), outcome: outcome.clone(), _task: task };
                outcome
            }
        }
    }

    /// Awaits a connection attempt, stores its result and notifies the waiting callers.
    async fn finish_attempt(
        channel: Weak<Self>,
        connecting: impl Future<Output = Handshake>,
        report: watch::Sender<Outcome>,
    ) {
        let connected = connecting.await;
        let Some(channel) = channel.upgrade() else { return };
        let live = channel.start_connection(connected).map_err(Arc::from);
        *channel.state.lock() = live.clone().map_or(ConnectionState::Disconnected, ConnectionState::Connected);
        report.send_replace(Some(live));
    }
}

/// Returns true if waking a task from here would wake another thread. A worker runs the woken task itself.
fn is_outside_workers() -> bool {
    tokio::task::try_id().is_none()
        && Handle::try_current().is_ok_and(|runtime| runtime.runtime_flavor() == RuntimeFlavor::MultiThread)
}

fn may_be_misdirected(status: &Status) -> bool {
    status.code() == Code::Unimplemented || Refusal::from_status(status).is_some_and(|it| it.may_be_misdirected())
}

async fn connect(connector: Arc<dyn Connector>, peer: Authority, traffic: Arc<Traffic>) -> Handshake {
    let dialling = HANDSHAKE_TIME.scope(Arc::clone(&traffic.handshake_time), connector.dial(peer.as_str()));
    let stream = with_step_timeout(CONNECT_DEADLINE, "connecting", dialling).await?;
    let handshake = Builder::new()
        .initial_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_frame_size(FRAME_BYTES)
        .enable_push(false)
        .max_concurrent_reset_streams(MAX_RESET_STREAMS)
        .reset_stream_duration(RESET_STREAM_DURATION)
        // Late frames of reset streams are harmless, but would count toward this limit for the connection's lifetime.
        .max_local_error_reset_streams(None)
        .handshake(MeteredStream::new(stream, traffic));
    Ok(handshake.await?)
}

/// Drives a connection until it closes or a ping times out. Requests in flight then fail.
async fn drive_connection(
    driver: Arc<ConnectionDriver>,
    probes: PingPong,
    asked: mpsc::Receiver<PingRequest>,
    liveness: Liveness,
    traffic: Arc<Traffic>,
) {
    tokio::select! {
        biased;
        () = driver.run() => {}
        // Ping at every interval, even if the peer is sending.
        () = ping_until_timeout(probes, asked, liveness, &traffic, || false) => {}
    }
}

/// An HTTP body received from a peer.
#[derive(Debug)]
pub struct ReceivedBody(RecvStream);

impl ReceivedBody {
    pub(super) fn new(stream: RecvStream) -> Self {
        Self(stream)
    }
}

impl Body for ReceivedBody {
    type Data = Bytes;
    type Error = h2::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, h2::Error>>> {
        let stream = &mut self.0;
        match std::task::ready!(stream.poll_data(context)) {
            Some(Ok(bytes)) => {
                // The reader has consumed these bytes, so return them to the flow control window.
                stream.flow_control().release_capacity(bytes.len())?;
                Poll::Ready(Some(Ok(Frame::data(bytes))))
            }
            Some(Err(error)) => Poll::Ready(Some(Err(error))),
            None => {
                stream.poll_trailers(context).map(|trailers| trailers.transpose().map(|got| got.map(Frame::trailers)))
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        self.0.is_end_stream()
    }
}
