//! Detection of open segments that lack a chunk or are poorly spread. Only the client can restore or move a chunk,
//! because only the client has the unsealed rows.

use std::cell::OnceCell;
use std::collections::HashMap;

use cairn_proto::ids::{BootId, NodeId, SessionId};
use cairn_proto::wire;
use cairn_proto::wire::NodeState;

use super::TransactionTable;
use super::chunk_move::move_targets;
use super::segment_nodes::{Deficit, NodeStatus};
use super::transaction::OpenSegment;
use crate::cluster::nodes::{Member, Nodes};
use crate::cluster::scheduler::{Candidate, Topology, better_spread};

/// Counts of open writes that lack redundancy.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct DegradedWrites {
    /// Writes whose client is expected to restore it soon.
    pub restoring: u64,
    /// Writes for which no node is free, whose client is unresponsive, or whose layout is exposed.
    pub stuck: u64,
}

/// Compares open segments with the current state of the nodes.
pub(crate) struct RedundancyCheck<'a> {
    nodes: &'a Nodes,
    table: &'a TransactionTable,
    /// Computed only if a segment is open, because it visits every node.
    candidates: OnceCell<Vec<Candidate>>,
    topology: OnceCell<Topology>,
}

impl<'a> RedundancyCheck<'a> {
    /// Starts a check for one request.
    pub(crate) fn new(nodes: &'a Nodes, table: &'a TransactionTable) -> Self {
        Self { nodes, table, candidates: OnceCell::new(), topology: OnceCell::new() }
    }

    /// Lists the degraded segments of a session, for the response to its heartbeat.
    pub(crate) fn of_session(&self, session: SessionId) -> Vec<wire::DegradedSegment> {
        let to_wire = |boots: Vec<BootId>| boots.into_iter().map(BootId::to_wire).collect();
        let segments = self.table.open_segments(Some(session)).into_iter();
        let degraded = segments.filter_map(|segment| {
            let deficit = self.deficit(&segment)?;
            Some(wire::DegradedSegment {
                sequence: segment.id.sequence,
                ended_boots: to_wire(deficit.ended_boots),
                dead_boots: to_wire(deficit.dead_boots),
                has_free_node: deficit.has_free_node,
                crowded_node: deficit.crowded_node.map_or_default(NodeId::to_wire),
            })
        });
        degraded.collect()
    }

    /// Counts the degraded segments of all sessions. `is_exposed` judges a layout by all its chunks and its code chunks.
    pub(crate) fn count(
        &self,
        is_silent: impl Fn(SessionId) -> bool,
        is_exposed: impl Fn(usize, usize) -> bool,
    ) -> DegradedWrites {
        let (mut count, mut layouts) = (DegradedWrites::default(), HashMap::new());
        for segment in self.table.open_segments(None) {
            let Some(deficit) = self.deficit(&segment) else {
                let (chunks, code) = (segment.nodes.chunks(), segment.code_chunks);
                count.stuck += u64::from(*layouts.entry((chunks, code)).or_insert_with(|| is_exposed(chunks, code)));
                continue;
            };
            let has_target = deficit.has_free_node || deficit.crowded_node.is_some() || segment.nodes.is_filling();
            if (has_target || deficit.has_suspect_node) && !is_silent(segment.id.session) {
                count.restoring += 1;
            } else {
                count.stuck += 1;
            }
        }
        count
    }

    fn deficit(&self, segment: &OpenSegment) -> Option<Deficit> {
        let of_member = |member: &Member| NodeStatus {
            boot: member.health.stats().map(|_| member.boot()),
            state: self.nodes.state_of(member),
        };
        let unknown = NodeStatus { boot: None, state: NodeState::Removed };
        let status = |node| self.nodes.table().look(node, of_member).unwrap_or(unknown);
        let writable = || self.writable(segment).map(|found| found.node).collect();
        segment.nodes.deficit(status, writable).or_else(|| self.poor_spread(segment))
    }

    /// Returns a deficit if the writable nodes allow a complete segment to tolerate more lost failure domains.
    fn poor_spread(&self, segment: &OpenSegment) -> Option<Deficit> {
        let (holders, code) = (self.nodes.existing_holders(segment.nodes.holders()), segment.code_chunks);
        let borrowed: Vec<&Candidate> = holders.iter().collect();
        if self.topology.get_or_init(|| Topology::new(self.candidates())).is_well_spread(&borrowed, code) {
            return None;
        }
        let is_free = |found: &&Candidate| holders.iter().all(|holder| holder.node != found.node);
        let free: Vec<Candidate> = self.writable(segment).filter(is_free).cloned().collect();
        let most_crowded = better_spread(&borrowed, &free, code)?;
        let boot_of = |node| self.nodes.table().look(node, Member::boot);
        let can_move = |index: &usize| !move_targets(&segment.nodes, &holders, *index, &free, code, boot_of).is_empty();
        let crowded = std::iter::once(most_crowded).chain(0..holders.len()).find(can_move);
        Some(Deficit { crowded_node: crowded.map(|index| holders[index].node), ..Deficit::default() })
    }

    fn candidates(&self) -> &[Candidate] {
        self.candidates.get_or_init(|| self.nodes.candidates().0)
    }

    fn writable(&self, segment: &OpenSegment) -> impl Iterator<Item = &Candidate> {
        let pool = segment.nodes.holders().next().map_or_default(|node| self.nodes.pool_of_node(node));
        self.candidates().iter().filter(move |found| found.pool == pool && found.fits_chunk(segment.reserved_bytes))
    }
}
