use std::convert::Infallible;
use std::future::poll_fn;
use std::ops::ControlFlow;
use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt, TryFutureExt};
use h2::RecvStream;
use h2::server::{Builder, Connection, SendResponse};
use http::header::SERVER;
use http::{HeaderValue, Request, Response};
use http_body::Body as _;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_util::io::InspectReader;
use tokio_util::sync::CancellationToken;
use tonic::body::Body;
use tonic::codegen::Service;

use super::body_sender::{Batch, SendError, send, unless_reset};
use super::cork::{Cork, CorkedStream};
use super::keepalive::ping_until_timeout;
use super::messages::Pieces;
use super::traffic::{MeteredStream, Traffic};
use super::user_agent::SERVER_VALUE;
use super::{
    CONNECTION_WINDOW_BYTES, FRAME_BYTES, Liveness, MAX_RESET_STREAMS, RESET_STREAM_DURATION, ReceivedBody,
    STREAM_WINDOW_BYTES,
};

/// Maximum size of a request's headers.
const HEADERS_LIMIT_BYTES: u32 = 16 << 10;
/// Timeout for a new connection's handshake.
pub(super) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// Serves one connection until the peer closes it or stops responding. After `stop` is cancelled, it finishes the
/// requests in flight and returns. A cancelled request is dropped, and a panic affects only its own request.
pub async fn serve_connection<S, T>(
    service: S,
    stream: T,
    streams_limit: u32,
    stop: CancellationToken,
) -> Result<(), h2::Error>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible, Future: Send + 'static>,
    T: AsyncRead + AsyncWrite + Unpin,
{
    serve_connection_with(service, stream, streams_limit, Liveness::STANDARD, stop).await
}

/// Serves a connection as [`serve_connection`] does, with the keepalive settings in `liveness`.
pub(super) async fn serve_connection_with<S, T>(
    service: S,
    stream: T,
    streams_limit: u32,
    liveness: Liveness,
    stop: CancellationToken,
) -> Result<(), h2::Error>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible, Future: Send + 'static>,
    T: AsyncRead + AsyncWrite + Unpin,
{
    let received = Arc::new(AtomicBool::new(false));
    let noting = Arc::clone(&received);
    let traffic = Arc::<Traffic>::default();
    let cork = Arc::<Cork>::default();
    let stream = CorkedStream::new(MeteredStream::new(stream, Arc::clone(&traffic)), Arc::clone(&cork));
    let stream = InspectReader::new(stream, move |_: &[u8]| noting.store(true, Ordering::Relaxed));
    let mut connection = tokio::select! {
        greeted = timeout(HANDSHAKE_TIMEOUT, handshake(stream, streams_limit)) => match greeted {
            Ok(greeted) => greeted?,
            Err(_) => return Ok(()),
        },
        () = stop.cancelled() => return Ok(()),
    };
    let probes = connection.ping_pong().expect("the ping handle is taken only once");
    let events = FuturesUnordered::new();
    let (_, nobody_asks) = mpsc::channel(1);
    let take_activity = move || received.swap(false, Ordering::Relaxed);
    let silent = async move { ping_until_timeout(probes, nobody_asks, liveness, &traffic, take_activity).await };
    events.push(silent.map(|()| Event::Silence).boxed());
    events.push(stop.cancelled_owned().map(|()| Event::Stop).boxed());
    let is_multi_threaded = Handle::current().runtime_flavor() != RuntimeFlavor::CurrentThread;
    let mut serving = ServerConnection { service, connection, cork, events, is_multi_threaded };
    poll_fn(|context| serving.poll(context)).await
}

async fn handshake<T: AsyncRead + AsyncWrite + Unpin>(
    stream: T,
    streams_limit: u32,
) -> Result<Connection<T, Pieces>, h2::Error> {
    Builder::new()
        .initial_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_frame_size(FRAME_BYTES)
        .max_header_list_size(HEADERS_LIMIT_BYTES)
        .max_concurrent_streams(streams_limit)
        // The server resets a stream if it responds before the request has ended.
        .max_concurrent_reset_streams(MAX_RESET_STREAMS)
        .reset_stream_duration(RESET_STREAM_DURATION)
        .max_local_error_reset_streams(None)
        // Allow for requests that were sent and cancelled while this process was slow.
        .max_pending_accept_reset_streams(MAX_RESET_STREAMS)
        .handshake(stream)
        .await
}

/// A connection event other than an incoming request.
enum Event {
    /// A request has completed.
    Answered,
    /// The server is shutting down and accepts no more requests.
    Stop,
    /// The peer stopped responding to pings.
    Silence,
}

struct ServerConnection<S, T> {
    service: S,
    connection: Connection<T, Pieces>,
    cork: Arc<Cork>,
    events: FuturesUnordered<Pin<Box<dyn Future<Output = Event> + Send>>>,
    /// Whether the runtime is multi-threaded. If not, requests run inline, because spawning tasks would only add
    /// overhead.
    is_multi_threaded: bool,
}

impl<S, T> ServerConnection<S, T>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible, Future: Send + 'static>,
    T: AsyncRead + AsyncWrite + Unpin,
{
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<Result<(), h2::Error>> {
        loop {
            // Poll requests first, so that polling the connection flushes their responses.
            if self.poll_events(context).is_break() {
                return Poll::Ready(Ok(()));
            }
            let polled = self.events.len();
            self.cork.set();
            if self.poll_connection(context)?.is_ready() {
                return Poll::Ready(Ok(()));
            }
            if self.cork.release() && self.poll_connection(context)?.is_ready() {
                return Poll::Ready(Ok(()));
            }
            if self.events.len() == polled {
                return Poll::Pending;
            }
        }
    }

    /// Starts the requests that have arrived, and writes and flushes queued frames. Ready once the connection ends.
    fn poll_connection(&mut self, context: &mut Context<'_>) -> Poll<Result<(), h2::Error>> {
        while let Some((request, respond)) = std::task::ready!(self.connection.poll_accept(context)).transpose()? {
            self.start_request(request, respond);
        }
        Poll::Ready(Ok(()))
    }

    fn poll_events(&mut self, context: &mut Context<'_>) -> ControlFlow<()> {
        while let Poll::Ready(Some(event)) = self.events.poll_next_unpin(context) {
            match event {
                Event::Answered => {}
                Event::Stop => self.connection.graceful_shutdown(),
                Event::Silence => return ControlFlow::Break(()),
            }
        }
        ControlFlow::Continue(())
    }

    fn start_request(&mut self, request: Request<RecvStream>, respond: SendResponse<Pieces>) {
        let answering = self.service.call(request.map(|body| Body::new(ReceivedBody::new(body))));
        let answering =
            send_response(answering, respond).unwrap_or_else(|error| tracing::debug!(%error, "cannot send a response"));
        if self.is_multi_threaded {
            tokio::spawn(answering);
        } else {
            self.events.push(AssertUnwindSafe(answering).catch_unwind().map(|_| Event::Answered).boxed());
        }
    }
}

/// Awaits the response and sends it. Drops the handler if the peer cancels the request first.
async fn send_response(
    answering: impl Future<Output = Result<Response<Body>, Infallible>>,
    mut respond: SendResponse<Pieces>,
) -> Result<(), SendError> {
    let Ok(response) = unless_reset(answering, |context| respond.poll_reset(context)).await?;
    let (mut head, mut body) = response.into_parts();
    head.headers.insert(SERVER, HeaderValue::from_static(SERVER_VALUE));
    let ends = body.is_end_stream();
    let mut stream = respond.send_response(Response::from_parts(head, ()), ends)?;
    if ends {
        return Ok(());
    }
    let first = Batch::for_stream(&mut body, &mut stream).await?;
    send(first, body, stream).await
}

#[cfg(test)]
mod tests;
