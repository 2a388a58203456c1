//! This host's entry in the list, and the addresses of its daemons.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};
use std::time::Duration;

use cairn_client::{Client, ClientOptions};
use cairn_daemon::CredentialsDirectory;
use cairn_proto::security::{Peer, Protection};
use cairn_report::Failure;
use futures_util::future::join_all;
use tokio::net::lookup_host;
use tokio::time::timeout;

use crate::config::ServerConfig;
use crate::disk::Disk;
use crate::encryption::{KeyFile, Keys};
use crate::failure::ServerFailure;
use crate::host_list::parse_host;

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

/// A valid configuration, with the entry of the host that this process runs on.
#[derive(Debug, Clone)]
pub(crate) struct Host {
    pub(crate) config: ServerConfig,
    pub(crate) name: String,
    /// The address on which the daemons listen.
    pub(crate) ip: IpAddr,
}

impl Host {
    /// Validates `config` and finds this host in its list.
    pub(crate) async fn resolve(config: ServerConfig) -> Result<Self, ServerFailure> {
        config.check()?;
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
        let mut ip = listen_address(&name, ip);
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
        Ok(Self { config, name, ip })
    }

    fn port(&self, port: Port) -> u16 {
        let offset = match port {
            Port::Greeting => 0,
            Port::Master(slot) => 1 + slot,
            Port::Node(disk) => 10 + disk,
            Port::MasterHttp(0) => 91,
            Port::MasterHttp(slot) => 92 + slot,
            Port::GatewayHttp => 92,
            Port::NodeHttp(disk) => 100 + disk,
        };
        self.config.base_port + offset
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
        self.config.hosts.all().iter().map(|name| self.address(name, Port::Master(0))).collect()
    }

    /// Returns every address at which a master may listen.
    pub(crate) fn possible_master_addresses(&self) -> Vec<String> {
        let of_slot = |slot| self.config.hosts.all().iter().map(move |name| self.address(name, Port::Master(slot)));
        (0..MASTER_SLOTS).flat_map(of_slot).collect()
    }

    pub(crate) fn credentials(&self) -> Option<CredentialsDirectory> {
        self.config.security.as_ref().map(CredentialsDirectory::at)
    }

    /// Reads the encryption key, if any, and returns the listed disks without accessing them.
    pub(crate) fn disks(&self) -> Result<Vec<Disk>, ServerFailure> {
        Ok(self.disks_with(self.config.encryption_key.as_deref().map(KeyFile::read).transpose()?))
    }

    pub(crate) fn disks_with(&self, key: Option<KeyFile>) -> Vec<Disk> {
        let keys = key.map_or(Keys::None, |file| Keys::File(file.into()));
        let disks = self.config.disks.iter().map(|path| Disk::with_keys(path.clone(), keys.clone()));
        disks.map(|disk| disk.with_wake_time(self.config.wake_time())).collect()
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
