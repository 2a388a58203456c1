use std::io;
use std::net::SocketAddr;
use std::os::fd::AsFd;
use std::pin::pin;
use std::time::Duration;

use futures_util::StreamExt;
use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpListener;
use tokio::task::{JoinError, JoinSet};
use tokio::time::timeout;
use tokio_stream::Stream;
use tokio_util::sync::CancellationToken;
use tonic::transport::server::TcpIncoming;

use super::server_connection::{HANDSHAKE_TIMEOUT, serve_connection_with};
use super::{AcceptRetry, ByteStream, Services};
use crate::dial::limit_unsent_bytes;
use crate::security::admit_local_user;

type ConnectionResult = Result<Result<(), h2::Error>, JoinError>;

/// The addresses of a TCP connection.
#[derive(Clone, Copy)]
struct Ends {
    client: SocketAddr,
    server: SocketAddr,
}

/// Returns the stream of connections that `listener` accepts.
pub fn tcp_incoming(listener: TcpListener) -> TcpIncoming {
    limit_unsent_bytes(&SockRef::from(&listener));
    TcpIncoming::from(listener).with_nodelay(Some(true))
}

/// Serves connections on `listener` until the future is dropped.
pub async fn serve_all(services: Services, listener: TcpListener) {
    const STREAMS_LIMIT: u32 = 1024;
    serve_tcp(services, STREAMS_LIMIT, tcp_incoming(listener), CancellationToken::new(), Duration::ZERO).await;
}

/// Serves incoming connections until `incoming` ends or `stop` is cancelled. Requests in flight then have `drain_limit`
/// to finish, so that an idle peer cannot block shutdown. Each connection may have `streams_limit` requests in flight.
pub async fn serve<I, T>(
    services: Services,
    streams_limit: u32,
    incoming: I,
    stop: CancellationToken,
    drain_limit: Duration,
) where
    I: Stream<Item = io::Result<T>>,
    T: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    serve_from(services, streams_limit, incoming, |_| None, stop, drain_limit).await;
}

/// Serves sockets as [`serve`] does, and records the peers' addresses in the audit trail.
pub async fn serve_tcp<I, T>(
    services: Services,
    streams_limit: u32,
    incoming: I,
    stop: CancellationToken,
    drain_limit: Duration,
) where
    I: Stream<Item = io::Result<T>>,
    T: AsyncRead + AsyncWrite + AsFd + Unpin + Send + 'static,
{
    // A socket that was reset already has no peer.
    let ends_of = |socket: &T| {
        let socket = SockRef::from(socket);
        Some(Ends { client: socket.peer_addr().ok()?.as_socket()?, server: socket.local_addr().ok()?.as_socket()? })
    };
    serve_from(services, streams_limit, incoming, ends_of, stop, drain_limit).await;
}

async fn serve_from<I, T>(
    services: Services,
    streams_limit: u32,
    incoming: I,
    ends_of: fn(&T) -> Option<Ends>,
    stop: CancellationToken,
    drain_limit: Duration,
) where
    I: Stream<Item = io::Result<T>>,
    T: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let closing = stop.child_token();
    let (mut connections, mut retry) = (JoinSet::new(), AcceptRetry::new("gRPC"));
    {
        // Close the listener before draining, so that new connections are refused instead of queued.
        let mut incoming = pin!(incoming);
        loop {
            let accepted = tokio::select! {
                accepted = incoming.next() => accepted,
                Some(ended) = connections.join_next() => {
                    log_connection_end(ended);
                    continue;
                }
                () = stop.cancelled() => break,
            };
            match accepted {
                Some(Ok(stream)) => {
                    let ends = ends_of(&stream);
                    let services = services.clone().for_address(ends.map(|ends| ends.client));
                    connections.spawn(serve_stream(services, Box::new(stream), ends, streams_limit, closing.clone()));
                }
                Some(Err(error)) => retry.wait_after(error).await,
                None => break,
            }
        }
    }
    closing.cancel();
    let closed = async {
        while let Some(ended) = connections.join_next().await {
            log_connection_end(ended);
        }
    };
    if timeout(drain_limit, closed).await.is_err() {
        tracing::info!("shutdown timed out; cancelling the requests in flight");
    }
    if let Some(acceptor) = services.acceptor() {
        acceptor.flush_log();
    }
}

/// Serves one connection, authenticating the peer first if TLS is configured.
async fn serve_stream(
    services: Services,
    stream: Box<dyn ByteStream>,
    ends: Option<Ends>,
    streams_limit: u32,
    stop: CancellationToken,
) -> Result<(), h2::Error> {
    let Some(acceptor) = services.acceptor().cloned() else {
        return serve_if_admitted(services, stream, ends, streams_limit, stop).await;
    };
    let entered = tokio::select! {
        entered = timeout(HANDSHAKE_TIMEOUT, acceptor.accept(stream)) => entered,
        () = stop.cancelled() => return Ok(()),
    };
    match entered {
        Ok(Ok((stream, caller))) => {
            serve_if_admitted(services.for_caller(caller), stream, ends, streams_limit, stop).await
        }
        Ok(Err(error)) => {
            acceptor.log_failed_handshake(services.address(), error);
            Ok(())
        }
        Err(_) => Ok(()),
    }
}

async fn serve_if_admitted(
    services: Services,
    stream: Box<dyn ByteStream>,
    ends: Option<Ends>,
    streams_limit: u32,
    stop: CancellationToken,
) -> Result<(), h2::Error> {
    if let Some(admission) = services.local_admission() {
        let Some(Ends { client, server }) = ends else { return Ok(()) };
        if let Err(refusal) = admit_local_user(client, server).await {
            return admission.refuse(stream, client, refusal, stop).await;
        }
    }
    let liveness = services.liveness();
    serve_connection_with(services, stream, streams_limit, liveness, stop).await
}

fn log_connection_end(ended: ConnectionResult) {
    match ended {
        Ok(Ok(())) => {}
        Ok(Err(error)) => tracing::debug!(%error, "connection failed"),
        Err(error) => tracing::error!(%error, "the task of a connection panicked or was cancelled"),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::io::AsyncReadExt;
    use tokio::net::{TcpListener, TcpStream};
    use tokio_util::sync::CancellationToken;

    use super::{Services, serve, tcp_incoming};

    /// Test timeout: much longer than a shutdown, and much shorter than the test runner's timeout.
    const TEST_TIMEOUT: Duration = Duration::from_secs(30);

    #[tokio::test]
    async fn idle_peer_does_not_block_shutdown() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let stop = CancellationToken::new();
        let drain = Duration::from_millis(50);
        let serving = tokio::spawn(serve(Services::default(), 8, tcp_incoming(listener), stop.clone(), drain));
        let mut silent = TcpStream::connect(address).await.unwrap();
        // The server's HTTP/2 preface shows that it has accepted the connection.
        silent.read_exact(&mut [0; 9]).await.unwrap();
        stop.cancel();
        tokio::time::timeout(TEST_TIMEOUT, serving).await.expect("the server must stop").unwrap();
    }
}
