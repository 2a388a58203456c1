//! Transfers leadership to a master that reaches more nodes, or has the free space or right clock that this one lacks.

mod decision;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use cairn_proto::ids::NodeId;
use cairn_proto::wire::connectivity_client::ConnectivityClient;
use cairn_proto::wire::{self, NodeState};
use futures_util::future::join_all;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::cluster::nodes::Nodes;
use crate::server::leader_state::LeaderState;
use crate::server::leadership::Leadership;
use crate::server::node_probe::{NodeProbe, PROBE_TIMEOUT, PROBED_NODES_LIMIT};
use crate::store::{MemberRole, MemberState, MemberStatus, ReplicatedStore};
use decision::{Candidate, Reason, Successor, decide_successor};

/// Interval between checks of the node heartbeats and the masters' free space. A check sends no request.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Pause after probes that found no successor. It limits the probes while nodes are down.
const PROBE_PAUSE: Duration = Duration::from_secs(3);
/// Time for which the elected master continues its own probe after the other masters have finished theirs.
const OWN_PROBE_MARGIN: Duration = Duration::from_millis(750);
/// Pause after a failed transfer, which interrupts service until the next election.
const FAILED_TRANSFER_PAUSE: Duration = Duration::from_secs(10);

/// The task that hands leadership over to a better master.
pub(super) struct Handover {
    pub(super) store: Arc<ReplicatedStore>,
    pub(super) leadership: Arc<Leadership>,
    pub(super) probe: NodeProbe,
}

/// The facts that the elected master knows without sending a request.
struct Situation {
    leader: Arc<LeaderState>,
    own: MemberStatus,
    /// The other voters that respond.
    others: Vec<MemberStatus>,
    voters: usize,
    /// The registered nodes or, in a large cluster, a sample that is the same on every master.
    nodes: Vec<NodeId>,
    /// Number of `nodes` that respond to heartbeats.
    responding: usize,
    /// All nodes that miss heartbeats, including those outside the sample, and the start of their silence.
    failing: HashMap<NodeId, Instant>,
}

impl Handover {
    /// Runs until the future is dropped.
    pub(super) async fn run(self) {
        loop {
            sleep(CHECK_INTERVAL).await;
            let Some(situation) = self.situation() else { continue };
            if !situation.may_have_successor() {
                situation.confirm_failures(situation.others.len());
                continue;
            }
            match self.confirmed_successor().await {
                Some(successor) => self.transfer(successor).await,
                None => sleep(PROBE_PAUSE).await,
            }
        }
    }

    /// Returns `None` unless this master is elected and has polled every node.
    fn situation(&self) -> Option<Situation> {
        let leader = self.leadership.leader().ok().filter(|leader| leader.nodes.is_first_round_done())?;
        let mut others = self.store.members_status();
        others.retain(|status| status.role == MemberRole::Voter);
        let voters = others.len();
        let own = others.remove(others.iter().position(|status| status.disk == self.store.master_id())?);
        others.retain(|status| status.state == MemberState::Active);
        let nodes = sample(&leader.nodes);
        let failing = leader.nodes.failing_nodes();
        let responding = nodes.iter().filter(|id| !failing.contains_key(*id)).count();
        Some(Situation { leader, own, others, voters, nodes, responding, failing })
    }

    /// Probes twice, because nodes that start or stop during a probe respond to only some masters.
    async fn confirmed_successor(&self) -> Option<Successor> {
        let first = self.find_successor().await?;
        self.find_successor().await.filter(|second| second.reason == first.reason)
    }

    /// Has every voter probe the nodes. If no master is better, the failures of the nodes are confirmed.
    async fn find_successor(&self) -> Option<Successor> {
        let situation = self.situation()?;
        let Situation { own, others, voters, nodes, responding, .. } = &situation;
        let stop = CancellationToken::new();
        let own_probe = async {
            let reached = self.probe.count_reachable_until(nodes, &stop).await;
            stop.cancel();
            reached
        };
        let other_probes = async {
            let probed = join_all(others.iter().map(|other| self.probe_from(other, &situation))).await;
            stop.run_until_cancelled(sleep(self.store.extend_timeout(OWN_PROBE_MARGIN))).await;
            stop.cancel();
            probed
        };
        let (reached, others) = tokio::join!(own_probe, other_probes);
        let reached = reached.inspect_err(|error| tracing::warn!(%error, "cannot probe the nodes")).ok()?;
        let others: Vec<Candidate> = others.into_iter().flatten().collect();
        let successor = decide_successor(&situation.candidate(own, reached.max(*responding)), &others, *voters);
        if successor.is_none() {
            situation.confirm_failures(others.len());
        }
        successor
    }

    /// Has another master probe the nodes. Returns `None` if that master does not respond.
    async fn probe_from(&self, other: &MemberStatus, situation: &Situation) -> Option<Candidate> {
        let mut client = ConnectivityClient::new(self.store.channel_to(&other.member).ok()?);
        let nodes = situation.nodes.iter().copied().map(NodeId::to_wire).collect();
        let request = wire::ProbeNodesRequest { target_disk: other.disk.to_wire(), nodes };
        match timeout(2 * self.store.extend_timeout(PROBE_TIMEOUT), client.probe_nodes(request)).await {
            Ok(Ok(response)) => Some(situation.candidate(other, response.into_inner().reached as usize)),
            failure => {
                tracing::debug!(master = other.member.id, ?failure, "another master did not probe the nodes");
                None
            }
        }
    }

    async fn transfer(&self, Successor { id, reason }: Successor) {
        match (self.store.transfer_to(id).await, reason) {
            (Ok(()), Reason::UnreachableNodes) => tracing::warn!(
                successor = id,
                "transferred leadership to a master that reaches more nodes; check this master's network and firewall"
            ),
            (Ok(()), Reason::LowSpace) => {
                tracing::info!(successor = id, "transferred leadership because this master's disk is nearly full");
            }
            (Ok(()), Reason::WrongClock) => {
                tracing::warn!(successor = id, "transferred leadership because this master's clock is wrong; set it");
            }
            (Err(error), _) => {
                tracing::info!(%error, successor = id, ?reason, "cannot transfer leadership");
                sleep(FAILED_TRANSFER_PAUSE).await;
            }
        }
    }
}

impl Situation {
    /// Ends the writers' wait for the failing nodes, if this master and the `compared` others are a majority.
    fn confirm_failures(&self, compared: usize) {
        if (compared + 1) * 2 > self.voters {
            self.leader.nodes.confirm_failures(self.failing.clone());
        }
    }

    /// Returns true if this master would hand over, provided that the others reach every node.
    fn may_have_successor(&self) -> bool {
        let others: Vec<_> = self.others.iter().map(|other| self.candidate(other, self.nodes.len())).collect();
        decide_successor(&self.candidate(&self.own, self.responding), &others, self.voters).is_some()
    }

    fn candidate(&self, status: &MemberStatus, reached: usize) -> Candidate {
        let id = status.member.id;
        let has_wrong_clock =
            self.leader.context.clock.error_ms((id != self.own.member.id).then_some(id)).map(|error| error != 0);
        Candidate { id, reached, room: status.room.clone().unwrap_or_default(), has_wrong_clock }
    }
}

fn sample(nodes: &Nodes) -> Vec<NodeId> {
    let all: Vec<NodeId> =
        nodes.table().filter_map(|member| (member.node.intended_state != NodeState::Removed).then_some(member.node.id));
    let step = all.len().div_ceil(PROBED_NODES_LIMIT).max(1);
    all.into_iter().step_by(step).collect()
}
