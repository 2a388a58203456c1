use std::fmt;
use std::path::Path;

use cairn_proto::transport::{Liveness, TcpConnector, channel};
use cairn_proto::wire;
use cairn_proto::wire::metadata_client::MetadataClient;
use cairn_tests::process::Process;
use cairn_tests::{ClusterOptions, DevCluster};
use serde::Serialize;

use super::cairn_client::CairnClient;
use super::error::KvError;
use super::etcd_client::EtcdClient;
use super::etcd_members::EtcdMembers;
use super::service_client::ServiceClient;

/// A key-value service that the benchmark measures.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum System {
    /// The masters of a Cairn dev cluster.
    Cairn,
    /// The etcd package of the Linux distribution.
    Etcd,
}

impl fmt::Display for System {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(match self {
            Self::Cairn => "cairn",
            Self::Etcd => "etcd",
        })
    }
}

/// A running Cairn or etcd cluster.
#[derive(Debug)]
pub(super) enum Cluster {
    Cairn(Box<DevCluster>),
    Etcd(EtcdMembers),
}

impl Cluster {
    /// Starts a cluster with `members` masters or etcd members. A Cairn cluster also has one idle storage node.
    pub(super) fn start(system: System, members: usize, directory: &Path) -> Result<Self, KvError> {
        Ok(match system {
            System::Cairn => {
                let options = ClusterOptions::default().masters(members).nodes(1).layout("1+0");
                Self::Cairn(Box::new(DevCluster::start(options)))
            }
            System::Etcd => Self::Etcd(EtcdMembers::start(directory, members)?),
        })
    }

    /// Connects `clients` clients to the elected master or the etcd leader.
    pub(super) async fn connect(&self, clients: usize) -> Result<Vec<ServiceClient>, KvError> {
        let leader = match self {
            Self::Cairn(cluster) => elected(cluster).await?,
            Self::Etcd(members) => members.leader().await?,
        };
        let mut connected = Vec::with_capacity(clients);
        for _ in 0..clients {
            connected.push(match self {
                Self::Cairn(_) => ServiceClient::Cairn(CairnClient::connect(&leader).await?),
                Self::Etcd(_) => ServiceClient::Etcd(EtcdClient::connect(&leader)?),
            });
        }
        Ok(connected)
    }

    /// Returns the server processes whose CPU time is measured.
    pub(super) fn processes(&self) -> Vec<Process> {
        match self {
            Self::Cairn(cluster) => cluster.master_names().iter().map(|name| cluster.process(name)).collect(),
            Self::Etcd(members) => members.processes(),
        }
    }
}

async fn elected(cluster: &DevCluster) -> Result<String, KvError> {
    const WHAT: &str = "elected master lookup";
    let cluster_error = |message: String| KvError::Cluster { operation: WHAT, message };
    let first = cluster.masters().split(',').next().unwrap_or_default();
    let connection =
        channel(&TcpConnector, first, Liveness::STANDARD).map_err(|error| cluster_error(error.to_string()))?;
    let response = MetadataClient::new(connection).get_leader(wire::GetLeaderRequest {}).await;
    let address = response.map_err(KvError::request_failed(WHAT))?.into_inner().address;
    if address.is_empty() { Err(cluster_error("no master is elected".to_owned())) } else { Ok(address) }
}
