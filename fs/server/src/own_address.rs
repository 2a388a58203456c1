//! Chooses the address under which other machines reach a host whose configuration names none.
//!
//! It is an IP address, because nothing shows whether other machines can resolve the host's name.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, UdpSocket};

use procfs_core::FromRead;
use procfs_core::net::RouteEntries;

use crate::host_list::{LOOPBACK_HOST, parse_host};
use crate::label::HostRecord;

/// Any port serves to look up a route.
const ANY_PORT: u16 = 9;

/// Returns this machine's address on the route to `peer`. Sends nothing.
pub(crate) fn toward(peer: IpAddr) -> io::Result<String> {
    let any: IpAddr = if peer.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0))?;
    socket.connect((peer, ANY_PORT))?;
    parse_host(&socket.local_addr()?.ip().to_string()).map_err(io::Error::other)
}

/// Returns whether `name` is an IP address of this machine.
pub(crate) fn is_local(name: &str) -> bool {
    format!("{name}:0").parse::<SocketAddr>().is_ok_and(|address| TcpListener::bind(address).is_ok())
}

/// Returns the address for a host whose disks have the `previous` record.
pub(crate) fn choose(previous: Option<&HostRecord>) -> String {
    let is_kept = |record: &&HostRecord| {
        // Other hosts know this one by its address.
        record.members.registered.len() > 1 || (record.name != LOOPBACK_HOST && is_local(&record.name))
    };
    previous
        .filter(is_kept)
        .map_or_else(|| on_network().unwrap_or_else(|| LOOPBACK_HOST.to_owned()), |it| it.name.clone())
}

/// Returns the IPv4 address on the default route, or else on the only network.
fn on_network() -> Option<String> {
    let routes = RouteEntries::from_file("/proc/net/route");
    let routes = routes.inspect_err(|error| tracing::warn!(%error, "cannot read the routes")).ok()?.0;
    let is_default =
        |route: &&procfs_core::net::RouteEntry| route.mask.is_unspecified() && !route.gateway.is_unspecified();
    if let Some(default) = routes.iter().filter(is_default).min_by_key(|route| route.metrics) {
        return toward(default.gateway.into()).ok();
    }
    let peers = routes.iter().map(|route| route.destination | Ipv4Addr::from_bits(!route.mask.to_bits() & 1));
    let mut own: BTreeSet<String> = peers.filter_map(|peer| toward(peer.into()).ok()).collect();
    own.pop_first().filter(|_| own.is_empty())
}
