#[cfg(test)]
mod tests;

use std::error::Error;
use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use h2::RecvStream;
use h2::client::{Builder, Connection, SendRequest};
use http::header::USER_AGENT;
use http::uri::{Authority, Scheme};
use http::{Request, Response, Uri};
use http_body::{Body, Frame};
use parking_lot::Mutex;
use tokio::sync::{Mutex as AsyncMutex, mpsc, oneshot};
use tokio::time::timeout;
use tonic::ConnectError;
use tonic::codegen::Service;

use super::caller::CALLER;
use super::endpoint::{CONNECT_DEADLINE, endpoint};
use super::messages::Pieces;
use super::sending::{Batch, SendError, send};
use super::silence::{Asking, silence};
use super::{
    ByteStream, CONNECTION_WINDOW_BYTES, Connector, FRAME_BYTES, GIVEN_UP_STREAMS, GIVEN_UP_TIME, InvalidAddress,
    Liveness, STREAM_WINDOW_BYTES,
};

type AnyError = Box<dyn Error + Send + Sync>;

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
    live: Mutex<Option<Live>>,
    /// Held by whoever connects.
    connecting: AsyncMutex<()>,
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
        let (live, connecting) = (Mutex::new(None), AsyncMutex::new(()));
        Ok(Self { shared: Arc::new(ChannelState { peer, connector, liveness, live, connecting }) })
    }

    /// Whether the peer's process answers a probe that is sent now. As long as the connection stands, that is open until it
    /// does.
    pub(super) async fn answers_probe(&self) -> bool {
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
    async fn send(&self, request: Request<tonic::body::Body>) -> Result<Response<ReceivedBody>, AnyError> {
        let (mut head, mut body) = request.into_parts();
        let first = Batch::of(&mut body).await?;
        let mut uri = head.uri.into_parts();
        uri.scheme = Some(Scheme::HTTP);
        uri.authority = Some(self.peer.clone());
        head.uri = Uri::from_parts(uri)?;
        head.headers.insert(USER_AGENT, CALLER.clone());
        let mut sender = self.live().await?.sender;
        let sent = sender.send_request(Request::from_parts(head, ()), false);
        // A connection that takes no more requests is no use to the next one either.
        let (response, stream) = sent.inspect_err(|_| drop(self.live.lock().take()))?;
        // Where the stream fails, the answer says why: a peer that refuses a request takes no more of it.
        tokio::select! {
            biased;
            Err(SendError::Body(status)) = send(first, body, stream) => Err(status.into()),
            response = response => Ok(response?.map(ReceivedBody)),
        }
    }

    /// The connection there is, or a new one.
    async fn live(&self) -> Result<Live, ConnectError> {
        if let Some(live) = self.still_live().await {
            return Ok(live);
        }
        let _only_one = self.connecting.lock().await;
        if let Some(live) = self.still_live().await {
            return Ok(live);
        }
        let connected = match timeout(CONNECT_DEADLINE, self.connect()).await {
            Ok(connected) => connected,
            Err(late) => Err(late.into()),
        };
        let (sender, connection) = connected.map_err(ConnectError)?;
        let (probes, asked) = mpsc::channel(ASKING_LIMIT);
        tokio::spawn(keep(connection, asked, self.liveness));
        let live = Live { sender, probes };
        *self.live.lock() = Some(live.clone());
        Ok(live)
    }

    async fn still_live(&self) -> Option<Live> {
        let Live { sender, probes } = self.live.lock().clone()?;
        Some(Live { sender: sender.ready().await.ok()?, probes })
    }

    async fn connect(&self) -> Result<(SendRequest<Pieces>, Connection<Box<dyn ByteStream>, Pieces>), AnyError> {
        let stream = self.connector.dial(self.peer.as_str()).await?;
        let handshake = Builder::new()
            .initial_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .max_frame_size(FRAME_BYTES)
            .enable_push(false)
            .max_concurrent_reset_streams(GIVEN_UP_STREAMS)
            .reset_stream_duration(GIVEN_UP_TIME)
            // What comes of them later is no fault of the peer, and would otherwise be counted as one as long as the connection lives.
            .max_local_error_reset_streams(None)
            .handshake(stream);
        Ok(handshake.await?)
    }
}

/// Moves the bytes of a connection until it ends or its peer does not answer a probe. What is under way on it then fails.
async fn keep(
    mut connection: Connection<Box<dyn ByteStream>, Pieces>,
    asked: mpsc::Receiver<Asking>,
    liveness: Liveness,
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
        () = silence(probes, asked, liveness, || false) => {}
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
