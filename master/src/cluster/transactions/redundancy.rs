//! Detection of open segments that lack a chunk. Only the client can restore the chunk, because only the client has the
//! unsealed rows.

use std::cell::OnceCell;

use cairn_proto::ids::{BootId, SessionId};
use cairn_proto::wire;
use cairn_proto::wire::NodeState;

use super::TransactionTable;
use super::segment_nodes::{Deficit, NodeStatus, SegmentNodes};
use crate::cluster::nodes::{Member, Nodes};
use crate::cluster::scheduler::Candidate;

/// Counts of open writes that lack a chunk.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct DegradedWrites {
    /// Writes whose client is expected to restore the chunk soon.
    pub restoring: u64,
    /// Writes for which no node is free, or whose client is unresponsive.
    pub stuck: u64,
}

/// Compares open segments with the current state of the nodes.
pub(crate) struct RedundancyCheck<'a> {
    nodes: &'a Nodes,
    table: &'a TransactionTable,
    /// Computed only if a segment is degraded, because it visits every node.
    candidates: OnceCell<Vec<Candidate>>,
}

impl<'a> RedundancyCheck<'a> {
    /// Starts a check for one request.
    pub(crate) fn new(nodes: &'a Nodes, table: &'a TransactionTable) -> Self {
        Self { nodes, table, candidates: OnceCell::new() }
    }

    /// Lists the degraded segments of a session, for the response to its heartbeat.
    pub(crate) fn of_session(&self, session: SessionId) -> Vec<wire::DegradedSegment> {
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
    pub(crate) fn count(&self, is_silent: impl Fn(SessionId) -> bool) -> DegradedWrites {
        let mut count = DegradedWrites::default();
        for (id, nodes, room_bytes) in self.table.segment_nodes(None) {
            let Some(deficit) = self.deficit(&nodes, room_bytes) else { continue };
            if (deficit.has_free_node || deficit.is_filling || deficit.has_suspect_node) && !is_silent(id.session) {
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
            candidates.iter().filter(|found| found.fits_chunk(room_bytes)).map(|found| found.node).collect()
        };
        segment.deficit(|node| self.nodes.table().look(node, of_member).unwrap_or(unknown), writable)
    }
}
