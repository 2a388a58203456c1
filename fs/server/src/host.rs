//! This host's entry in the list, and the addresses of its daemons.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};
use std::sync::Arc;
use std::time::Duration;

use cairn_client::{Client, ClientOptions};
use cairn_daemon::CredentialsDirectory;
use cairn_proto::security::{Peer, Protection};
use cairn_report::Failure;
use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::net::lookup_host;
use tokio::time::timeout;

use crate::config::ServerConfig;
use crate::disk::{Contents, Disk};
use crate::failure::ServerFailure;
use crate::host_list::{HostList, parse_host};
use crate::label::HostRecord;
use crate::members::Members;
use crate::own_address;

const RESOLVE_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout of the server's own requests to the masters.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Number of a host's ports for masters: three, and one for a successor.
pub(crate) const MASTER_SLOTS: u16 = 4;

/// A port of a host. Nodes are identified by their disk's number, and masters by their slot.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Port {
    Greeting,
    Master(u16),
    Node(u16),
    MasterHttp(u16),
    GatewayHttp,
    NodeHttp(u16),
}

impl Port {
    /// Returns the distance from the base port.
    pub(crate) fn offset(self) -> u16 {
        match self {
            Self::Greeting => 0,
            Self::Master(slot) => 1 + slot,
            Self::Node(disk) => 10 + disk,
            Self::MasterHttp(0) => 91,
            Self::MasterHttp(slot) => 92 + slot,
            Self::GatewayHttp => 92,
            Self::NodeHttp(disk) => 100 + disk,
        }
    }
}

/// A valid configuration, with the entry of the host that this process runs on.
#[derive(Debug, Clone)]
pub(crate) struct Host {
    pub(crate) config: ServerConfig,
    pub(crate) name: String,
    /// The address on which the daemons listen.
    pub(crate) ip: IpAddr,
    /// Whether `name` was detected. It is then the only entry of the configuration's list.
    pub(crate) is_detected: bool,
    /// Shared by all clones.
    pub(crate) members: Arc<Mutex<Members>>,
}

impl Host {
    /// Validates `config` and finds this host in its list. Reads the labels only if it has to detect its address.
    pub(crate) async fn resolve(config: ServerConfig) -> Result<Self, ServerFailure> {
        config.check()?;
        let disks = if config.detects_address() { Disk::all_of(&config)? } else { Vec::new() };
        Self::resolve_with(config, &join_all(disks.iter().map(Disk::contents)).await).await
    }

    /// Like [`Self::resolve`], given the `contents` of the disks.
    pub(crate) async fn resolve_with(mut config: ServerConfig, contents: &[Contents]) -> Result<Self, ServerFailure> {
        config.check()?;
        let is_detected = config.detects_address();
        if is_detected {
            let previous = records_in(contents).max_by_key(|it| (own_address::is_local(&it.name), it.version));
            config.hosts = HostList::of_valid([&own_address::choose(previous)]);
        }
        let hosts = &config.hosts;
        let (name, ip) = match &config.host {
            Some(name) => {
                let name = parse_host(name).map_err(ServerFailure::Settings)?;
                if !hosts.all().contains(&name) {
                    return Err(ServerFailure::Settings(format!("{name} is not among {hosts}; add it to --hosts")));
                }
                // Behind address translation, the entry has no local address.
                let any =
                    if name.starts_with('[') { Ipv6Addr::UNSPECIFIED.into() } else { Ipv4Addr::UNSPECIFIED.into() };
                let ip = local_address(&name).await.unwrap_or(any);
                (name, ip)
            }
            None => own_entry(hosts.all(), join_all(hosts.all().iter().map(|name| local_address(name))).await)?,
        };
        let mut ip = if is_detected { Ipv4Addr::UNSPECIFIED.into() } else { listen_address(&name, ip) };
        if ip == Ipv4Addr::UNSPECIFIED && may_use_ipv6(hosts.all().iter().filter(|other| **other != name)).await {
            // This socket accepts both protocols.
            ip = Ipv6Addr::UNSPECIFIED.into();
        }
        if !ip.is_loopback() && config.security.is_none() && !config.insecure {
            return Err(ServerFailure::Settings(format!(
                "{name} is reachable from other machines and traffic would not be encrypted; create credentials with \
                 `cairn security init DIR` and pass --security DIR, or allow it with --insecure"
            )));
        }
        Ok(Self { config, name, ip, is_detected, members: Arc::default() })
    }

    /// Returns the hosts of the cluster, as far as they are known.
    pub(crate) fn hosts(&self) -> HostList {
        self.members.lock().hosts(&self.config.hosts, &self.name)
    }

    /// Adopts the members in the latest label of this host among `contents`.
    pub(crate) fn recall_members(&self, contents: &[Contents]) {
        let latest = records_in(contents).max_by_key(|record| (record.name == self.name, record.version));
        let carried = |it: &HostRecord| it.members.carried_over(&it.name, &it.hosts, &self.config.hosts);
        *self.members.lock() = latest.map_or_default(carried);
    }

    fn port(&self, port: Port) -> u16 {
        self.config.base_port + port.offset()
    }

    /// Returns the socket address on which this host serves `port`.
    pub(crate) fn listen(&self, port: Port) -> SocketAddr {
        let is_http = matches!(port, Port::MasterHttp(_) | Port::GatewayHttp | Port::NodeHttp(_));
        let ip = if is_http && self.config.private_http { Ipv4Addr::LOCALHOST.into() } else { self.ip };
        SocketAddr::new(ip, self.port(port))
    }

    /// Returns the address at which peers reach `port` of the host `name`.
    pub(crate) fn address(&self, name: &str, port: Port) -> String {
        format!("{name}:{}", self.port(port))
    }

    /// Returns the addresses from which nodes and gateways learn those of the masters.
    pub(crate) fn master_addresses(&self) -> Vec<String> {
        self.hosts().all().iter().map(|name| self.address(name, Port::Master(0))).collect()
    }

    /// Returns every address at which a master may listen.
    pub(crate) fn possible_master_addresses(&self) -> Vec<String> {
        let hosts = &self.hosts();
        let of_slot = |slot| hosts.all().iter().map(move |name| self.address(name, Port::Master(slot)));
        (0..MASTER_SLOTS).flat_map(of_slot).collect()
    }

    pub(crate) fn credentials(&self) -> Option<CredentialsDirectory> {
        self.config.security.as_ref().map(CredentialsDirectory::at)
    }

    /// Returns true if the masters also accept connections without credentials.
    pub(crate) fn allows_plaintext(&self) -> bool {
        self.config.master.get("plaintext") == Some(&true.into())
    }

    /// Creates a client with the masters' credentials, without contacting the cluster.
    pub(crate) async fn client(&self) -> Result<Client, Failure> {
        let file = self.credentials().map(|directory| directory.master());
        // A client without a session learns no addresses, and the master at the first port may hang.
        let mut masters = self.master_addresses();
        masters.extend((1..MASTER_SLOTS).map(|slot| self.address(&self.name, Port::Master(slot))));
        let options = ClientOptions {
            protection: Protection::of_daemon(file.as_deref(), Peer::Master, self.allows_plaintext())?,
            deadline: REQUEST_TIMEOUT,
            ..ClientOptions::new(masters, format!("server {}", self.name))
        };
        Ok(Client::open(options).await?)
    }
}

fn records_in(contents: &[Contents]) -> impl Iterator<Item = &HostRecord> {
    contents
        .iter()
        .filter_map(|contents| if let Contents::Labelled(label) = contents { Some(&label.host) } else { None })
}

/// Returns an address of `name` that belongs to this host, preferably IPv4, or the reason why there is none.
pub(crate) async fn local_address(name: &str) -> Result<IpAddr, String> {
    match timeout(RESOLVE_TIMEOUT, lookup_host(format!("{name}:0"))).await {
        Ok(Ok(addresses)) => {
            let local = addresses.filter(|address| TcpListener::bind(address).is_ok()).map(|address| address.ip());
            local.min_by_key(|ip| (ip.is_loopback(), ip.is_ipv6())).ok_or_else(|| format!("{name}: no local address"))
        }
        Ok(Err(error)) => Err(format!("{name}: {error}")),
        Err(_) => Err(format!("{name}: the DNS lookup timed out")),
    }
}

/// Returns whether the `others` may connect over IPv6: one has such an address, or no name resolves yet. A cluster on
/// IPv4 does not open its ports for IPv6, which its firewall may not cover.
async fn may_use_ipv6(others: impl Iterator<Item = &String>) -> bool {
    let lookups = join_all(others.map(|name| timeout(RESOLVE_TIMEOUT, lookup_host(format!("{name}:0"))))).await;
    let has_others = !lookups.is_empty();
    let addresses: Vec<SocketAddr> = lookups.into_iter().flatten().flatten().flatten().collect();
    has_others
        && (addresses.is_empty() || addresses.iter().any(SocketAddr::is_ipv6))
        && TcpListener::bind((Ipv6Addr::UNSPECIFIED, 0)).is_ok()
}

/// Returns the only host that has a local address.
fn own_entry(hosts: &[String], addresses: Vec<Result<IpAddr, String>>) -> Result<(String, IpAddr), ServerFailure> {
    let mut local = hosts.iter().zip(&addresses).filter_map(|(name, ip)| Some((name.clone(), *ip.as_ref().ok()?)));
    match (local.next(), local.next()) {
        (Some(own), None) => Ok(own),
        (Some((one, _)), Some((other, _))) => Err(ServerFailure::Settings(format!(
            "both {one} and {other} are addresses of this host; select its entry with --host"
        ))),
        (None, _) => Err(ServerFailure::Hosts(format!(
            "this host is not in the list of hosts ({}); add it to --hosts, or select its entry with --host",
            addresses.into_iter().filter_map(Result::err).collect::<Vec<_>>().join("; ")
        ))),
    }
}

/// Returns the wildcard address if the host's name resolves to loopback here, as on Debian, because other hosts resolve
/// the name differently.
fn listen_address(name: &str, local: IpAddr) -> IpAddr {
    let is_literal = name == "localhost" || name.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
    match local {
        _ if is_literal || !local.is_loopback() => local,
        IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    }
}
