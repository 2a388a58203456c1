use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_proto::ids::NodeId;
use cairn_proto::wire::NodeState;
use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use tonic::async_trait;

use super::peer_group::{PROBE_BYTES, PeerGroup, Probe};
use crate::cluster::nodes::{Member, NodeCommandError, Nodes};
use crate::cluster::scheduler::datacenter;
use crate::state::failure::Failure;
use crate::state::job::{Job, JobSpec};

/// Pause between two checks for a due round.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Timeout of a probe. It is longer than a node waits for its sync, so a timeout is attributed to the link.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of probes in flight to one datacenter. More would delay each other on the master's link.
const CONCURRENT_PROBES: usize = 2;

/// The labels that identify a datacenter; empty for nodes without such labels.
type Datacenter = Vec<(String, String)>;

/// The job that probes busy nodes, and marks the slow ones for placement and health.
pub(crate) struct SlownessMonitor {
    nodes: Arc<Nodes>,
    datacenter_labels: Vec<String>,
    groups: HashMap<Datacenter, PeerGroup>,
    payload: Bytes,
}

impl SlownessMonitor {
    /// Creates the job for one election.
    pub(crate) fn new(nodes: Arc<Nodes>, datacenter_labels: Vec<String>) -> Self {
        Self { nodes, datacenter_labels, groups: HashMap::new(), payload: vec![0; PROBE_BYTES].into() }
    }

    /// Groups the live nodes by datacenter. A node that dies loses its mark.
    fn update_groups(&mut self) {
        let live: Vec<_> = self.nodes.table().filter_map(|member| {
            if matches!(self.nodes.state_of(member), NodeState::Dead | NodeState::Removed) {
                return None;
            }
            let traffic = member.health.stats().map_or_default(|stats| stats.volatile.traffic);
            Some((member.locality(), member.node.id, traffic.read_bytes.saturating_add(traffic.written_bytes)))
        });
        let mut members: HashMap<Datacenter, Vec<(NodeId, u64)>> = HashMap::new();
        for (locality, node, traffic_bytes) in live {
            let labels = datacenter(&locality, &self.datacenter_labels).unwrap_or_default();
            members.entry(labels.to_vec()).or_default().push((node, traffic_bytes));
        }
        self.groups.retain(|labels, _| members.contains_key(labels));
        for (labels, members) in members {
            self.groups.entry(labels).or_default().update(&members, self.nodes.clock.now());
        }
    }

    fn publish(&self) {
        let change = |member: &Member| {
            let reason = self.groups.values().find_map(|group| group.reason(member.node.id));
            (reason != member.slow).then(|| (member.node.id, member.node.name.clone(), reason))
        };
        let changes: Vec<_> = self.nodes.table().filter_map(change);
        for (id, node, reason) in changes {
            if let Some(reason) = &reason {
                tracing::warn!(node, reason, "node is slow; placing new chunks on other nodes where possible");
            } else {
                tracing::info!(node, "node is no longer marked as slow");
            }
            self.nodes.set_slow(id, reason);
        }
    }
}

#[async_trait]
impl Job for SlownessMonitor {
    fn spec(&self) -> JobSpec {
        JobSpec::new("probes for slow nodes", CHECK_INTERVAL).delayed(CHECK_INTERVAL)
    }

    async fn work(&mut self) -> Result<Duration, Failure> {
        self.update_groups();
        let rounds = self.groups.values_mut().map(|group| run_round(&self.nodes, group, &self.payload));
        join_all(rounds.collect::<Vec<_>>()).await;
        self.publish();
        Ok(CHECK_INTERVAL)
    }
}

async fn run_round(nodes: &Nodes, group: &mut PeerGroup, payload: &Bytes) {
    let due = stream::iter(group.next_round(nodes.clock.now()));
    let probes = due.map(|node| async move { (node, probe(nodes, node, payload.clone()).await) });
    let round: Vec<_> = probes.buffer_unordered(CONCURRENT_PROBES).collect().await;
    group.record(&round, nodes.clock.now());
}

async fn probe(nodes: &Nodes, id: NodeId, payload: Bytes) -> Probe {
    let node = nodes.table().look(id, |member| member.node.clone());
    let Some(node) = node.filter(|_| nodes.is_responsive(id)) else { return Probe::default() };
    let start = nodes.clock.now();
    match nodes.commands().probe(&node, payload, PROBE_TIMEOUT).await {
        Ok(sync) => {
            let total = nodes.clock.now().saturating_duration_since(start);
            Probe { transfer: Some(total.saturating_sub(sync.unwrap_or_default())), sync }
        }
        Err(NodeCommandError::Timeout(limit)) => Probe { transfer: Some(limit), sync: None },
        Err(error) => {
            // Heartbeats report a node that fails.
            tracing::debug!(node = node.name, %error, "cannot probe a node");
            Probe::default()
        }
    }
}
