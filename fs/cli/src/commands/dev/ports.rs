use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{self as unix, UnixDatagram};

use cairn_proto::transport::ReservedAddress;

/// Size of a cluster's port range. With base port P, masters use P+1 to P+9 and nodes use P+11 to P+90. The mount
/// serves HTTP on P+10, and masters on P+91 to P+99. The S3 gateway uses P.
pub(crate) const PORTS_PER_CLUSTER: u16 = 100;
/// The first base port to try in the search for free ports.
pub(crate) const FIRST_BASE_PORT: u16 = 7000;
/// The last base port to try. The kernel's ephemeral port range starts just above it.
const LAST_BASE_PORT: u16 = 32_600;

/// An error in reserving ports.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PortError {
    /// The port is in use.
    #[error("port {port} is not free: {source}")]
    InUse { port: u16, source: io::Error },
    /// No base port has a free range.
    #[error("no free ports from {FIRST_BASE_PORT} to {LAST_BASE_PORT}")]
    NoneFree,
}

/// A reservation of loopback ports for daemons that are about to start. It prevents two clusters that start
/// concurrently from choosing the same ports.
#[derive(Debug)]
pub(crate) struct PortReservation {
    _held: Vec<(ReservedAddress, UnixDatagram)>,
}

impl PortReservation {
    /// Reserves all `ports`, or fails and reserves none.
    pub(crate) fn reserve(ports: impl IntoIterator<Item = u16>) -> Result<Self, PortError> {
        Self::reserve_each(ports, ReservedAddress::hold)
    }

    /// Reserves `ports` even if closed connections of a stopped cluster linger on them. Fails if a process listens on a
    /// port, or another starting cluster has reserved it.
    pub(crate) fn reserve_again(ports: impl IntoIterator<Item = u16>) -> Result<Self, PortError> {
        Self::reserve_each(ports, ReservedAddress::reserve_again)
    }

    fn reserve_each(
        ports: impl IntoIterator<Item = u16>,
        hold: impl Fn(SocketAddr) -> io::Result<ReservedAddress>,
    ) -> Result<Self, PortError> {
        let hold = |port| {
            let taken = |source| PortError::InUse { port, source };
            let lock = lock(port).map_err(taken)?;
            Ok::<_, PortError>((hold(SocketAddr::from((Ipv4Addr::LOCALHOST, port))).map_err(taken)?, lock))
        };
        Ok(Self { _held: ports.into_iter().map(hold).collect::<Result<_, _>>()? })
    }

    /// Finds the first base port whose ports are all free, and reserves them.
    pub(crate) fn find(ports: impl Fn(u16) -> Vec<u16>) -> Result<(u16, Self), PortError> {
        (FIRST_BASE_PORT..=LAST_BASE_PORT)
            .step_by(PORTS_PER_CLUSTER.into())
            .find_map(|base| Self::reserve(ports(base)).ok().map(|held| (base, held)))
            .ok_or(PortError::NoneFree)
    }
}

/// Locks a port against other starting clusters, which [`ReservedAddress::reserve_again`] cannot do. Like the port, an
/// abstract socket belongs to the network namespace and is released when the process ends.
fn lock(port: u16) -> io::Result<UnixDatagram> {
    UnixDatagram::bind_addr(&unix::SocketAddr::from_abstract_name(format!("cairn-dev-port-{port}"))?)
}

#[cfg(test)]
mod tests {
    use super::{PortError, PortReservation};
    use std::net::{Ipv4Addr, TcpListener, TcpStream};

    #[test]
    fn reserved_port_can_be_bound_but_not_reserved_twice() {
        let (port, held) = PortReservation::find(|base| vec![base]).unwrap();
        assert!(matches!(PortReservation::reserve([port]), Err(PortError::InUse { .. })));
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).unwrap();
        assert!(matches!(PortReservation::reserve([port]), Err(PortError::InUse { .. })));
        drop((held, listener));
    }

    #[test]
    fn port_in_use_cannot_be_reserved() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let port = listener.local_addr().unwrap().port();
        assert!(matches!(PortReservation::reserve([port]), Err(PortError::InUse { .. })));
        let error = PortReservation::reserve_again([port]).unwrap_err();
        assert!(error.to_string().contains(&port.to_string()));
    }

    #[test]
    fn port_with_lingering_connections_is_reserved_once() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let address = listener.local_addr().unwrap();
        let client = TcpStream::connect(address).unwrap();
        drop(listener.accept().unwrap());
        drop((client, listener));
        let _held = PortReservation::reserve_again([address.port()]).unwrap();
        assert!(matches!(PortReservation::reserve_again([address.port()]), Err(PortError::InUse { .. })));
    }

    #[test]
    fn port_search_skips_a_range_with_a_taken_port() {
        let (first, held) = PortReservation::find(|base| vec![base + 1]).unwrap();
        let (second, _) = PortReservation::find(|base| vec![base + 1]).unwrap();
        assert!(second > first);
        drop(held);
    }
}
