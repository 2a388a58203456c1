//! Detection of open segments that lack a chunk. Only the client can restore the chunk, because only the client has the
//! unsealed rows.

use std::cell::OnceCell;

use cairn_proto::ids::{BootId, NodeId, SessionId};
use cairn_proto::wire::{NodeRole, NodeState};
use cairn_proto::{Refusal, wire};

use super::TransactionTable;
use crate::nodes::{Member, Nodes};
use crate::scheduler::Candidate;

/// The nodes of an open segment, from its placement or from the client's latest report.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SegmentNodes {
    chunks: usize,
    used: Vec<UsedNode>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct UsedNode {
    node: NodeId,
    boot: BootId,
    role: NodeRole,
}

/// The current state of a node. `boot` is `None` until the node has responded to this master.
#[derive(Debug, Clone, Copy)]
struct NodeStatus {
    boot: Option<BootId>,
    state: NodeState,
}

/// The failures that affect an open segment.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Deficit {
    ended_boots: Vec<BootId>,
    dead_boots: Vec<BootId>,
    has_free_node: bool,
    is_filling: bool,
    /// Whether one of the segment's nodes is suspect. Within seconds, that node will be either active or dead.
    has_late_node: bool,
}

/// Counts of open writes that lack a chunk.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DegradedWrites {
    /// Writes whose client is expected to restore the chunk soon.
    pub restoring: u64,
    /// Writes for which no node is free, or whose client is unresponsive.
    pub stuck: u64,
}

impl SegmentNodes {
    /// Parses a client's report. Returns `None` if the client does not restore the segment.
    pub(super) fn from_report(state: &wire::OpenTransactionState) -> Result<Option<Self>, Refusal> {
        if state.chunks == 0 {
            return Ok(None);
        }
        if state.boots.len() != state.nodes.len() || state.roles.len() != state.nodes.len() {
            let why = "cannot accept the transaction: each node needs one boot and one role".to_owned();
            return Err(Refusal::InvalidRequest { why });
        }
        let used = state.nodes.iter().zip(&state.boots).zip(&state.roles).map(|((node, boot), role)| {
            let role = NodeRole::try_from(*role).unwrap_or(NodeRole::Lost);
            Ok(UsedNode { node: NodeId::from_wire(node)?, boot: BootId::from_wire(boot)?, role })
        });
        Ok(Some(Self { chunks: state.chunks as usize, used: used.collect::<Result<_, Refusal>>()? }))
    }

    /// Builds the node list of a newly placed segment. A target without an id is a hole.
    pub(super) fn placed(targets: &[wire::NodeInfo]) -> Result<Self, Refusal> {
        let used = targets.iter().filter(|target| !target.id.is_empty()).map(|target| {
            let (node, boot) = (NodeId::from_wire(&target.id)?, BootId::from_wire(&target.boot)?);
            Ok(UsedNode { node, boot, role: NodeRole::Holds })
        });
        Ok(Self { chunks: targets.len(), used: used.collect::<Result<_, Refusal>>()? })
    }

    /// Returns whether the client can send a lost chunk to this node again.
    pub(super) fn is_reusable(&self, node: NodeId) -> bool {
        self.used.iter().any(|used| used.node == node && used.role == NodeRole::Reusable)
    }

    /// Returns `None` if every chunk is on an available node. `writable` lists the nodes with enough free space.
    fn deficit(
        &self,
        status: impl Fn(NodeId) -> NodeStatus,
        writable: impl FnOnce() -> Vec<NodeId>,
    ) -> Option<Deficit> {
        let (mut deficit, mut intact, mut occupied) = (Deficit::default(), 0, Vec::new());
        for used in &self.used {
            let NodeStatus { boot, state } = status(used.node);
            let has_restarted = boot.is_some_and(|boot| boot != used.boot);
            let is_dead = matches!(state, NodeState::Dead | NodeState::Removed);
            match used.role {
                NodeRole::Holds | NodeRole::Filling if has_restarted => deficit.ended_boots.push(used.boot),
                NodeRole::Holds if is_dead => deficit.dead_boots.push(used.boot),
                NodeRole::Holds => intact += usize::from(state != NodeState::Suspect),
                NodeRole::Filling => deficit.is_filling = true,
                NodeRole::Lost | NodeRole::Reusable => {}
            }
            deficit.has_late_node |= state == NodeState::Suspect;
            if !has_restarted && used.role != NodeRole::Reusable {
                occupied.push(used.node);
            }
        }
        (intact < self.chunks)
            .then(|| Deficit { has_free_node: writable().iter().any(|node| !occupied.contains(node)), ..deficit })
    }
}

/// Compares open segments with the current state of the nodes.
pub struct RedundancyCheck<'a> {
    nodes: &'a Nodes,
    table: &'a TransactionTable,
    /// Computed only if a segment is degraded, because it visits every node.
    candidates: OnceCell<Vec<Candidate>>,
}

impl<'a> RedundancyCheck<'a> {
    /// Starts a check for one request.
    pub fn new(nodes: &'a Nodes, table: &'a TransactionTable) -> Self {
        Self { nodes, table, candidates: OnceCell::new() }
    }

    /// Lists the degraded segments of a session, for the response to its heartbeat.
    pub fn of_session(&self, session: SessionId) -> Vec<wire::DegradedSegment> {
        let to_wire = |boots: Vec<BootId>| boots.into_iter().map(BootId::to_wire).collect();
        let segments = self.table.segment_nodes(Some(session)).into_iter();
        let degraded = segments.filter_map(|(id, nodes, room_bytes)| {
            let deficit = self.deficit(&nodes, room_bytes)?;
            Some(wire::DegradedSegment {
                sequence: id.sequence,
                ended_boots: to_wire(deficit.ended_boots),
                dead_boots: to_wire(deficit.dead_boots),
                has_free_node: deficit.has_free_node,
            })
        });
        degraded.collect()
    }

    /// Counts the degraded segments of all sessions.
    pub fn count(&self, is_silent: impl Fn(SessionId) -> bool) -> DegradedWrites {
        let mut count = DegradedWrites::default();
        for (id, nodes, room_bytes) in self.table.segment_nodes(None) {
            let Some(deficit) = self.deficit(&nodes, room_bytes) else { continue };
            if (deficit.has_free_node || deficit.is_filling || deficit.has_late_node) && !is_silent(id.session) {
                count.restoring += 1;
            } else {
                count.stuck += 1;
            }
        }
        count
    }

    fn deficit(&self, segment: &SegmentNodes, room_bytes: u64) -> Option<Deficit> {
        let of_member = |member: &Member| NodeStatus {
            boot: member.health.stats().map(|_| member.boot()),
            state: self.nodes.state_of(member),
        };
        let unknown = NodeStatus { boot: None, state: NodeState::Removed };
        let writable = || {
            let candidates = self.candidates.get_or_init(|| self.nodes.candidates().0);
            candidates.iter().filter(|found| found.has_room(room_bytes)).map(|found| found.node).collect()
        };
        segment.deficit(|node| self.nodes.table().look(node, of_member).unwrap_or(unknown), writable)
    }
}
