use std::io::{Read, Write};
use std::net::SocketAddr;
use std::pin::pin;
use std::time::Duration;

use futures_util::StreamExt;
use tokio::io::AsyncReadExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::{HANDOVER_QUEUE_LENGTH, RAFT_THREAD_CONNECTIONS, RunError, Services, local_connections, serve, transport};

/// A timeout that is far above any expected duration and far below the test runner's own.
const TEST_TIMEOUT: Duration = Duration::from_secs(30);
/// The HTTP/2 client preface, followed by an empty SETTINGS frame.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
const FRAME_HEADER_BYTES: usize = 9;
const SETTINGS: u8 = 4;
const ACKNOWLEDGED: u8 = 1;

fn payload_bytes(header: &[u8; FRAME_HEADER_BYTES]) -> usize {
    usize::from(header[0]) << 16 | usize::from(header[1]) << 8 | usize::from(header[2])
}

struct TestServer {
    address: SocketAddr,
    stop: CancellationToken,
    task: JoinHandle<Result<(), RunError>>,
}

async fn start() -> TestServer {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (address, stop) = (listener.local_addr().unwrap(), CancellationToken::new());
    let task = tokio::spawn(serve(Services::default(), listener, stop.clone()));
    TestServer { address, stop, task }
}

/// Connects, and waits for the server's SETTINGS frame.
async fn connect_and_await_settings(address: SocketAddr) -> TcpStream {
    let mut socket = TcpStream::connect(address).await.unwrap();
    let mut header = [0; FRAME_HEADER_BYTES];
    socket.read_exact(&mut header).await.unwrap();
    socket.read_exact(&mut vec![0; payload_bytes(&header)]).await.unwrap();
    socket
}

#[tokio::test]
async fn excess_connections_are_handed_to_the_second_thread() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let (handed_over, mut others) = mpsc::channel(HANDOVER_QUEUE_LENGTH);
    let mut here = pin!(local_connections(transport::tcp_incoming(listener), handed_over));
    let (mut clients, mut kept) = (Vec::new(), Vec::new());
    for _ in 0..RAFT_THREAD_CONNECTIONS {
        clients.push(TcpStream::connect(address).await.unwrap());
        kept.push(here.next().await.unwrap().unwrap());
    }
    let client = TcpStream::connect(address).await.unwrap();
    let other = tokio::select! {
        _ = here.next() => panic!("the connection must be handed over when no slot is free"),
        other = others.recv() => other.unwrap(),
    };
    assert_eq!(other.peer_addr().unwrap(), client.local_addr().unwrap());
    kept.pop();
    clients.push(TcpStream::connect(address).await.unwrap());
    kept.push(here.next().await.unwrap().unwrap());
    drop(others);
    clients.push(TcpStream::connect(address).await.unwrap());
    assert!(here.next().await.is_none(), "the stream must end when the handover channel closes");
}

#[tokio::test]
async fn second_thread_serves_while_the_raft_thread_is_blocked() {
    let serving = start().await;
    let mut sockets = Vec::new();
    for _ in 0..=RAFT_THREAD_CONNECTIONS {
        sockets.push(connect_and_await_settings(serving.address).await);
    }
    let mut other = sockets.pop().unwrap().into_std().unwrap();
    other.set_nonblocking(false).unwrap();
    other.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
    // The blocking calls below stall the Raft thread, so only the second thread can respond.
    other.write_all(PREFACE).unwrap();
    let mut header = [0; FRAME_HEADER_BYTES];
    while (header[3], header[4]) != (SETTINGS, ACKNOWLEDGED) {
        other.read_exact(&mut header).unwrap();
        other.read_exact(&mut vec![0; payload_bytes(&header)]).unwrap();
    }
    serving.stop.cancel();
    timeout(TEST_TIMEOUT, serving.task).await.expect("the server stops in time").unwrap().unwrap();
}

#[tokio::test]
async fn idle_connections_on_both_threads_do_not_block_shutdown() {
    let serving = start().await;
    let mut sockets = Vec::new();
    for _ in 0..2 * RAFT_THREAD_CONNECTIONS {
        sockets.push(connect_and_await_settings(serving.address).await);
    }
    serving.stop.cancel();
    timeout(TEST_TIMEOUT, serving.task).await.expect("the server stops in time").unwrap().unwrap();
    drop(sockets);
}
