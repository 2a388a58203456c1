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
use tokio::time::{sleep, timeout};
use tokio_stream::Stream;
use tokio_util::sync::CancellationToken;
use tonic::transport::server::TcpIncoming;

use super::served_connection::{GREETING_DEADLINE, serve_connection_with};
use super::tcp::limit_unsent_bytes;
use super::{ByteStream, Services};

/// Pause after a connection could not be accepted: what is short then, descriptors for instance, is so for a while.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

type Ended = Result<Result<(), h2::Error>, JoinError>;

/// The connections that a socket accepts.
pub fn tcp_incoming(listener: TcpListener) -> TcpIncoming {
    limit_unsent_bytes(&SockRef::from(&listener));
    TcpIncoming::from(listener).with_nodelay(Some(true))
}

/// Serves at a socket for as long as this runs.
pub async fn serve_all(services: Services, listener: TcpListener) {
    const STREAMS_LIMIT: u32 = 1024;
    serve_tcp(services, STREAMS_LIMIT, tcp_incoming(listener), CancellationToken::new(), Duration::ZERO).await;
}

/// Serves all connections that come in, until there will be no more or it is told to stop. Requests under way have
/// `drain_limit` from then on: a peer that is connected and says nothing would hold a graceful stop up for ever. One
/// connection may have `streams_limit` requests under way.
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

/// Serves sockets as [`serve`] does, and names their peers' addresses in the audit trail.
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
    let address_of = |socket: &T| SockRef::from(socket).peer_addr().ok()?.as_socket();
    serve_from(services, streams_limit, incoming, address_of, stop, drain_limit).await;
}

async fn serve_from<I, T>(
    services: Services,
    streams_limit: u32,
    incoming: I,
    address_of: fn(&T) -> Option<SocketAddr>,
    stop: CancellationToken,
    drain_limit: Duration,
) where
    I: Stream<Item = io::Result<T>>,
    T: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let closing = stop.child_token();
    let mut connections = JoinSet::new();
    {
        // Closed before the connections are: who comes then is refused, and does not wait.
        let mut incoming = pin!(incoming);
        loop {
            let accepted = tokio::select! {
                accepted = incoming.next() => accepted,
                Some(ended) = connections.join_next() => {
                    note(ended);
                    continue;
                }
                () = stop.cancelled() => break,
            };
            match accepted {
                Some(Ok(stream)) => {
                    let services = services.clone().for_address(address_of(&stream));
                    connections.spawn(serve_stream(services, Box::new(stream), streams_limit, closing.clone()));
                }
                Some(Err(error)) => {
                    tracing::warn!(%error, "cannot accept a connection");
                    sleep(ACCEPT_PAUSE).await;
                }
                None => break,
            }
        }
    }
    closing.cancel();
    let closed = async {
        while let Some(ended) = connections.join_next().await {
            note(ended);
        }
    };
    if timeout(drain_limit, closed).await.is_err() {
        tracing::info!("requests under way were cut off");
    }
    if let Some(door) = services.door() {
        door.flush_log();
    }
}

/// Finds out first who has connected, where that matters.
async fn serve_stream(
    services: Services,
    stream: Box<dyn ByteStream>,
    streams_limit: u32,
    stop: CancellationToken,
) -> Result<(), h2::Error> {
    let liveness = services.liveness();
    let Some(door) = services.door().cloned() else {
        return serve_connection_with(services, stream, streams_limit, liveness, stop).await;
    };
    let entered = tokio::select! {
        entered = timeout(GREETING_DEADLINE, door.enter(stream)) => entered,
        () = stop.cancelled() => return Ok(()),
    };
    match entered {
        Ok(Ok((stream, caller))) => {
            serve_connection_with(services.to(caller), stream, streams_limit, liveness, stop).await
        }
        Ok(Err(error)) => {
            door.log_failed_entry(services.address(), error);
            Ok(())
        }
        Err(_) => Ok(()),
    }
}

fn note(ended: Ended) {
    match ended {
        Ok(Ok(())) => {}
        Ok(Err(error)) => tracing::debug!(%error, "a connection broke"),
        Err(error) => tracing::error!(%error, "a connection ended early"),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::io::AsyncReadExt;
    use tokio::net::{TcpListener, TcpStream};
    use tokio_util::sync::CancellationToken;

    use super::{Services, serve, tcp_incoming};

    /// Far longer than a stop takes, and far shorter than the test runner waits.
    const PATIENCE: Duration = Duration::from_secs(30);

    #[tokio::test]
    async fn a_silent_peer_does_not_hold_a_stop_up() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let stop = CancellationToken::new();
        let drain = Duration::from_millis(50);
        let serving = tokio::spawn(serve(Services::default(), 8, tcp_incoming(listener), stop.clone(), drain));
        let mut silent = TcpStream::connect(address).await.unwrap();
        // The server's greeting: it has taken the connection.
        silent.read_exact(&mut [0; 9]).await.unwrap();
        stop.cancel();
        tokio::time::timeout(PATIENCE, serving).await.expect("it stops").unwrap();
    }
}
