//! Lookup of the local user at the other end of a TCP connection, using the kernel's socket table.

use std::fmt::Write;
use std::net::{IpAddr, SocketAddr};
use std::{fs, io};

const IPV4_TABLE: &str = "/proc/self/net/tcp";
const IPV6_TABLE: &str = "/proc/self/net/tcp6";
const ESTABLISHED: &str = "01";

/// Returns the user whose socket at `client` is connected to `server`, or `None` if no process here has such a socket.
pub(crate) fn socket_owner(client: SocketAddr, server: SocketAddr) -> io::Result<Option<u32>> {
    let [client, server] = [client, server].map(|address| SocketAddr::new(address.ip().to_canonical(), address.port()));
    if client.is_ipv4()
        && let Some(user) = find_owner(&fs::read_to_string(IPV4_TABLE)?, client, server)
    {
        return Ok(Some(user));
    }
    // An IPv6 socket may be connected to an IPv4 address.
    match fs::read_to_string(IPV6_TABLE) {
        Ok(table) => Ok(find_owner(&table, as_ipv6(client), as_ipv6(server))),
        Err(error) if error.kind() == io::ErrorKind::NotFound && client.is_ipv4() => Ok(None),
        Err(error) => Err(error),
    }
}

fn as_ipv6(address: SocketAddr) -> SocketAddr {
    match address.ip() {
        IpAddr::V4(ip) => SocketAddr::new(ip.to_ipv6_mapped().into(), address.port()),
        IpAddr::V6(_) => address,
    }
}

fn find_owner(table: &str, client: SocketAddr, server: SocketAddr) -> Option<u32> {
    let wanted = [table_address(client), table_address(server), ESTABLISHED.to_owned()];
    table.lines().find_map(|line| match line.split_whitespace().collect::<Vec<_>>()[..] {
        // A socket that its process has closed has inode 0, and is listed as root's.
        [_, local, remote, state, _, _, _, user, _, inode, ..] if wanted == [local, remote, state] && inode != "0" => {
            user.parse().ok()
        }
        _ => None,
    })
}

/// Formats an address as the kernel does: 32-bit words in host byte order, then the port.
fn table_address(address: SocketAddr) -> String {
    let octets = match address.ip() {
        IpAddr::V4(ip) => ip.octets().to_vec(),
        IpAddr::V6(ip) => ip.octets().to_vec(),
    };
    let mut text = String::new();
    for word in octets.as_chunks::<4>().0 {
        write!(text, "{:08X}", u32::from_ne_bytes(*word)).expect("writing to a string cannot fail");
    }
    format!("{text}:{:04X}", address.port())
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::{find_owner, socket_owner, table_address};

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
        let (client, server) = ("[::1]:5000".parse().unwrap(), "[::1]:7091".parse().unwrap());
        let row = |from, to, state: &str, user: u32, inode: u32| {
            format!("0: {} {} {state} 0:0 0:0 0 {user} 0 {inode} 1\n", table_address(from), table_address(to))
        };
        let others =
            [row(server, client, "01", 0, 7), row(client, server, "06", 0, 0), row(client, server, "01", 0, 0)]
                .concat();
        assert_eq!(find_owner(&others, client, server), None);
        assert_eq!(find_owner(&(others + &row(client, server, "01", 1000, 8)), client, server), Some(1000));
    }
}
