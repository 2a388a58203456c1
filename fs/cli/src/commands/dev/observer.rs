use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_client::{Client, ClientError, ClientOptions};
use cairn_node::Identity;
use cairn_proto::ids::{BootId, NodeId};
use cairn_proto::security::{Credentials, CredentialsError, Peer, Protection};
use cairn_proto::transport::{Liveness, TcpConnector, channel};
use cairn_proto::wire::metadata_client::MetadataClient;
use cairn_proto::wire::{GetLeaderRequest, GetStatusResponse, MasterState, NodeEvent, NodeEventKind, NodeState};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::daemon::{Daemon, DaemonKind, daemons};
use super::directory::ClusterDirectory;
use crate::commands::mount::{is_mounted, mount_point};
use crate::connection::dev_section::DevSettings;
use crate::output::console;

/// Timeout for one status request to the masters.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);

/// The cluster's view of a daemon that has finished starting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ServiceState {
    /// The daemon is serving requests.
    Ready,
    /// The node serves reads but accepts no writes.
    ReadOnly,
    /// The node is in maintenance mode and may be offline.
    Maintenance,
    /// The node's chunks are being moved to other nodes.
    Draining,
    /// The daemon was permanently removed from the cluster.
    Removed,
}

impl ServiceState {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Ready => "ready",
            Self::ReadOnly => "read-only",
            Self::Maintenance => "maintenance",
            Self::Draining => "draining",
            Self::Removed => "removed",
        }
    }

    /// Converts a node's state. Returns `None` if the node is suspect, dead or in an unknown state.
    fn from_node_state(state: NodeState) -> Option<Self> {
        match state {
            NodeState::Active => Some(Self::Ready),
            NodeState::ReadOnly => Some(Self::ReadOnly),
            NodeState::Maintenance => Some(Self::Maintenance),
            NodeState::Draining => Some(Self::Draining),
            NodeState::Removed => Some(Self::Removed),
            NodeState::Unspecified | NodeState::Suspect | NodeState::Dead => None,
        }
    }
}

/// The state of all daemons, as reported by the elected master.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ClusterSnapshot {
    /// Whether an elected master responded.
    pub(crate) elected: bool,
    masters: BTreeMap<String, MasterSnapshot>,
    nodes: BTreeMap<String, NodeSnapshot>,
    removed_nodes: BTreeSet<String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct MasterSnapshot {
    active: bool,
    elected: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct NodeSnapshot {
    service_state: Option<ServiceState>,
    boot: Bytes,
}

impl From<GetStatusResponse> for ClusterSnapshot {
    fn from(status: GetStatusResponse) -> Self {
        let masters = status.masters.into_iter().map(|master| {
            let active = master.state() == MasterState::Active;
            (master.name, MasterSnapshot { active, elected: master.elected })
        });
        let nodes = status.nodes.into_iter().map(|node| {
            let service_state = ServiceState::from_node_state(node.state());
            (node.name, NodeSnapshot { service_state, boot: node.boot })
        });
        Self { elected: true, masters: masters.collect(), nodes: nodes.collect(), removed_nodes: BTreeSet::new() }
    }
}

impl ClusterSnapshot {
    /// Returns the daemon's state according to the masters, or `None` if they do not see it as running.
    pub(crate) fn service_state(&self, daemon: &Daemon) -> Option<ServiceState> {
        match daemon.kind {
            DaemonKind::Master => match self.masters.get(&daemon.name) {
                Some(master) => master.active.then_some(ServiceState::Ready),
                // The status lists every member, even an unreachable one, so an unlisted master was removed.
                None => self.elected.then_some(ServiceState::Removed),
            },
            DaemonKind::Node => match self.nodes.get(&daemon.name) {
                Some(node) => node.service_state,
                None => self.removed_nodes.contains(&daemon.name).then_some(ServiceState::Removed),
            },
            DaemonKind::Mount | DaemonKind::Gateway => Some(ServiceState::Ready),
        }
    }

    /// Returns true if the daemon is the elected master.
    pub(crate) fn is_elected(&self, daemon: &Daemon) -> bool {
        daemon.kind == DaemonKind::Master && self.masters.get(&daemon.name).is_some_and(|master| master.elected)
    }

    /// Returns the node's boot id as known to the masters, as text.
    pub(crate) fn boot(&self, daemon: &Daemon) -> Option<String> {
        let node = self.nodes.get(&daemon.name)?;
        BootId::from_wire(&node.boot).ok().map(|boot| boot.to_string())
    }
}

/// A poller that fetches the cluster's status over one connection.
pub(crate) struct Observer {
    client: Option<Client>,
    masters: Vec<String>,
    protection: Option<Protection>,
    /// The name and data directory of each node.
    nodes: Vec<(String, PathBuf)>,
}

impl Observer {
    pub(crate) fn of(directory: &ClusterDirectory, settings: &DevSettings) -> Self {
        let nodes = daemons(directory, settings).into_iter().filter(|daemon| daemon.kind == DaemonKind::Node);
        let nodes = nodes.map(|node| (node.name.clone(), directory.data(&node.name))).collect();
        // Use the masters' credentials, because the administrator's access key may be disabled.
        let credentials = || Credentials::read(&directory.credentials().master());
        let protection = settings.secure.then(|| Protection::new(&credentials()?, false)).transpose();
        let protection = protection.unwrap_or_else(|error: CredentialsError| {
            console::message(error);
            None
        });
        Self { client: None, masters: settings.master_addresses(), protection, nodes }
    }

    /// Fetches the cluster's status. Returns an empty status if no elected master responds.
    pub(crate) async fn poll(&mut self) -> ClusterSnapshot {
        let Ok(status) = self.status().await else { return ClusterSnapshot::default() };
        let mut snapshot = ClusterSnapshot::from(status);
        for (name, data_dir) in self.nodes.iter().filter(|(name, _)| !snapshot.nodes.contains_key(name)) {
            if self.was_removed(name, data_dir).await {
                snapshot.removed_nodes.insert(name.clone());
            }
        }
        snapshot
    }

    /// Returns true if the named master is no longer a member. This needs no elected master, but returns false if no
    /// master responds.
    pub(crate) async fn is_master_removed(&self, name: &str) -> bool {
        let listed = async { Client::open(self.options()).await?.masters().await };
        listed.await.is_ok_and(|masters| masters.iter().all(|master| master.name != name))
    }

    /// Returns true if an unlisted node was removed from the cluster. A node that never joined has no cluster id on
    /// disk.
    async fn was_removed(&self, name: &str, data_dir: &Path) -> bool {
        let joined = Identity::read(data_dir, name).ok().filter(|identity| identity.cluster.is_some());
        let (Some(client), Some(identity)) = (&self.client, joined) else { return false };
        is_removed(client, identity.node).await
    }

    async fn status(&mut self) -> Result<GetStatusResponse, ClientError> {
        let options = self.options();
        let client = match &self.client {
            Some(client) => client,
            None => self.client.insert(Client::connect(options).await?),
        };
        client.status().await
    }

    fn options(&self) -> ClientOptions {
        let mut options = ClientOptions::new(self.masters.clone(), "dev");
        options.protection.clone_from(&self.protection);
        options.deadline = STATUS_TIMEOUT;
        options
    }
}

/// Returns true if the node's latest event is its removal. Ignores refusals, which are recorded when a removed node
/// tries to reconnect.
async fn is_removed(client: &Client, node: NodeId) -> bool {
    let events = client.node_events(node).await.unwrap_or_default();
    let last = events.iter().rev().map(NodeEvent::kind).find(|kind| *kind != NodeEventKind::Refused);
    last == Some(NodeEventKind::Removed)
}

/// Returns true if the daemon serves at its address or is mounted. A node listens only after opening its data. A master
/// listens earlier, so it is probed with a request.
pub(crate) async fn is_serving(directory: &ClusterDirectory, daemon: &Daemon) -> bool {
    match daemon.kind {
        DaemonKind::Master => accepts_connections(daemon).await && responds_to_get_leader(directory, daemon).await,
        DaemonKind::Node | DaemonKind::Gateway => accepts_connections(daemon).await,
        DaemonKind::Mount => mount_point(daemon.address.as_ref()).and_then(|path| is_mounted(&path)).unwrap_or(false),
    }
}

async fn accepts_connections(daemon: &Daemon) -> bool {
    TcpStream::connect(&daemon.address).await.is_ok()
}

/// Returns true if the master responds to `GetLeader`. Uses a raw RPC, because `Client` would wait for an election.
async fn responds_to_get_leader(directory: &ClusterDirectory, master: &Daemon) -> bool {
    // A probe without credentials would be logged as a refusal. The masters' credentials cannot be disabled.
    let file = Some(directory.credentials().master()).filter(|file| file.exists());
    let Ok(protection) = Protection::of_daemon(file.as_deref(), Peer::Master, true) else { return false };
    let connector = Protection::over(protection.as_ref(), Arc::new(TcpConnector), Peer::Master);
    let Ok(channel) = channel(&*connector, &master.address, Liveness::STANDARD) else { return false };
    let mut metadata = MetadataClient::new(channel);
    timeout(STATUS_TIMEOUT, metadata.get_leader(GetLeaderRequest {})).await.is_ok_and(|response| response.is_ok())
}

#[cfg(test)]
mod tests {
    use super::{ClusterSnapshot, ServiceState};
    use crate::commands::dev::daemon::daemons;
    use crate::commands::dev::directory::ClusterDirectory;
    use crate::commands::dev::settings::RequestedSettings;
    use cairn_proto::wire::{GetStatusResponse, MasterState, MasterStatus, NodeInfo, NodeState};
    use std::path::Path;

    #[test]
    fn daemon_is_ready_when_reported_active() {
        let settings = RequestedSettings::default().create(7000).unwrap();
        let daemons = daemons(&ClusterDirectory::at(Path::new("/d")).unwrap(), &settings);
        let master = |name: &str, state: MasterState, elected| MasterStatus {
            name: name.to_owned(),
            state: state.into(),
            elected,
            ..MasterStatus::default()
        };
        let node = |name: &str, state: NodeState| NodeInfo {
            name: name.to_owned(),
            boot: vec![0xab; 16].into(),
            state: state.into(),
            ..NodeInfo::default()
        };
        let snapshot = ClusterSnapshot::from(GetStatusResponse {
            masters: vec![
                master("master-1", MasterState::Active, true),
                master("master-2", MasterState::Unreachable, false),
                master("master-3", MasterState::Unknown, false),
            ],
            nodes: vec![node("node-1", NodeState::Active), node("node-2", NodeState::Suspect)],
            ..GetStatusResponse::default()
        });
        let ready = daemons.iter().filter(|daemon| snapshot.service_state(daemon) == Some(ServiceState::Ready));
        assert_eq!(ready.map(|daemon| daemon.name.as_str()).collect::<Vec<_>>(), ["master-1", "node-1"]);
        assert!(snapshot.is_elected(&daemons[0]) && !snapshot.is_elected(&daemons[1]));
        assert_eq!(snapshot.boot(&daemons[3]).as_deref(), Some("abababab-abab-abab-abab-abababababab"));
        assert_eq!(snapshot.boot(&daemons[8]), None);
    }

    #[test]
    fn drained_and_removed_daemons_are_not_waited_for() {
        let settings = RequestedSettings::default().create(7000).unwrap();
        let daemons = daemons(&ClusterDirectory::at(Path::new("/d")).unwrap(), &settings);
        let states = [NodeState::Draining, NodeState::Maintenance, NodeState::ReadOnly, NodeState::Dead];
        let node = |(number, state): (usize, NodeState)| NodeInfo {
            name: format!("node-{}", number + 1),
            state: state.into(),
            ..NodeInfo::default()
        };
        let nodes = states.into_iter().enumerate().map(node).collect();
        let mut snapshot = ClusterSnapshot::from(GetStatusResponse { nodes, ..GetStatusResponse::default() });
        snapshot.removed_nodes.insert("node-5".to_owned());
        let service_states: Vec<_> =
            daemons[2..].iter().map(|daemon| snapshot.service_state(daemon).map(ServiceState::name)).collect();
        let [removed, draining] = [Some("removed"), Some("draining")];
        assert_eq!(service_states, [removed, draining, Some("maintenance"), Some("read-only"), None, removed, None]);
        assert_eq!(
            ClusterSnapshot::default().service_state(&daemons[0]),
            None,
            "the state is unknown without an elected master"
        );
    }
}
