use std::future::{Future, poll_fn};
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, DuplexStream, ReadBuf, duplex};
use tokio::runtime::{Handle, Runtime};
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio::time::Instant;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Response, Status, async_trait};

use super::DirectChannel;
use crate::transport::{ByteStream, Connector, Dialling, Liveness, Services, serve};
use crate::wire;
use crate::wire::key_value_client::KeyValueClient;
use crate::wire::key_value_server::{KeyValue, KeyValueServer};

/// Buffer size of an in-memory connection.
const PIPE_BYTES: usize = 1 << 16;
const STREAMS: u32 = 100;

/// A connector to an in-process server that counts connections and writes.
#[derive(Debug, Clone, Default)]
struct Pipes(Arc<State>);

#[derive(Debug, Default)]
struct State {
    /// Sends the server side of each connection to the server; `None` if no server is running.
    server: Mutex<Option<UnboundedSender<io::Result<DuplexStream>>>>,
    dialled: AtomicUsize,
    writes: Arc<AtomicUsize>,
    /// Number of requests that the server has handled.
    answered: Arc<AtomicUsize>,
    hold: Arc<Hold>,
    /// Server sides of the connections that were opened while no server was running.
    unserved: Mutex<Vec<DuplexStream>>,
}

/// A switch that delays delivery of the server's responses while it is on.
#[derive(Debug, Default)]
struct Hold {
    is_on: AtomicBool,
    reader: Mutex<Option<Waker>>,
}

impl Hold {
    fn set(&self, is_on: bool) {
        self.is_on.store(is_on, Ordering::Relaxed);
        if let Some(reader) = self.reader.lock().take() {
            reader.wake();
        }
    }
}

impl Connector for Pipes {
    fn connect(&self, _: &Endpoint) -> Channel {
        unreachable!("a direct channel uses only `dial`")
    }

    fn dial(&self, _: &str) -> Dialling {
        self.0.dialled.fetch_add(1, Ordering::Relaxed);
        let (here, there) = duplex(PIPE_BYTES);
        let stream = Counted { stream: here, writes: self.0.writes.clone(), hold: self.0.hold.clone() };
        let sent = if let Some(server) = &*self.0.server.lock() {
            server.send(Ok(there)).is_ok()
        } else {
            self.0.unserved.lock().push(there);
            true
        };
        Box::pin(async move {
            if sent {
                Ok(Box::new(stream) as Box<dyn ByteStream>)
            } else {
                Err(io::ErrorKind::ConnectionRefused.into())
            }
        })
    }
}

impl Pipes {
    /// Creates a connector with a running server.
    fn served() -> Self {
        let pipes = Self::default();
        pipes.serve_on(&Handle::current());
        pipes
    }

    /// Starts a new server that receives all further connections.
    fn serve_on(&self, runtime: &Handle) {
        let (sender, ends) = unbounded_channel();
        *self.0.server.lock() = Some(sender);
        let (services, ends) = (
            Services::default().with(KeyValueServer::new(Echo(self.0.answered.clone()))),
            UnboundedReceiverStream::new(ends),
        );
        runtime.spawn(serve(services, STREAMS, ends, CancellationToken::new(), Duration::ZERO));
    }

    fn client(&self) -> KeyValueClient {
        let channel = DirectChannel::new(Arc::new(self.clone()), "peer:1", Liveness::STANDARD).unwrap();
        KeyValueClient::new(channel)
    }

    fn dialled(&self) -> usize {
        self.0.dialled.load(Ordering::Relaxed)
    }

    fn writes(&self) -> usize {
        self.0.writes.load(Ordering::Relaxed)
    }
}

/// A client-side stream that counts its writes.
struct Counted {
    stream: DuplexStream,
    writes: Arc<AtomicUsize>,
    hold: Arc<Hold>,
}

impl AsyncRead for Counted {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.hold.is_on.load(Ordering::Relaxed) {
            *self.hold.reader.lock() = Some(context.waker().clone());
            return Poll::Pending;
        }
        Pin::new(&mut self.stream).poll_read(context, into)
    }
}

impl AsyncWrite for Counted {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.writes.fetch_add(1, Ordering::Relaxed);
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

/// A service whose `get` echoes the key, whose `put` fails and whose `append` never returns.
struct Echo(Arc<AtomicUsize>);

#[async_trait]
impl KeyValue for Echo {
    async fn get(&self, request: Request<wire::GetValueRequest>) -> Result<Response<wire::GetValueResponse>, Status> {
        self.0.fetch_add(1, Ordering::Relaxed);
        let value = request.into_inner().key.into_bytes().into();
        Ok(Response::new(wire::GetValueResponse { value: Some(value), applied_index: 0 }))
    }

    async fn list(&self, _: Request<wire::ListValuesRequest>) -> Result<Response<wire::ListValuesResponse>, Status> {
        Err(Status::unimplemented("list"))
    }

    async fn put(&self, _: Request<wire::PutValueRequest>) -> Result<Response<wire::PutValueResponse>, Status> {
        Err(Status::already_exists("refused"))
    }

    async fn append(
        &self,
        _: Request<wire::AppendValueRequest>,
    ) -> Result<Response<wire::AppendValueResponse>, Status> {
        std::future::pending().await
    }
}

fn get(key: &str) -> wire::GetValueRequest {
    wire::GetValueRequest { key: key.to_owned() }
}

#[tokio::test]
async fn requests_share_one_connection() {
    let pipes = Pipes::served();
    let client = pipes.client();
    let long = "x".repeat(4 * PIPE_BYTES);
    let asked: Vec<_> = ["a", "b", &long]
        .map(|key| {
            let (mut client, request) = (client.clone(), get(key));
            tokio::spawn(async move { client.get(request).await.unwrap().into_inner().value.unwrap() })
        })
        .into_iter()
        .collect();
    let mut answers = Vec::new();
    for response in asked {
        answers.push(response.await.unwrap());
    }
    assert_eq!(answers, ["a".as_bytes(), b"b", long.as_bytes()]);
    assert_eq!(pipes.dialled(), 1);
    let refused = pipes.client().put(wire::PutValueRequest::default()).await.unwrap_err();
    assert_eq!(refused.message(), "refused");
}

/// Readers cancel requests whose responses are already in flight once they have enough cells from other nodes.
#[tokio::test]
async fn cancelled_responses_do_not_break_connection() {
    let pipes = Pipes::served();
    let mut client = pipes.client();
    client.get(get("key")).await.unwrap();
    for _ in 0..20 {
        pipes.0.hold.set(true);
        let before = pipes.0.answered.load(Ordering::Relaxed);
        let ask = || {
            let mut client = client.clone();
            Box::pin(async move { client.get(get("key")).await })
        };
        let mut asked: Vec<_> = (0..STREAMS / 2).map(|_| ask()).collect();
        for response in &mut asked {
            assert!(poll_fn(|context| Poll::Ready(response.as_mut().poll(context))).await.is_pending());
        }
        while pipes.0.answered.load(Ordering::Relaxed) < before + asked.len() {
            tokio::task::yield_now().await;
        }
        drop(asked);
        pipes.0.hold.set(false);
        client.get(get("key")).await.expect("the connection must still work");
    }
    assert_eq!(pipes.dialled(), 1);
}

/// Readers cancel requests to a slow node after they have read other chunks.
#[tokio::test]
async fn requests_cancelled_before_accept_do_not_break_connection() {
    let pipes = Pipes::served();
    let mut client = pipes.client();
    client.get(get("key")).await.unwrap();
    for _ in 0..20 {
        let ask = || {
            let mut client = client.clone();
            Box::pin(async move { client.get(get("key")).await })
        };
        let mut asked: Vec<_> = (0..STREAMS / 2).map(|_| ask()).collect();
        for response in &mut asked {
            assert!(poll_fn(|context| Poll::Ready(response.as_mut().poll(context))).await.is_pending());
        }
        // The server shares this thread, so it has not seen the requests yet.
        drop(asked);
        client.get(get("key")).await.expect("the connection must still work");
    }
    assert_eq!(pipes.dialled(), 1);
}

#[tokio::test]
async fn headers_and_message_are_sent_in_one_write() {
    let pipes = Pipes::served();
    let mut client = pipes.client();
    // Let the initial exchange of HTTP/2 settings finish.
    for _ in 0..3 {
        client.get(get("key")).await.unwrap();
    }
    let before = pipes.writes();
    client.get(get("key")).await.unwrap();
    assert_eq!(pipes.writes(), before + 1);
}

#[tokio::test]
async fn broken_connection_fails_requests_and_reconnects() {
    let pipes = Pipes::default();
    let server = Runtime::new().unwrap();
    pipes.serve_on(server.handle());
    let mut client = pipes.client();
    client.get(get("key")).await.unwrap();
    let mut waiting = client.clone();
    let append = tokio::spawn(async move { waiting.append(wire::AppendValueRequest::default()).await });
    tokio::task::yield_now().await;
    // A stopping server may reset the stream before it closes the connection. The client must read both at once: a
    // request between the two would fail too, as on any connection whose end has not arrived yet.
    pipes.0.hold.set(true);
    tokio::task::spawn_blocking(|| server.shutdown_timeout(Duration::from_secs(20))).await.unwrap();
    pipes.0.hold.set(false);
    pipes.serve_on(&Handle::current());
    append.await.unwrap().unwrap_err();
    client.get(get("key")).await.unwrap();
    assert_eq!(pipes.dialled(), 2);
}

#[tokio::test]
async fn failed_connect_returns_connect_error() {
    let pipes = Pipes::default();
    let (closed, _) = unbounded_channel();
    *pipes.0.server.lock() = Some(closed);
    let status = pipes.client().get(get("key")).await.unwrap_err();
    let source = std::error::Error::source(&status).expect("the status has a source error");
    assert!(source.is::<tonic::ConnectError>(), "{status:?}");
}

#[tokio::test(start_paused = true)]
async fn request_fails_after_ping_timeout() {
    let pipes = Pipes::default();
    let started = Instant::now();
    pipes.client().get(get("key")).await.unwrap_err();
    let limit = Liveness::STANDARD.interval() + Liveness::STANDARD.deadline();
    assert!((limit..limit + Duration::from_secs(1)).contains(&started.elapsed()), "{:?}", started.elapsed());
}

/// A connector that connects after a delay.
#[derive(Debug)]
struct Delayed(Pipes, Duration);

impl Connector for Delayed {
    fn connect(&self, _: &Endpoint) -> Channel {
        unreachable!("a direct channel uses only `dial`")
    }

    fn dial(&self, address: &str) -> Dialling {
        let (dialling, delay) = (self.0.dial(address), self.1);
        Box::pin(async move {
            tokio::time::sleep(delay).await;
            dialling.await
        })
    }
}

fn connecting_in(pipes: &Pipes, delay: Duration) -> DirectChannel {
    DirectChannel::new(Arc::new(Delayed(pipes.clone(), delay)), "peer:1", Liveness::STANDARD).unwrap()
}

#[tokio::test(start_paused = true)]
async fn slow_connection_is_waited_for_if_the_alternatives_are_as_slow() {
    let (pipes, delay, started) = (Pipes::served(), Duration::from_millis(1200), Instant::now());
    connecting_in(&pipes, delay).race_connect(|| vec![connecting_in(&pipes, delay)]).await.unwrap();
    assert_eq!(started.elapsed(), delay);
}

#[tokio::test(start_paused = true)]
async fn slow_connection_yields_to_alternative_and_completes_later() {
    let (pipes, delay, started) = (Pipes::served(), Duration::from_secs(3), Instant::now());
    let (distant, near) = (connecting_in(&pipes, delay), connecting_in(&pipes, Duration::ZERO));
    for _ in 0..3 {
        distant.race_connect(|| vec![near.clone()]).await.unwrap_err();
    }
    assert_eq!(started.elapsed(), Duration::from_millis(500));
    tokio::time::sleep(delay).await;
    distant.race_connect(|| vec![near.clone()]).await.unwrap();
    assert_eq!(pipes.dialled(), 2);
}
