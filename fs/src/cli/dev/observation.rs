use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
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
use super::settings::DevSettings;
use crate::cli::mount::mount_point;
use crate::cli::output::console;
use crate::client::{Client, ClientError, ClientOptions};
use crate::fuse::mounted_at;

/// How long one look at the masters may take; then it is a cluster that does not answer.
const LOOK_DEADLINE: Duration = Duration::from_secs(1);

/// The state of a running daemon in the cluster, once it is settled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ServiceState {
    /// It does its work.
    Ready,
    /// A node that an administrator wants read, and not written to.
    ReadOnly,
    /// A node that may be away, because an administrator said so.
    Maintenance,
    /// A node that is to be emptied.
    Draining,
    /// Taken out of the cluster for ever.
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

    /// Of a node that answers; nothing while it does not, or not yet.
    fn of_node(state: NodeState) -> Option<Self> {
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

/// What the elected master says of the daemons.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Observation {
    /// Whether an elected master answered at all.
    pub(crate) elected: bool,
    masters: BTreeMap<String, MasterSeen>,
    nodes: BTreeMap<String, NodeSeen>,
    removed_nodes: BTreeSet<String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct MasterSeen {
    active: bool,
    elected: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct NodeSeen {
    service_state: Option<ServiceState>,
    boot: Bytes,
}

impl From<GetStatusResponse> for Observation {
    fn from(status: GetStatusResponse) -> Self {
        let masters = status.masters.into_iter().map(|master| {
            let active = master.state() == MasterState::Active;
            (master.name, MasterSeen { active, elected: master.elected })
        });
        let nodes = status.nodes.into_iter().map(|node| {
            let service_state = ServiceState::of_node(node.state());
            (node.name, NodeSeen { service_state, boot: node.boot })
        });
        Self { elected: true, masters: masters.collect(), nodes: nodes.collect(), removed_nodes: BTreeSet::new() }
    }
}

impl Observation {
    /// What the masters count this master or node as; `None` while they wait for it themselves.
    pub(crate) fn service_state(&self, daemon: &Daemon) -> Option<ServiceState> {
        match daemon.kind {
            DaemonKind::Master => match self.masters.get(&daemon.name) {
                Some(master) => master.active.then_some(ServiceState::Ready),
                // All of the group are listed, whether they answer or not.
                None => self.elected.then_some(ServiceState::Removed),
            },
            DaemonKind::Node => match self.nodes.get(&daemon.name) {
                Some(node) => node.service_state,
                None => self.removed_nodes.contains(&daemon.name).then_some(ServiceState::Removed),
            },
            DaemonKind::Mount => Some(ServiceState::Ready),
        }
    }

    /// Whether it is the elected master.
    pub(crate) fn is_elected(&self, daemon: &Daemon) -> bool {
        daemon.kind == DaemonKind::Master && self.masters.get(&daemon.name).is_some_and(|master| master.elected)
    }

    /// The process life of a node that the masters know, as text.
    pub(crate) fn boot(&self, daemon: &Daemon) -> Option<String> {
        let node = self.nodes.get(&daemon.name)?;
        BootId::from_wire(&node.boot).ok().map(|boot| boot.to_string())
    }
}

/// Polls the state of the cluster over one connection.
pub(crate) struct Observer {
    client: Option<Client>,
    masters: Vec<String>,
    protection: Option<Protection>,
    /// The nodes, each with its folder.
    nodes: Vec<(String, PathBuf)>,
}

impl Observer {
    pub(crate) fn of(directory: &ClusterDirectory, settings: &DevSettings) -> Self {
        let nodes = daemons(directory, settings).into_iter().filter(|daemon| daemon.kind == DaemonKind::Node);
        let nodes = nodes.map(|node| (node.name.clone(), directory.data(&node.name))).collect();
        // The administrator's credentials may be disabled.
        let credentials = || Credentials::read(&directory.credentials().master());
        let protection = settings.secure.then(|| Protection::new(&credentials()?, false)).transpose();
        let protection = protection.unwrap_or_else(|error: CredentialsError| {
            console::message(error);
            None
        });
        Self { client: None, masters: settings.master_addresses(), protection, nodes }
    }

    /// What the elected master says; nothing, where none answers.
    pub(crate) async fn look(&mut self) -> Observation {
        let Ok(status) = self.status().await else { return Observation::default() };
        let mut seen = Observation::from(status);
        for (name, folder) in self.nodes.iter().filter(|(name, _)| !seen.nodes.contains_key(name)) {
            if self.was_removed(name, folder).await {
                seen.removed_nodes.insert(name.clone());
            }
        }
        seen
    }

    /// Whether a master is no part of the group any more. One that hears so ends by itself, and then those that told it
    /// answer, whether any of them is elected or not.
    pub(crate) async fn misses_master(&self, name: &str) -> bool {
        let listed = async { Client::open(self.options()).await?.masters().await };
        listed.await.is_ok_and(|masters| masters.iter().all(|master| master.name != name))
    }

    /// Whether a node that is not listed was taken out of the cluster. One that never was in it has no cluster yet.
    async fn was_removed(&self, name: &str, folder: &Path) -> bool {
        let joined = Identity::read(folder, name).ok().filter(|identity| identity.cluster.is_some());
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
        options.deadline = LOOK_DEADLINE;
        options
    }
}

/// After its removal nothing happens to a node but that it is refused, unless the removal is taken back.
async fn is_removed(client: &Client, node: NodeId) -> bool {
    let events = client.node_events(node).await.unwrap_or_default();
    let last = events.iter().rev().map(NodeEvent::kind).find(|kind| *kind != NodeEventKind::Refused);
    last == Some(NodeEventKind::Removed)
}

/// Whether a daemon serves at its address, or is mounted there. A node listens once its data is open; a master listens
/// before that, so it is asked a question.
pub(crate) async fn answers(directory: &ClusterDirectory, daemon: &Daemon) -> bool {
    match daemon.kind {
        DaemonKind::Master => accepts(daemon).await && says_who_is_elected(directory, daemon).await,
        DaemonKind::Node => accepts(daemon).await,
        DaemonKind::Mount => is_mounted(Path::new(&daemon.address)),
    }
}

async fn accepts(daemon: &Daemon) -> bool {
    TcpStream::connect(&daemon.address).await.is_ok()
}

/// Any master can say who is elected, or that it knows of none; a client would wait until one is.
async fn says_who_is_elected(directory: &ClusterDirectory, master: &Daemon) -> bool {
    // A probe without credentials would be logged as a refusal. Those of the masters cannot be disabled.
    let file = Some(directory.credentials().master()).filter(|file| file.exists());
    let Ok(protection) = Protection::of_daemon(file.as_deref(), Peer::Master, true) else { return false };
    let connector = Protection::over(protection.as_ref(), Arc::new(TcpConnector), Peer::Master);
    let Ok(channel) = channel(&*connector, &master.address, Liveness::USUAL) else { return false };
    let mut metadata = MetadataClient::new(channel);
    timeout(LOOK_DEADLINE, metadata.get_leader(GetLeaderRequest {})).await.is_ok_and(|answer| answer.is_ok())
}

fn is_mounted(path: &Path) -> bool {
    let Ok(point) = mount_point(path) else { return false };
    mounted_at(&point).is_ok_and(|entry| entry.is_some_and(|entry| entry.is_cairn()))
}

#[cfg(test)]
mod tests {
    use super::{Observation, ServiceState};
    use crate::cli::dev::daemon::daemons;
    use crate::cli::dev::directory::ClusterDirectory;
    use crate::cli::dev::settings::RequestedSettings;
    use cairn_proto::wire::{GetStatusResponse, MasterState, MasterStatus, NodeInfo, NodeState};
    use std::path::Path;

    #[test]
    fn daemon_is_ready_once_the_elected_master_counts_it() {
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
        let seen = Observation::from(GetStatusResponse {
            masters: vec![
                master("master-1", MasterState::Active, true),
                master("master-2", MasterState::Unreachable, false),
                master("master-3", MasterState::Unknown, false),
            ],
            nodes: vec![node("node-1", NodeState::Active), node("node-2", NodeState::Suspect)],
            ..GetStatusResponse::default()
        });
        let ready = daemons.iter().filter(|daemon| seen.service_state(daemon) == Some(ServiceState::Ready));
        assert_eq!(ready.map(|daemon| daemon.name.as_str()).collect::<Vec<_>>(), ["master-1", "node-1"]);
        assert!(seen.is_elected(&daemons[0]) && !seen.is_elected(&daemons[1]));
        assert_eq!(seen.boot(&daemons[3]).as_deref(), Some("abababab-abab-abab-abab-abababababab"));
        assert_eq!(seen.boot(&daemons[8]), None);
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
        let mut seen = Observation::from(GetStatusResponse { nodes, ..GetStatusResponse::default() });
        seen.removed_nodes.insert("node-5".to_owned());
        let service_states: Vec<_> =
            daemons[2..].iter().map(|daemon| seen.service_state(daemon).map(ServiceState::name)).collect();
        let [removed, draining] = [Some("removed"), Some("draining")];
        assert_eq!(service_states, [removed, draining, Some("maintenance"), Some("read-only"), None, removed, None]);
        assert_eq!(Observation::default().service_state(&daemons[0]), None, "nobody is elected who could know");
    }
}
