//! Lookup of the local user at the other end of a TCP connection, using the kernel's socket table.

use std::io;
use std::net::SocketAddr;

use procfs_core::net::{TcpNetEntries, TcpNetEntry, TcpState};
use procfs_core::{ExplicitSystemInfo, FromReadSI, ProcError};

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
pub(crate) fn socket_owner(client: SocketAddr, server: SocketAddr) -> io::Result<Option<u32>> {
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

    use super::{FromReadSI, SYSTEM, TcpNetEntries, find_owner, socket_owner};

    #[test]
    fn only_open_socket_has_owner() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let server = listener.local_addr().unwrap();
        let stream = TcpStream::connect(server).unwrap();
        let (_accepted, client) = listener.accept().unwrap();
        assert_eq!(socket_owner(client, server).unwrap(), Some(nix::unistd::geteuid().as_raw()));
        stream.shutdown(std::net::Shutdown::Both).unwrap();
        assert_eq!(socket_owner(client, server).unwrap(), None);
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
