#[cfg(test)]
mod tests;

use std::error::Error;
use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use h2::RecvStream;
use h2::client::{Builder, Connection, SendRequest};
use http::header::USER_AGENT;
use http::uri::{Authority, Scheme};
use http::{Request, Response, Uri};
use http_body::{Body, Frame};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep_until};
use tokio_util::task::AbortOnDropHandle;
use tonic::ConnectError;
use tonic::codegen::Service;

use super::caller::CALLER;
use super::endpoint::{CONNECT_DEADLINE, endpoint};
use super::messages::Pieces;
use super::sending::{Batch, SendError, send};
use super::silence::{Asking, silence};
use super::tcp::within;
use super::traffic::{MeteredStream, Traffic, stalled};
use super::{
    ByteStream, CONNECT_STAGGER, CONNECTION_WINDOW_BYTES, Connector, FRAME_BYTES, GIVEN_UP_STREAMS, GIVEN_UP_TIME,
    InvalidAddress, Liveness, STREAM_WINDOW_BYTES,
};

type AnyError = Box<dyn Error + Send + Sync>;
type ClientConnection = Connection<MeteredStream<Box<dyn ByteStream>>, Pieces>;
/// The result of a connection attempt, once it has ended.
type Outcome = Option<Result<Live, Arc<dyn Error + Send + Sync>>>;

/// Who may wait for the probe of another one to be over.
const ASKING_LIMIT: usize = 16;

/// A connection to one peer, for requests that end before their answer begins. Head and first message leave together,
/// from the task that asks. (A tonic channel passes each request through three tasks of its own, and sends the head by
/// itself.) It is made at the first request and made again when it breaks. Clones share it.
#[derive(Clone)]
pub struct DirectChannel {
    shared: Arc<ChannelState>,
}

struct ChannelState {
    peer: Authority,
    connector: Arc<dyn Connector>,
    liveness: Liveness,
    traffic: Arc<Traffic>,
    state: Mutex<ConnectionState>,
}

enum ConnectionState {
    Disconnected,
    /// The attempt runs in a task, so that it outlives requests whose deadline is shorter than it needs.
    Connecting {
        started: Instant,
        outcome: watch::Receiver<Outcome>,
        _task: AbortOnDropHandle<()>,
    },
    Connected(Live),
}

/// A connection that was made.
#[derive(Clone)]
struct Live {
    sender: SendRequest<Pieces>,
    probes: mpsc::Sender<Asking>,
}

impl DirectChannel {
    /// To `address` (`host:port`).
    pub fn new(connector: Arc<dyn Connector>, address: &str, liveness: Liveness) -> Result<Self, InvalidAddress> {
        let endpoint = endpoint(address, liveness)?;
        let peer = endpoint.uri().authority().expect("an endpoint has an address").clone();
        let (traffic, state) = (Arc::default(), Mutex::new(ConnectionState::Disconnected));
        Ok(Self { shared: Arc::new(ChannelState { peer, connector, liveness, traffic, state }) })
    }

    /// Waits for the connection, unless it takes more than half a second and one of `alternatives` connects first. So a
    /// dead peer costs little, and a link that is slow for all peers is waited for. An overtaken attempt continues for
    /// the next call.
    pub async fn connect_unless_overtaken(&self, alternatives: impl FnOnce() -> Vec<Self>) -> Result<(), ConnectError> {
        let overtaken = async {
            sleep_until(self.shared.connecting_since().unwrap_or_else(Instant::now) + CONNECT_STAGGER).await;
            let alternatives = alternatives();
            let mut attempts: FuturesUnordered<_> = alternatives.iter().map(|other| other.shared.live()).collect();
            while let Some(attempt) = attempts.next().await {
                if attempt.is_ok() {
                    return;
                }
            }
            std::future::pending::<()>().await;
        };
        tokio::select! {
            biased;
            live = self.shared.live() => live.map(drop),
            () = overtaken => Err(ConnectError("not connected yet, while another peer is".into())),
        }
    }

    /// Returns whether a connection attempt is running.
    pub fn is_connecting(&self) -> bool {
        self.shared.connecting_since().is_some()
    }

    /// Returns when the connection last moved payload.
    pub fn last_moved(&self) -> Option<Instant> {
        self.shared.traffic.last_moved()
    }

    /// Waits for `work`. Returns `None` once the connection has moved no payload for `limit`, counted from this call.
    pub async fn unless_stalled<T>(&self, limit: Duration, work: impl Future<Output = T>) -> Option<T> {
        let started = Some(Instant::now());
        tokio::select! {
            biased;
            done = work => Some(done),
            () = stalled(limit, || started.max(self.last_moved())) => None,
        }
    }

    /// Whether the peer's process answers a probe that is sent now. As long as the connection stands, that is open until it
    /// does.
    pub async fn answers_probe(&self) -> bool {
        let Ok(live) = self.shared.live().await else { return false };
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

    fn call(&mut self, request: Request<tonic::body::Body>) -> Self::Future {
        let shared = Arc::clone(&self.shared);
        Box::pin(async move { shared.send(request).await })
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
        head.headers.insert(USER_AGENT, CALLER.clone());
        let Live { mut sender, probes } = self.live().await?;
        let sent = sender.send_request(Request::from_parts(head, ()), false);
        // A connection that takes no more requests is no use to the next one either.
        let (response, stream) = sent.inspect_err(|_| self.forget(&probes))?;
        // Where the stream fails, the answer says why: a peer that refuses a request takes no more of it.
        tokio::select! {
            biased;
            Err(SendError::Body(status)) = send(first, body, stream) => Err(status.into()),
            response = response => Ok(response?.map(ReceivedBody)),
        }
    }

    /// Returns the current connection, or waits for a new one.
    async fn live(self: &Arc<Self>) -> Result<Live, ConnectError> {
        let connected = match &*self.state.lock() {
            ConnectionState::Connected(live) => Some(live.clone()),
            ConnectionState::Disconnected | ConnectionState::Connecting { .. } => None,
        };
        if let Some(Live { sender, probes }) = connected {
            match sender.ready().await {
                Ok(sender) => return Ok(Live { sender, probes }),
                Err(_) => self.forget(&probes),
            }
        }
        let mut attempt = self.attempt();
        let outcome = attempt.wait_for(Option::is_some).await.ok().and_then(|outcome| outcome.clone());
        let outcome = outcome.ok_or_else(|| ConnectError("the connection attempt was cancelled".into()))?;
        outcome.map_err(|error| ConnectError(Box::new(error)))
    }

    /// Drops the connection that `probes` belongs to, unless another caller has replaced it.
    fn forget(&self, probes: &mpsc::Sender<Asking>) {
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
            // An attempt without a sender has ended with its runtime.
            ConnectionState::Connecting { outcome, .. } if outcome.has_changed().is_ok() => outcome.clone(),
            ConnectionState::Connecting { .. } | ConnectionState::Disconnected => {
                let (report, outcome) = watch::channel(None);
                let (connector, peer) = (Arc::clone(&self.connector), self.peer.clone());
                let connecting = connect(connector, peer, Arc::clone(&self.traffic));
                let task = AbortOnDropHandle::new(tokio::spawn(Self::adopt(Arc::downgrade(self), connecting, report)));
                *state = ConnectionState::Connecting { started: Instant::now(), outcome: outcome.clone(), _task: task };
                outcome
            }
        }
    }

    /// Stores the result of an attempt, and reports it to the waiting callers.
    async fn adopt(
        channel: Weak<Self>,
        connecting: impl Future<Output = Result<(SendRequest<Pieces>, ClientConnection), AnyError>>,
        report: watch::Sender<Outcome>,
    ) {
        let connected = connecting.await;
        let Some(channel) = channel.upgrade() else { return };
        let live = connected.map_err(Arc::from).map(|(sender, connection)| {
            let (probes, asked) = mpsc::channel(ASKING_LIMIT);
            tokio::spawn(keep(connection, asked, channel.liveness, Arc::clone(&channel.traffic)));
            Live { sender, probes }
        });
        *channel.state.lock() = live.clone().map_or(ConnectionState::Disconnected, ConnectionState::Connected);
        report.send_replace(Some(live));
    }
}

async fn connect(
    connector: Arc<dyn Connector>,
    peer: Authority,
    traffic: Arc<Traffic>,
) -> Result<(SendRequest<Pieces>, ClientConnection), AnyError> {
    let stream = within(CONNECT_DEADLINE, "connecting", connector.dial(peer.as_str())).await?;
    let handshake = Builder::new()
        .initial_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_frame_size(FRAME_BYTES)
        .enable_push(false)
        .max_concurrent_reset_streams(GIVEN_UP_STREAMS)
        .reset_stream_duration(GIVEN_UP_TIME)
        // What comes of them later is no fault of the peer, and would otherwise be counted as one as long as the connection lives.
        .max_local_error_reset_streams(None)
        .handshake(MeteredStream::new(stream, traffic));
    Ok(handshake.await?)
}

/// Moves the bytes of a connection until it ends or its peer does not answer a probe. What is under way on it then fails.
async fn keep(
    mut connection: ClientConnection,
    asked: mpsc::Receiver<Asking>,
    liveness: Liveness,
    traffic: Arc<Traffic>,
) {
    let probes = connection.ping_pong().expect("it is asked for once");
    tokio::select! {
        biased;
        ended = connection => {
            if let Err(error) = ended {
                tracing::debug!(%error, "a connection broke");
            }
        }
        // Probed at every interval, whatever it says.
        () = silence(probes, asked, liveness, &traffic, || false) => {}
    }
}

/// What a peer sends.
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
                // Whoever reads has it: the peer may send as much again.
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
