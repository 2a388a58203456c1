//! Derives the configuration of an invited host from its cluster.

use std::collections::BTreeSet;
use std::time::Duration;

use cairn_client::{Client, ClientOptions};
use cairn_master::plan::{ServerDisk, host_in};
use cairn_proto::ids::NodeId;
use cairn_proto::security::{Credentials, Protection};
use cairn_proto::wire::{GetStatusResponse, InvitationBundle, StatusScope};
use cairn_report::Failure;
use futures_util::future::join_all;
use serde::Deserialize;
use tokio::net::lookup_host;
use tokio::time::{Instant, sleep};

use crate::config::ServerConfig;
use crate::disk::{Contents, Disk, NODE_DIR, read_identity};
use crate::disk_plan::label_in;
use crate::failure::ServerFailure;
use crate::host::{Host, Port, local_address};
use crate::host_list::{HostList, parse_host};
use crate::members::hosts_in;
use crate::state::cluster_id;
use crate::{greeting, own_address};

/// Maximum wait for a running server to learn the id of its new cluster.
const CLUSTER_ID_WAIT: Duration = Duration::from_secs(30);
/// Interval at which its greeting is fetched meanwhile.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The result of redeeming a host's token.
pub struct Admission {
    pub masters: Vec<String>,
    pub credentials: InvitationBundle,
}

#[derive(Deserialize)]
struct NodeIdentity {
    node: String,
    /// Absent until the node has registered.
    cluster: Option<String>,
}

/// Returns the first port of the cluster's servers, or `None` if it has only separate daemons.
pub fn base_port(status: &GetStatusResponse) -> Option<u16> {
    let disk = ServerDisk::all(status).into_iter().next()?;
    let port: u16 = disk.node.address.rsplit_once(':')?.1.parse().ok()?;
    port.checked_sub(Port::Node(disk.number).offset())
}

/// Returns addresses that lead to the present masters, and keep doing so if the servers move them.
pub fn lasting_addresses(status: &GetStatusResponse) -> Vec<String> {
    let (hosts, base) = (hosts_in(status), base_port(status));
    let lasting = status.masters.iter().map(|master| match (host_in(&master.address), base) {
        (host, Some(base)) if hosts.contains(host) => format!("{host}:{}", base + Port::Master(0).offset()),
        _ => master.address.clone(),
    });
    lasting.collect::<BTreeSet<_>>().into_iter().collect()
}

/// Requests the status of the cluster at `masters`.
pub(crate) async fn status(masters: &[String], credentials: &Credentials) -> Result<GetStatusResponse, Failure> {
    let protection = Some(Protection::new(credentials, false)?);
    let options = ClientOptions { protection, ..ClientOptions::new(masters.to_vec(), "join") };
    Ok(Client::open(options).await?.status_for(StatusScope::Health).await?)
}

impl Admission {
    /// Sets the hosts and the ports of `config`, and returns the cluster's status.
    pub(crate) async fn configure(&self, config: &mut ServerConfig) -> Result<GetStatusResponse, Failure> {
        let status =
            status(&self.masters, &Credentials::of_variable("the invitation", &self.credentials.master)?).await?;
        let no_servers = || ServerFailure::Hosts("the cluster has no host with cairn server; start one".to_owned());
        config.base_port = base_port(&status).ok_or_else(no_servers)?;
        let mut hosts = Vec::from_iter(hosts_in(&status));
        let own = match &config.host {
            Some(name) => parse_host(name).map_err(ServerFailure::Settings)?,
            None => own_entry(&hosts).await?,
        };
        // The first host of a list would create a cluster.
        hosts.retain(|host| *host != own);
        hosts.push(own);
        config.hosts = hosts.join(",").parse::<HostList>().map_err(ServerFailure::Hosts)?;
        (config.detect_address, config.layout) = (false, None);
        Ok(status)
    }
}

/// Returns the entry that this machine already has among `hosts`, or else its address on the route to them.
async fn own_entry(hosts: &[String]) -> Result<String, ServerFailure> {
    let local = join_all(hosts.iter().map(|name| local_address(name))).await;
    if let Some((name, _)) = hosts.iter().zip(local).find(|(_, local)| local.is_ok()) {
        return Ok(name.clone());
    }
    for name in hosts {
        let mut addresses = lookup_host(format!("{name}:0")).await.into_iter().flatten();
        if let Some(own) = addresses.find_map(|address| own_address::toward(address.ip()).ok()) {
            return Ok(own);
        }
    }
    let hosts = hosts.join(", ");
    Err(ServerFailure::Hosts(format!("this machine has no route to the hosts {hosts}; check its network and DNS")))
}

/// Fails unless the server of `host` would start in the cluster of `status`.
pub(crate) async fn check(
    host: &Host,
    disks: &[Disk],
    contents: &[Contents],
    status: &GetStatusResponse,
) -> Result<(), ServerFailure> {
    let cluster = &*cluster_id(status)?;
    let clusters = contents.iter().map(|contents| label_in(contents).and_then(|label| label.host.cluster.as_deref()));
    if let Some((disk, _)) = host.config.disks.iter().zip(clusters).find(|(_, it)| it.is_some_and(|it| it != cluster)) {
        return Err(ServerFailure::Settings(format!(
            "{} belongs to another cluster; give empty disks, or stop cairn-server and erase these, which destroys \
             that cluster's data; then repeat this command",
            disk.display()
        )));
    }
    for (disk, _) in disks.iter().zip(contents).filter(|(_, contents)| label_in(contents).is_some()) {
        // A node whose identity is unreadable does not start, and reports that itself.
        if let Ok(Some(NodeIdentity { node, cluster: Some(_) })) =
            disk.access("read", |path| read_identity(path, NODE_DIR)).await
            && !status.nodes.iter().any(|known| NodeId::from_wire(&known.id).is_ok_and(|id| id.to_string() == node))
        {
            return Err(ServerFailure::Settings(format!(
                "{disk} has a node that the cluster no longer knows; if the disk was retired, erase it and repeat this \
                 command"
            )));
        }
    }
    // A server that has just created the cluster learns its id a moment after the masters serve. Until then, this
    // host would take it for one that waits to create a cluster.
    let deadline = Instant::now() + CLUSTER_ID_WAIT;
    let errors = loop {
        let (peers, errors) = greeting::fetch_all(host).await;
        let is_starting = peers.iter().any(|peer| peer.cluster.is_none()) && Instant::now() < deadline;
        if peers.iter().any(|peer| peer.cluster.as_deref() == Some(cluster)) || (errors.is_empty() && !is_starting) {
            return Ok(());
        }
        if !is_starting {
            break errors;
        }
        sleep(POLL_INTERVAL).await;
    };
    Err(ServerFailure::Hosts(format!(
        "no server of the cluster responds ({}); open the ports between the hosts, and repeat this command",
        errors.join(", ")
    )))
}
