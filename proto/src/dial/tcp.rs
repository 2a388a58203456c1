//! Opens TCP connections. Name resolution and the TCP handshake each have their own timeout.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::os::fd::AsRawFd;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use nix::libc::{IPPROTO_TCP, SO_RCVLOWAT, SOL_SOCKET, TCP_WINDOW_CLAMP, c_int, setsockopt, socklen_t};
use parking_lot::Mutex;
use socket2::SockRef;
use tokio::net::{TcpSocket, TcpStream, lookup_host};
use tokio::time::{Instant, sleep, timeout};
use tonic::transport::{Channel, Endpoint};

use super::link_meter::measured;
use super::{Connector, Dialling, lazy_channel, tcp};

/// Delay before a second connection attempt starts in parallel with the first. This is the cost of a dead host.
pub(crate) const CONNECT_STAGGER: Duration = Duration::from_millis(500);
/// Long enough for a resolver to try its second name server, which it does after 5 s.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(10);
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum unsent bytes in a socket's buffer. The default of several megabytes would hide progress on a slow link and
/// delay every ping.
const UNSENT_LIMIT_BYTES: u32 = 128 << 10;
/// Receive window of a new connection. The default of 64 KiB costs the first large reads several round trips each.
const FIRST_WINDOW_BYTES: c_int = 1 << 20;

tokio::task_local! {
    /// Receives the duration of a TCP handshake, while its connector may still be busy with TLS.
    pub(crate) static HANDSHAKE_TIME: Arc<Mutex<Duration>>;
}

/// Connects to `address` (`host:port`).
pub(super) async fn connect(address: &str) -> io::Result<TcpStream> {
    let resolved = with_step_timeout(RESOLVE_TIMEOUT, "name resolution", lookup_host(address)).await?;
    let stream = with_step_timeout(HANDSHAKE_TIMEOUT, "TCP handshake", connect_to_any(resolved.collect(), handshake));
    let stream = stream.await?;
    stream.set_nodelay(true)?;
    limit_unsent_bytes(&SockRef::from(&stream));
    Ok(stream)
}

/// Connects with [`FIRST_WINDOW_BYTES`]. `SO_RCVBUF` would stop the kernel from growing the window further. Linux also
/// enlarges the buffer to fit the low-water mark, and keeps it when the mark is reset.
async fn handshake(address: SocketAddr) -> io::Result<TcpStream> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    let mut enlarged = set_option(&socket, SOL_SOCKET, SO_RCVLOWAT, FIRST_WINDOW_BYTES);
    if enlarged.is_ok() {
        set_option(&socket, SOL_SOCKET, SO_RCVLOWAT, 1)?;
        // Some kernels have also made the mark the window's limit.
        enlarged = set_option(&socket, IPPROTO_TCP, TCP_WINDOW_CLAMP, 0);
    }
    if let Err(error) = enlarged {
        tracing::debug!(%error, "cannot enlarge the first receive window");
    }
    let started = Instant::now();
    let stream = socket.connect(address).await?;
    // Only some callers ask for it.
    HANDSHAKE_TIME.try_with(|time| *time.lock() = started.elapsed()).ok();
    Ok(stream)
}

fn set_option(socket: &TcpSocket, level: c_int, name: c_int, value: c_int) -> io::Result<()> {
    let length: socklen_t = c_int::BITS / 8;
    #[allow(unsafe_code)]
    // SAFETY: the descriptor is open while `socket` is borrowed, and the call reads `length` bytes of `value`.
    let result = unsafe { setsockopt(socket.as_raw_fd(), level, name, (&raw const value).cast(), length) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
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
        Box::pin(async move { measured(tcp::connect(&address).await?) })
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
