//! Opens TCP connections. Name resolution and the TCP handshake each have their own timeout.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use socket2::SockRef;
use tokio::net::{TcpStream, lookup_host};
use tokio::time::{sleep, timeout};
use tonic::transport::{Channel, Endpoint};

use super::{ByteStream, Connector, Dialling, lazy_channel, tcp};

/// Delay before a second connection attempt starts in parallel with the first. This is the cost of a dead host.
pub(crate) const CONNECT_STAGGER: Duration = Duration::from_millis(500);
/// Long enough for a resolver to try its second name server, which it does after 5 s.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(10);
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum unsent bytes in a socket's buffer. The default of several megabytes would hide progress on a slow link and
/// delay every ping.
const UNSENT_LIMIT_BYTES: u32 = 128 << 10;

/// Connects to `address` (`host:port`).
pub(super) async fn connect(address: &str) -> io::Result<TcpStream> {
    let resolved = with_step_timeout(RESOLVE_TIMEOUT, "name resolution", lookup_host(address)).await?;
    let stream =
        with_step_timeout(HANDSHAKE_TIMEOUT, "TCP handshake", connect_to_any(resolved.collect(), TcpStream::connect));
    let stream = stream.await?;
    stream.set_nodelay(true)?;
    limit_unsent_bytes(&SockRef::from(&stream));
    Ok(stream)
}

/// Applies [`UNSENT_LIMIT_BYTES`]. Accepted sockets inherit it from their listener.
pub(crate) fn limit_unsent_bytes(socket: &SockRef<'_>) {
    // Some sandboxes lack the option. Only very slow links need it.
    if let Err(error) = socket.set_tcp_notsent_lowat(UNSENT_LIMIT_BYTES) {
        tracing::debug!(%error, "cannot set TCP_NOTSENT_LOWAT");
    }
}

/// Runs one connection step with a timeout. The timeout error names the step.
pub(crate) async fn with_step_timeout<T>(
    limit: Duration,
    step: &str,
    work: impl Future<Output = io::Result<T>>,
) -> io::Result<T> {
    let timed_out =
        |_| io::Error::new(io::ErrorKind::TimedOut, format!("{step} timed out after {} s", limit.as_secs()));
    timeout(limit, work).await.map_err(timed_out)?
}

/// Starts a handshake every [`CONNECT_STAGGER`], cycling through the addresses, and returns the first that completes.
/// Earlier handshakes keep running, so a distant peer is still reached, and a dead address or lost SYN costs only one
/// interval. Fails when every address has failed.
async fn connect_to_any<T, F>(mut addresses: VecDeque<SocketAddr>, connect: impl Fn(SocketAddr) -> F) -> io::Result<T>
where
    F: Future<Output = io::Result<T>>,
{
    let mut handshakes = FuturesUnordered::new();
    let mut failure = io::Error::new(io::ErrorKind::NotFound, "the host name resolved to no address");
    while let Some(&address) = addresses.front() {
        addresses.rotate_left(1);
        handshakes.push(connect(address).map(move |result| (address, result)));
        tokio::select! {
            Some((tried, result)) = handshakes.next() => match result {
                Ok(stream) => return Ok(stream),
                Err(error) => {
                    addresses.retain(|other| *other != tried);
                    failure = error;
                }
            },
            () = sleep(CONNECT_STAGGER) => {}
        }
    }
    Err(failure)
}

/// The default connector, which opens plain TCP connections.
#[derive(Debug, Clone, Copy, Default)]
pub struct TcpConnector;

impl Connector for TcpConnector {
    fn connect(&self, endpoint: &Endpoint) -> Channel {
        lazy_channel(*self, endpoint)
    }

    fn dial(&self, address: &str) -> Dialling {
        let address = address.to_owned();
        Box::pin(async move { Ok(Box::new(tcp::connect(&address).await?) as Box<dyn ByteStream>) })
    }
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::net::SocketAddr;
    use std::time::Duration;

    use tokio::time::{Instant, sleep};

    use super::{CONNECT_STAGGER, connect_to_any};

    const DEAD: u16 = 1;
    const REFUSING: u16 = 2;
    const NEAR: u16 = 3;
    const DISTANT: u16 = 4;
    const ROUND_TRIP: Duration = Duration::from_millis(1200);

    /// Returns the port that accepted the connection, and the elapsed time.
    async fn dial(ports: &[u16]) -> io::Result<(u16, Duration)> {
        let started = Instant::now();
        let addresses = ports.iter().map(|port| SocketAddr::from(([127, 0, 0, 1], *port))).collect();
        let connect = |address: SocketAddr| async move {
            match address.port() {
                DEAD => std::future::pending().await,
                REFUSING => return Err(io::ErrorKind::ConnectionRefused.into()),
                DISTANT => sleep(ROUND_TRIP).await,
                _ => {}
            }
            Ok((address.port(), started.elapsed()))
        };
        connect_to_any(addresses, connect).await
    }

    #[tokio::test(start_paused = true)]
    async fn dead_address_delays_connect_by_one_interval() {
        assert_eq!(dial(&[DEAD, REFUSING, NEAR]).await.unwrap(), (NEAR, CONNECT_STAGGER));
    }

    #[tokio::test(start_paused = true)]
    async fn handshake_may_take_longer_than_the_interval() {
        assert_eq!(dial(&[DISTANT, DEAD]).await.unwrap(), (DISTANT, ROUND_TRIP));
    }

    #[tokio::test(start_paused = true)]
    async fn dial_fails_once_every_address_has_failed() {
        assert_eq!(dial(&[REFUSING]).await.unwrap_err().kind(), io::ErrorKind::ConnectionRefused);
        assert_eq!(dial(&[]).await.unwrap_err().kind(), io::ErrorKind::NotFound);
    }
}
