use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use h2::client::{self, SendRequest};
use h2::{Reason, RecvStream};
use http::{Request, Response};
use http_body::Frame;
use http_body_util::StreamBody;
use tokio::io::{DuplexStream, duplex};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tonic::Status;
use tonic::body::Body;
use tower::service_fn;

use super::{HANDSHAKE_TIMEOUT, serve_connection};
use crate::transport::Liveness;

const STREAMS: u32 = 100;
const PIPE_BYTES: usize = 1 << 16;

type ConnectionResult = JoinHandle<Result<(), h2::Error>>;

/// Serves an in-memory connection with the handler `reply`, and returns the client's end.
fn serve<F, A>(reply: F, stop: &CancellationToken) -> (DuplexStream, ConnectionResult)
where
    F: FnMut(Request<Body>) -> A + Send + 'static,
    A: Future<Output = Result<Response<Body>, Infallible>> + Send + 'static,
{
    let (near, far) = duplex(PIPE_BYTES);
    (near, tokio::spawn(serve_connection(service_fn(reply), far, STREAMS, stop.clone())))
}

async fn connect(stream: DuplexStream) -> SendRequest<Bytes> {
    let (client, connection) = client::handshake(stream).await.unwrap();
    tokio::spawn(connection);
    client
}

async fn get(client: &SendRequest<Bytes>, path: &str) -> Result<Response<RecvStream>, h2::Error> {
    let request = Request::get(format!("http://peer/{path}")).body(()).unwrap();
    let (response, _) = client.clone().ready().await?.send_request(request, true)?;
    response.await
}

async fn empty(_: Request<Body>) -> Result<Response<Body>, Infallible> {
    Ok(Response::new(Body::empty()))
}

/// A handler that signals `begun`, then waits for permission to respond.
async fn respond_on_signal(
    begun: mpsc::Sender<oneshot::Sender<()>>,
    request: Request<Body>,
) -> Result<Response<Body>, Infallible> {
    let (go_on, reported) = oneshot::channel();
    begun.send(go_on).await.unwrap();
    reported.await.unwrap();
    empty(request).await
}

async fn assert_cancelled_request_is_dropped() {
    let (begun, mut has_begun) = mpsc::channel(1);
    let reply = move |request| respond_on_signal(begun.clone(), request);
    let (stream, _ended) = serve(reply, &CancellationToken::new());
    let mut client = connect(stream).await;
    let (response, mut request) = client.send_request(Request::new(()), false).unwrap();
    let mut go_on = has_begun.recv().await.unwrap();
    request.send_reset(Reason::CANCEL);
    go_on.closed().await;
    response.await.unwrap_err();
}

#[tokio::test]
async fn cancelled_request_is_dropped_on_single_thread() {
    assert_cancelled_request_is_dropped().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cancelled_request_is_dropped_on_multi_thread() {
    assert_cancelled_request_is_dropped().await;
}

#[tokio::test]
async fn panic_in_handler_does_not_break_connection() {
    let reply = |request: Request<Body>| async move {
        assert_ne!(request.uri().path(), "/panic", "deliberate panic");
        empty(request).await
    };
    let (stream, _ended) = serve(reply, &CancellationToken::new());
    let client = connect(stream).await;
    get(&client, "panic").await.unwrap_err();
    get(&client, "well").await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn response_stream_respects_backpressure() {
    const PIECES: usize = 64;
    static PIECE: [u8; PIPE_BYTES] = [7; PIPE_BYTES];
    let made = Arc::new(AtomicUsize::new(0));
    let making = Arc::clone(&made);
    let reply = move |_| {
        let making = Arc::clone(&making);
        let pieces = stream::iter(0..PIECES).map(move |_| {
            making.fetch_add(1, Ordering::Relaxed);
            Ok::<_, Status>(Frame::data(Bytes::from_static(&PIECE)))
        });
        std::future::ready(Ok(Response::new(Body::new(StreamBody::new(pieces)))))
    };
    let (stream, _ended) = serve(reply, &CancellationToken::new());
    let mut body = get(&connect(stream).await, "").await.unwrap().into_body();
    // The paused clock advances only when all tasks are blocked.
    sleep(Duration::from_secs(1)).await;
    assert!(made.load(Ordering::Relaxed) <= 3, "produced {made:?} pieces although the window holds one");
    let mut read_bytes = 0;
    while let Some(piece) = body.data().await {
        let piece = piece.unwrap();
        read_bytes += piece.len();
        body.flow_control().release_capacity(piece.len()).unwrap();
    }
    assert_eq!(read_bytes, PIECES * PIPE_BYTES);
}

#[tokio::test]
async fn shutdown_waits_for_requests_in_flight() {
    let (begun, mut has_begun) = mpsc::channel(1);
    let reply = move |request| respond_on_signal(begun.clone(), request);
    let stop = CancellationToken::new();
    let (stream, ended) = serve(reply, &stop);
    let client = connect(stream).await;
    let asking = tokio::spawn({
        let client = client.clone();
        async move { get(&client, "").await }
    });
    let go_on = has_begun.recv().await.unwrap();
    stop.cancel();
    // Wait until the client has received GOAWAY.
    while get(&client, "late").await.is_ok() {}
    assert!(!ended.is_finished());
    go_on.send(()).unwrap();
    asking.await.unwrap().unwrap();
    ended.await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn handshake_times_out() {
    let (_stream, ended) = serve(empty, &CancellationToken::new());
    let started = Instant::now();
    ended.await.unwrap().unwrap();
    assert_eq!(started.elapsed().as_secs(), HANDSHAKE_TIMEOUT.as_secs());
}

#[tokio::test(start_paused = true)]
async fn connection_closes_after_ping_timeout() {
    let (stream, ended) = serve(empty, &CancellationToken::new());
    // The client connection is never polled, so it does not respond to pings.
    let _unmoved = client::handshake::<_>(stream).await.unwrap();
    let started = Instant::now();
    ended.await.unwrap().unwrap();
    let limit = 2 * Liveness::STANDARD.interval() + Liveness::STANDARD.deadline();
    assert!(started.elapsed() <= limit + Duration::from_secs(1), "{:?}", started.elapsed());
}

#[tokio::test(start_paused = true)]
async fn connection_stays_open_while_pings_succeed() {
    let (stream, _ended) = serve(empty, &CancellationToken::new());
    let client = connect(stream).await;
    sleep(10 * Liveness::STANDARD.interval()).await;
    get(&client, "").await.unwrap();
}
