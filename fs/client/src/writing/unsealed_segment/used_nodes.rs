use std::time::Duration;

use bytes::Bytes;
use cairn_proto::ids::NodeId;
use cairn_proto::wire::NodeRole;
use tokio::time::Instant;

use super::target_state::TargetState;
use crate::node::WriteTarget;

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
    /// The chunk sent to the node. Until it restarts, the node accepts no other chunk of the segment.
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

    /// Records that reusing the node failed.
    pub(crate) fn mark_failed(&mut self, node: NodeId, now: Instant) {
        if let Some(used) = self.0.iter_mut().find(|used| used.node == node) {
            used.failed_at = Some(now);
        }
    }

    pub(crate) fn boots(&self) -> Vec<Bytes> {
        self.0.iter().map(|used| used.boot.clone()).collect()
    }

    /// Returns each node with its boot, chunk and role. `filling` is the node on which a chunk is being rebuilt.
    pub(crate) fn roles(
        &self,
        targets: &[TargetState],
        filling: Option<NodeId>,
        now: Instant,
    ) -> Vec<(NodeId, Bytes, usize, NodeRole)> {
        let role = |used: &UsedNode| match targets[used.chunk].live_target() {
            _ if filling == Some(used.node) => NodeRole::Filling,
            Some(holder) if holder.node == used.node => NodeRole::Holds,
            None if used.failed_at.is_none_or(|at| now >= at + REUSE_PAUSE) => NodeRole::Reusable,
            Some(_) | None => NodeRole::Lost,
        };
        self.0.iter().map(|used| (used.node, used.boot.clone(), used.chunk, role(used))).collect()
    }
}
