use std::io;
use std::net::{Ipv4Addr, SocketAddr};

use socket2::{Domain, Socket, Type};

/// A TCP address reserved for a daemon, whether or not the daemon is running.
///
/// The reservation is a bound socket that never listens and sets `SO_REUSEADDR` only after binding. A daemon that sets
/// the same option, as the standard library's listeners do, can listen there repeatedly. No other process can reserve
/// the address, and the kernel does not use the port for outgoing connections.
#[derive(Debug)]
pub struct ReservedAddress {
    address: SocketAddr,
    _socket: Socket,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Sharing {
    BeforeBind,
    AfterBind,
}

impl ReservedAddress {
    /// Reserves an unused address. If its port is 0, the kernel picks one.
    pub fn hold(wanted: SocketAddr) -> io::Result<Self> {
        Self::bind(wanted, Sharing::AfterBind)
    }

    /// Reserves an address that has no listener, even if connections of an earlier listener linger there. This
    /// reservation is not exclusive: another call of this function succeeds too.
    pub fn reserve_again(wanted: SocketAddr) -> io::Result<Self> {
        Self::bind(wanted, Sharing::BeforeBind)
    }

    /// Reserves a loopback address with a port that the kernel picks.
    pub fn on_loopback() -> io::Result<Self> {
        Self::hold(SocketAddr::from((Ipv4Addr::LOCALHOST, 0)))
    }

    /// Returns the reserved address.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    fn bind(wanted: SocketAddr, sharing: Sharing) -> io::Result<Self> {
        let socket = Socket::new(Domain::for_address(wanted), Type::STREAM, None)?;
        socket.set_reuse_address(sharing == Sharing::BeforeBind)?;
        socket.bind(&wanted.into())?;
        socket.set_reuse_address(true)?;
        let address = socket.local_addr()?.as_socket().expect("an IP socket has an IP address");
        Ok(Self { address, _socket: socket })
    }
}

#[cfg(test)]
mod tests {
    use std::io::ErrorKind;
    use std::net::{SocketAddr, TcpListener, TcpStream};

    use super::ReservedAddress;

    fn assert_taken(address: SocketAddr) {
        assert_eq!(ReservedAddress::hold(address).unwrap_err().kind(), ErrorKind::AddrInUse);
    }

    #[test]
    fn reservation_is_exclusive_and_allows_listeners() {
        let held = ReservedAddress::on_loopback().unwrap();
        for _ in 0..3 {
            assert_taken(held.address());
            let listener = TcpListener::bind(held.address()).unwrap();
            assert_taken(held.address());
            let connected = TcpStream::connect(held.address()).unwrap();
            // The side that closes first leaves the port in TIME_WAIT, as a killed daemon does.
            drop(listener.accept().unwrap());
            drop(connected);
        }
    }

    #[test]
    fn address_in_time_wait_can_be_reserved_again() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        assert_eq!(ReservedAddress::reserve_again(address).unwrap_err().kind(), ErrorKind::AddrInUse);
        let connected = TcpStream::connect(address).unwrap();
        drop(listener.accept().unwrap());
        drop((connected, listener));
        assert_taken(address);
        let held = ReservedAddress::reserve_again(address).unwrap();
        TcpListener::bind(held.address()).unwrap();
    }
}
