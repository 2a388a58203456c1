//! Tracks the free space of nearly full nodes. The figures only decide whether a writer waits for a node's response.

use std::collections::HashMap;
use std::time::Duration;

use cairn_proto::ids::NodeId;
use parking_lot::Mutex;
use tokio::time::Instant;

/// Lifetime of a node's figure. Other clients use the same space.
const FIGURE_LIFETIME: Duration = Duration::from_secs(1);
/// Allowance for the space that a node uses in addition to the cells.
const MARGIN_BYTES: u64 = 1 << 20;

/// The nodes that the masters report as low on space. Each has the free space of its last response, less the bytes sent
/// since, and the time of that response.
#[derive(Debug, Default)]
pub(crate) struct NodeSpace(Mutex<HashMap<NodeId, Option<(u64, Instant)>>>);

impl NodeSpace {
    /// Replaces the set of tracked nodes.
    pub(crate) fn set_low_nodes(&self, nodes: impl Iterator<Item = NodeId>) {
        let mut low = self.0.lock();
        *low = nodes.map(|node| (node, low.get(&node).copied().flatten())).collect();
    }

    pub(crate) fn has_low_nodes(&self) -> bool {
        !self.0.lock().is_empty()
    }

    pub(crate) fn record_free(&self, node: NodeId, free_bytes: u64) {
        self.0.lock().entry(node).and_modify(|figure| *figure = Some((free_bytes, Instant::now())));
    }

    pub(crate) fn record_sent(&self, node: NodeId, bytes: u64) {
        if let Some(Some((free_bytes, _))) = self.0.lock().get_mut(&node) {
            *free_bytes = free_bytes.saturating_sub(bytes);
        }
    }

    /// Returns whether `node` might refuse the cells that were sent to it, or `more_bytes` after them.
    pub(crate) fn may_lack(&self, node: NodeId, more_bytes: u64) -> bool {
        let suffices = |(free, at): (u64, Instant)| free >= more_bytes + MARGIN_BYTES && at.elapsed() < FIGURE_LIFETIME;
        self.0.lock().get(&node).is_some_and(|figure| !figure.is_some_and(suffices))
    }
}
