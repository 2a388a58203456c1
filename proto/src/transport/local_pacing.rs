//! Avoids BBR on connections within one host. They have no link to protect, but BBR still delays their packets with
//! timers.

use std::io;
use std::net::IpAddr;
use std::os::fd::AsFd;

use socket2::SockRef;

/// Every Linux kernel has this algorithm, and allows it without privileges.
const UNPACED_ALGORITHM: &[u8] = b"reno";

/// Selects the congestion control for the connections of one listener.
///
/// A connection that starts with BBR stays paced under any later algorithm. So all connections start without BBR, and
/// those from other hosts return to it before they send data.
#[derive(Debug)]
#[non_exhaustive]
pub struct LocalPacing {
    /// The listener's original algorithm, if it was replaced.
    replaced: Option<Vec<u8>>,
}

impl LocalPacing {
    /// Replaces BBR on `listener`. The caller must pass each accepted connection to [`Self::restore_if_remote`].
    pub fn disable(listener: &impl AsFd) -> Self {
        let replaced = replace_bbr(&SockRef::from(listener)).unwrap_or_else(|error| {
            // Some sandboxes lack the option, which only costs speed.
            tracing::debug!(%error, "cannot set the congestion control of a listener");
            None
        });
        Self { replaced }
    }

    /// Restores the listener's original algorithm if `connection` comes from another host.
    pub fn restore_if_remote(&self, connection: &impl AsFd) {
        let socket = SockRef::from(connection);
        if let Some(algorithm) = &self.replaced
            && addresses(&socket).is_none_or(|(local, peer)| !is_within_host(local, peer))
            // A route can select another algorithm than the listener.
            && socket.tcp_congestion().is_ok_and(|current| current.starts_with(UNPACED_ALGORITHM))
            && let Err(error) = socket.set_tcp_congestion(algorithm)
        {
            tracing::warn!(%error, "cannot restore BBR for a connection from another host; it uses Reno");
        }
    }
}

fn replace_bbr(listener: &SockRef<'_>) -> io::Result<Option<Vec<u8>>> {
    let algorithm = listener.tcp_congestion()?;
    if !algorithm.starts_with(b"bbr") {
        return Ok(None);
    }
    listener.set_tcp_congestion(UNPACED_ALGORITHM)?;
    Ok(Some(algorithm))
}

/// Returns the local and the peer's address. A socket that was reset already has no peer.
fn addresses(socket: &SockRef<'_>) -> Option<(IpAddr, IpAddr)> {
    Some((socket.local_addr().ok()?.as_socket()?.ip(), socket.peer_addr().ok()?.as_socket()?.ip()))
}

/// Linux connects to an address of its own from that same address, except within `127.0.0.0/8`.
fn is_within_host(local: IpAddr, peer: IpAddr) -> bool {
    peer == local || peer.to_canonical().is_loopback()
}

#[cfg(test)]
mod tests {
    use super::is_within_host;

    #[test]
    fn only_loopback_and_the_own_address_are_within_the_host() {
        for (local, peer, expected) in [
            ("127.0.0.2", "127.0.0.1", true),
            ("::ffff:127.0.0.2", "::ffff:127.0.0.1", true),
            ("192.0.2.1", "192.0.2.1", true),
            ("192.0.2.1", "192.0.2.2", false),
            ("2001:db8::1", "2001:db8::2", false),
        ] {
            assert_eq!(is_within_host(local.parse().unwrap(), peer.parse().unwrap()), expected, "{local} to {peer}");
        }
    }
}
