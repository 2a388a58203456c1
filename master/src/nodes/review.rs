//! Tracks which nodes' inventories have been examined after a recovery or a restart.

use std::collections::HashSet;

use cairn_proto::records::Node;
use cairn_proto::wire::NodeState;

use super::{Member, Nodes};
use crate::failure::StateError;
use crate::lineage::reviewed_nodes;
use crate::state::State;

/// The progress of a recovery, as shown in the cluster status.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct ReviewStatus {
    /// Number of responsive nodes whose inventories are still being compared with the records.
    pub comparing: u64,
    /// Names of the unreviewed nodes that block the deletion of orphans until an administrator acts.
    pub unreviewed: Vec<String>,
}

impl Nodes {
    /// Returns the nodes that may hold chunks. Excludes removed nodes, and unresponsive nodes whose name and address a
    /// responsive node has taken over.
    pub fn expected(&self) -> Vec<Node> {
        let answering = self.answering();
        let ids: HashSet<_> = answering.iter().map(|node| node.id).collect();
        let seats: HashSet<_> = answering.iter().map(|node| (&node.name, &node.address)).collect();
        self.table.pick(|Member { node, .. }| {
            let is_replaced = !ids.contains(&node.id) && seats.contains(&(&node.name, &node.address));
            (node.intended_state != NodeState::Removed && !is_replaced).then(|| node.clone())
        })
    }

    /// Returns the expected nodes that have not been reviewed since an older state was accepted.
    pub fn unreviewed(&self, state: &State<'_>) -> Result<Vec<Node>, StateError> {
        let Some(reviewed) = reviewed_nodes(state)? else { return Ok(Vec::new()) };
        Ok(self.expected().into_iter().filter(|node| !reviewed.contains(&node.id)).collect())
    }

    /// Returns true if chunks of unrecorded segments must be kept on every node. A file's chunks are spread over
    /// several nodes, so the chunks on an unreviewed node may be readable only together with the others.
    pub fn keeps_orphans(&self, state: &State<'_>) -> Result<bool, StateError> {
        Ok(self.orders.guard().is_older() || !self.unreviewed(state)?.is_empty())
    }

    /// Records that the orphan sweep has finished with the current boot of `node`.
    pub fn note_compared(&self, node: &Node) {
        self.compared.lock().insert(node.id, node.boot);
    }

    /// Marks all nodes as not compared, because the orphan sweep is restarting.
    pub fn forget_compared(&self) {
        self.compared.lock().clear();
    }

    /// Returns true if a node has restarted since the election and its inventory has not been compared yet. Such a node
    /// may have lost chunks.
    pub fn has_unchecked_boot(&self) -> bool {
        let answering = self.answering();
        let compared = self.compared.lock();
        answering
            .iter()
            .any(|node| ![&self.found_boots, &*compared].iter().any(|boots| boots.get(&node.id) == Some(&node.boot)))
    }

    /// Returns the progress of a recovery, or an empty status if no recovery is in progress.
    pub fn review_status(&self, state: &State<'_>) -> Result<ReviewStatus, StateError> {
        let is_older = self.orders.guard().is_older();
        let pending = if is_older { self.expected() } else { self.unreviewed(state)? };
        let is_comparing =
            |node: &Node| self.answers(node.id) && self.compared.lock().get(&node.id) != Some(&node.boot);
        let (comparing, others): (Vec<_>, Vec<_>) = pending.into_iter().partition(is_comparing);
        let mut unreviewed: Vec<String> = others.into_iter().filter(|_| !is_older).map(|node| node.name).collect();
        unreviewed.sort_unstable();
        Ok(ReviewStatus { comparing: comparing.len() as u64, unreviewed })
    }
}
