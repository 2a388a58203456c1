//! The state of each chunk of an unsealed segment, and the nodes that have received its cells.

use std::time::Duration;

use bytes::Bytes;
use cairn_proto::ids::NodeId;
use cairn_proto::records::Chunk;
use cairn_proto::wire::NodeRole;
use tokio::time::Instant;

use crate::node_connections::{PlannedTarget, TargetFailure, WriteTarget};
use crate::writing::target_stream::{SealTokens, TargetStream};

/// Write state of one chunk of an unsealed segment.
#[derive(Debug)]
pub(crate) enum TargetState {
    /// The masters found no node for the chunk when the segment was opened.
    Hole,
    /// No cell of the chunk has been written yet.
    Unstarted(WriteTarget),
    /// Cells are being sent directly to the node.
    Started(WriteTarget, TargetStream),
    /// The node of another chunk relays the cells. The seal verifies that all of them arrived.
    Relayed { target: WriteTarget, via_chunk: usize },
    /// The node that relayed the cells has failed.
    RelayFailed { target: WriteTarget, entry: String },
    /// The masters reported that the chunk's node restarted or died.
    Lost { target: WriteTarget, failure: TargetFailure },
    /// The chunk is durable on its node, matches `chunk`, and can be read with `tokens`.
    Sealed { target: WriteTarget, chunk: Chunk, tokens: SealTokens },
}

impl From<PlannedTarget> for TargetState {
    fn from(planned: PlannedTarget) -> Self {
        let PlannedTarget { target, via_chunk } = planned;
        match via_chunk {
            None => Self::Unstarted(target),
            Some(via_chunk) => Self::Relayed { target, via_chunk },
        }
    }
}

impl TargetState {
    pub(crate) fn target(&self) -> Option<&WriteTarget> {
        match self {
            Self::Hole => None,
            Self::Unstarted(target)
            | Self::Started(target, _)
            | Self::Relayed { target, .. }
            | Self::RelayFailed { target, .. }
            | Self::Lost { target, .. }
            | Self::Sealed { target, .. } => Some(target),
        }
    }

    /// Returns the target unless it has failed.
    pub(crate) fn live_target(&self) -> Option<&WriteTarget> {
        self.target().filter(|_| self.failure().is_none())
    }

    pub(crate) fn failure(&self) -> Option<TargetFailure> {
        match self {
            Self::Hole => Some(TargetFailure::NotPlaced),
            Self::Unstarted(_) | Self::Relayed { .. } | Self::Sealed { .. } => None,
            Self::Started(_, stream) => stream.failure().cloned(),
            Self::RelayFailed { entry, .. } => Some(TargetFailure::RelayLost(entry.clone())),
            Self::Lost { failure, .. } => Some(failure.clone()),
        }
    }
}

/// Time for which a node is not reused after a second attempt to send it a chunk has failed.
const REUSE_PAUSE: Duration = Duration::from_secs(10);

/// All nodes that have been sent cells of an open segment.
#[derive(Debug)]
pub(crate) struct UsedNodes(Vec<UsedNode>);

/// The most recent use of a node by a segment.
#[derive(Debug)]
pub(crate) struct UsedNode {
    node: NodeId,
    pub(crate) boot: Bytes,
    pub(crate) chunk: usize,
    pub(crate) attempt: u32,
    failed_at: Option<Instant>,
}

impl UsedNodes {
    pub(crate) fn of(targets: &[TargetState]) -> Self {
        let mut used = Self(Vec::with_capacity(targets.len()));
        targets.iter().filter_map(TargetState::target).for_each(|target| used.add(target));
        used
    }

    /// Records a target, replacing any earlier use of its node.
    pub(crate) fn add(&mut self, target: &WriteTarget) {
        let (node, boot, attempt) = (target.node, target.chunk.boot.clone(), target.chunk.attempt);
        self.0.retain(|used| used.node != node);
        self.0.push(UsedNode { node, boot, chunk: target.chunk.chunk_index as usize, attempt, failed_at: None });
    }

    pub(crate) fn get(&self, node: NodeId) -> Option<&UsedNode> {
        self.0.iter().find(|used| used.node == node)
    }

    /// Returns true if the latest boot in which the target is known to have its chunk is one of `boots`.
    pub(crate) fn has_boot(&self, target: &WriteTarget, boots: &[Bytes]) -> bool {
        self.get(target.node).is_some_and(|used| boots.contains(&used.boot))
    }

    /// Records that the node has kept its chunk in a new boot. Requests still name the boot that began the chunk.
    pub(crate) fn set_boot(&mut self, node: NodeId, boot: Bytes) {
        if let Some(used) = self.0.iter_mut().find(|used| used.node == node) {
            used.boot = boot;
        }
    }

    /// Records that reusing the node failed.
    pub(crate) fn mark_failed(&mut self, node: NodeId, now: Instant) {
        if let Some(used) = self.0.iter_mut().find(|used| used.node == node) {
            used.failed_at = Some(now);
        }
    }

    pub(crate) fn boots(&self) -> Vec<Bytes> {
        self.0.iter().map(|used| used.boot.clone()).collect()
    }

    /// Returns each node with its boot and role. `filling` is the node on which a chunk is being rebuilt.
    pub(crate) fn roles(
        &self,
        targets: &[TargetState],
        filling: Option<NodeId>,
        now: Instant,
    ) -> Vec<(NodeId, Bytes, NodeRole)> {
        let role = |used: &UsedNode| match targets[used.chunk].live_target() {
            _ if filling == Some(used.node) => NodeRole::Filling,
            Some(holder) if holder.node == used.node => NodeRole::Holds,
            _ if used.failed_at.is_none_or(|at| now >= at + REUSE_PAUSE) => NodeRole::Reusable,
            _ => NodeRole::Lost,
        };
        self.0.iter().map(|used| (used.node, used.boot.clone(), role(used))).collect()
    }
}
