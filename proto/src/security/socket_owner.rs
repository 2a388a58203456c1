//! Lookup of the local user at the other end of a TCP connection.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::AsRawFd;

use nix::libc;
use nix::sys::socket::{AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, recv, send, socket};
use procfs_core::net::{TcpNetEntries, TcpNetEntry, TcpState};
use procfs_core::{ExplicitSystemInfo, FromReadSI, ProcError};

use crate::spawn_blocking;

/// The message type, sizes and offsets of `sock_diag(7)`, with the netlink header of 16 bytes.
const SOCK_DIAG_BY_FAMILY: u16 = 20;
const REQUEST_BYTES: u32 = 72;
const RESPONSE_BYTES: usize = 88;
const TYPE_AT: usize = 4;
const STATE_AT: usize = 17;
const USER_AT: usize = 80;
const INODE_AT: usize = 84;
const TCP_ESTABLISHED: u8 = 1;
/// An IPv6 socket may be connected to an IPv4 address.
const TABLES: [&str; 2] = ["/proc/self/net/tcp", "/proc/self/net/tcp6"];
/// The tables depend only on the byte order.
const SYSTEM: ExplicitSystemInfo = ExplicitSystemInfo {
    boot_time_secs: 0,
    ticks_per_second: 0,
    page_size: 0,
    is_little_endian: cfg!(target_endian = "little"),
};

/// Returns the user whose socket at `client` is connected to `server`, or `None` if no process here has such a socket.
pub async fn connection_owner(client: SocketAddr, server: SocketAddr) -> io::Result<Option<u32>> {
    match query_kernel(client, server) {
        Ok(Some(owner)) => Ok(Some(owner)),
        // Emulators, sandboxes and small kernels lack the query, and may report that as a missing socket.
        Ok(None) | Err(_) => spawn_blocking(move || scan_tables(client, server)).await?,
    }
}

/// Looks the socket up by its addresses. Unlike the tables, this neither blocks nor slows down with more sockets.
fn query_kernel(client: SocketAddr, server: SocketAddr) -> io::Result<Option<u32>> {
    let kernel =
        socket(AddressFamily::Netlink, SockType::Datagram, SockFlag::SOCK_CLOEXEC, SockProtocol::NetlinkSockDiag)?;
    send(kernel.as_raw_fd(), &request(client, server), MsgFlags::empty())?;
    let mut response = [0; RESPONSE_BYTES];
    // The kernel responds during `send`. It discards the attributes that do not fit.
    let length = recv(kernel.as_raw_fd(), &mut response, MsgFlags::MSG_DONTWAIT)?;
    let number = |at: usize| u32::from_ne_bytes(std::array::from_fn(|index| response[at + index]));
    let is_socket = length == RESPONSE_BYTES && response[TYPE_AT..].starts_with(&SOCK_DIAG_BY_FAMILY.to_ne_bytes());
    Ok((is_socket && response[STATE_AT] == TCP_ESTABLISHED && number(INODE_AT) != 0).then(|| number(USER_AT)))
}

/// Encodes `nlmsghdr` and `inet_diag_req_v2`.
#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "the constants of libc fit their fields")]
fn request(client: SocketAddr, server: SocketAddr) -> Vec<u8> {
    let octets = |end: SocketAddr| match end.ip().to_canonical() {
        IpAddr::V4(ip) => (u128::from(ip.to_bits()) << 96).to_be_bytes(),
        IpAddr::V6(ip) => ip.octets(),
    };
    let family = if client.ip().to_canonical().is_ipv4() { libc::AF_INET } else { libc::AF_INET6 };
    let (sequence_and_port, all_states, any_interface, no_cookie) = ([0; 8], [0xff; 4], [0; 4], [0xff; 8]);
    [
        &REQUEST_BYTES.to_ne_bytes()[..],
        &SOCK_DIAG_BY_FAMILY.to_ne_bytes(),
        &(libc::NLM_F_REQUEST as u16).to_ne_bytes(),
        &sequence_and_port,
        &[family as u8, libc::IPPROTO_TCP as u8, 0, 0],
        &all_states,
        &client.port().to_be_bytes(),
        &server.port().to_be_bytes(),
        &octets(client),
        &octets(server),
        &any_interface,
        &no_cookie,
    ]
    .concat()
}

fn scan_tables(client: SocketAddr, server: SocketAddr) -> io::Result<Option<u32>> {
    for path in TABLES {
        let table = match TcpNetEntries::from_file(path, &SYSTEM) {
            // The kernel has no IPv6.
            Err(ProcError::NotFound(_)) if path != TABLES[0] => continue,
            table => table.map_err(io::Error::other)?,
        };
        if let Some(user) = find_owner(&table.0, client, server) {
            return Ok(Some(user));
        }
    }
    Ok(None)
}

fn find_owner(table: &[TcpNetEntry], client: SocketAddr, server: SocketAddr) -> Option<u32> {
    let canonical = |ends: [SocketAddr; 2]| ends.map(|end| (end.ip().to_canonical(), end.port()));
    // A socket that its process has closed has inode 0, and is listed as root's.
    let mut open = table.iter().filter(|socket| socket.state == TcpState::Established && socket.inode != 0);
    let found =
        open.find(|socket| canonical([socket.local_address, socket.remote_address]) == canonical([client, server]));
    found.map(|socket| socket.uid)
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::{FromReadSI, SYSTEM, TcpNetEntries, find_owner, query_kernel, scan_tables};

    #[test]
    fn only_open_socket_has_owner() {
        // The last pair is an IPv6 socket that is connected to an IPv4 address.
        for (listen, connect) in [("127.0.0.1", "127.0.0.1"), ("::1", "::1"), ("127.0.0.1", "::ffff:127.0.0.1")] {
            if connect.contains(':') && TcpListener::bind("[::1]:0").is_err() {
                continue;
            }
            let listener = TcpListener::bind((listen, 0)).unwrap();
            let server = listener.local_addr().unwrap();
            let stream = TcpStream::connect((connect, server.port())).unwrap();
            let (_accepted, client) = listener.accept().unwrap();
            let expect = |owner| {
                assert_eq!(scan_tables(client, server).unwrap(), owner, "{connect}");
                // An emulator has no such query.
                assert_eq!(query_kernel(client, server).unwrap_or(owner), owner, "{connect}");
            };
            expect(Some(nix::unistd::geteuid().as_raw()));
            stream.shutdown(std::net::Shutdown::Both).unwrap();
            expect(None);
        }
    }

    #[test]
    fn find_owner_matches_only_established_client_socket() {
        let owner = |rows: &str| {
            let table = TcpNetEntries::from_read(format!("header\n{rows}").as_bytes(), &SYSTEM).unwrap();
            find_owner(&table.0, "127.0.0.1:5000".parse().unwrap(), "127.0.0.1:7091".parse().unwrap())
        };
        // The IPv6 form of 127.0.0.1.
        let host = "0000000000000000FFFF00000100007F";
        let row = |from: u16, to: u16, state: &str, user: u32, inode: u32| {
            format!("0: {host}:{from:04X} {host}:{to:04X} {state} 0:0 0:0 0 {user} 0 {inode} 1\n")
        };
        let others = [row(7091, 5000, "01", 0, 7), row(5000, 7091, "06", 0, 0), row(5000, 7091, "01", 0, 0)].concat();
        assert_eq!(owner(&others), None);
        assert_eq!(owner(&(others + &row(5000, 7091, "01", 1000, 8))), Some(1000));
    }
}
