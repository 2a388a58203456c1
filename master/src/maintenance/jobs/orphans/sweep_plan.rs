use std::collections::HashMap;
use std::time::Duration;

use cairn_proto::ids::{BootId, IncarnationId, NodeId, SegmentId};
use cairn_proto::records::Node;
use tokio::time::Instant;

/// Delay before retrying a node whose listing failed.
const RETRY_AFTER: Duration = Duration::from_secs(10);
/// Maximum number of nodes per pass. With more, each node's page would be too small to justify a request.
const MAX_NODES_PER_PASS: usize = 32;

type ProcessIdentity = (IncarnationId, BootId);

/// Decides which nodes to sweep next. Each node is due once per period, and immediately after a restart, because its
/// data may have been restored from elsewhere.
#[derive(Debug)]
pub(super) struct SweepPlan {
    period: Duration,
    swept: HashMap<NodeId, LastSweep>,
    postponed: HashMap<NodeId, (BootId, Instant)>,
    /// The last segment swept on each node whose pass has begun.
    positions: HashMap<NodeId, (ProcessIdentity, SegmentId)>,
}

/// A group of nodes that are swept together, from the first segment to the last.
#[derive(Debug, PartialEq)]
pub(super) struct SweepPass {
    pub(super) nodes: Vec<Node>,
    /// The last segment swept so far, or `None` at the start.
    pub(super) after: Option<SegmentId>,
}

#[derive(Debug)]
struct LastSweep {
    process_identity: ProcessIdentity,
    due: Instant,
}

impl SweepPlan {
    pub(super) fn new(period: Duration) -> Self {
        Self { period, swept: HashMap::new(), postponed: HashMap::new(), positions: HashMap::new() }
    }

    /// Returns a pass that has begun, limited to the `nodes` that are still due and have not restarted. If none remain,
    /// returns a new pass of the first due nodes, or `None` if no node is due.
    pub(super) fn next(&self, nodes: &[Node], now: Instant) -> Option<SweepPass> {
        let due = || nodes.iter().filter(|node| self.is_due(node, now));
        let after = due().filter_map(|node| self.position(node)).max();
        let nodes: Vec<Node> =
            due().filter(|node| self.position(node) == after).take(MAX_NODES_PER_PASS).cloned().collect();
        (!nodes.is_empty()).then_some(SweepPass { nodes, after })
    }

    fn position(&self, node: &Node) -> Option<SegmentId> {
        self.positions.get(&node.id).filter(|(process, _)| *process == process_identity(node)).map(|(_, after)| *after)
    }

    fn is_due(&self, node: &Node, now: Instant) -> bool {
        let is_put_off = self.postponed.get(&node.id).is_some_and(|(boot, until)| *boot == node.boot && now < *until);
        !is_put_off && !self.is_swept(node, now)
    }

    /// Returns whether the node's current process has been swept within the period.
    pub(super) fn is_swept(&self, node: &Node, now: Instant) -> bool {
        self.swept
            .get(&node.id)
            .is_some_and(|swept| swept.process_identity == process_identity(node) && now < swept.due)
    }

    /// Records the position of an unfinished pass.
    pub(super) fn set_position(&mut self, pass: &SweepPass) {
        for node in &pass.nodes {
            self.positions.extend(pass.after.map(|after| (node.id, (process_identity(node), after))));
        }
    }

    /// Records that the node's whole inventory has been swept.
    pub(super) fn mark_swept(&mut self, node: &Node, now: Instant) {
        self.swept.insert(node.id, LastSweep { process_identity: process_identity(node), due: now + self.period });
        self.postponed.remove(&node.id);
        self.positions.remove(&node.id);
    }

    /// Brings the next pass over a swept node forward to `due`.
    pub(super) fn reschedule_by(&mut self, node: NodeId, due: Instant) {
        if let Some(swept) = self.swept.get_mut(&node) {
            swept.due = swept.due.min(due);
        }
    }

    /// Postpones a node whose listing failed, unless it restarts.
    pub(super) fn postpone(&mut self, node: &Node, now: Instant) {
        self.postponed.insert(node.id, (node.boot, now + RETRY_AFTER));
    }

    /// Makes a node due immediately, starting from its first segment.
    pub(super) fn make_due(&mut self, node: NodeId) {
        self.swept.remove(&node);
        self.positions.remove(&node);
    }

    /// Makes every node due immediately, starting from its first segment.
    pub(super) fn restart(&mut self) {
        *self = Self::new(self.period);
    }
}

fn process_identity(node: &Node) -> ProcessIdentity {
    (node.incarnation, node.boot)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use cairn_proto::ids::{BootId, IncarnationId, NodeId, SegmentId};
    use cairn_proto::records::Node;
    use tokio::time::Instant;

    use super::{MAX_NODES_PER_PASS, RETRY_AFTER, SweepPass, SweepPlan};
    use crate::fakes::node_record;

    const PERIOD: Duration = Duration::from_hours(1);

    fn node(number: u8) -> Node {
        Node {
            id: NodeId::from_bytes([number; 16]),
            incarnation: IncarnationId::from_bytes([1; 16]),
            boot: BootId::from_bytes([1; 16]),
            ..node_record()
        }
    }

    fn new_pass(nodes: &[Node]) -> SweepPass {
        SweepPass { nodes: nodes.to_vec(), after: None }
    }

    fn running_pass(nodes: &[Node]) -> SweepPass {
        SweepPass { nodes: nodes.to_vec(), after: Some(SegmentId::from_bytes([7; 16])) }
    }

    #[test]
    fn each_node_is_due_once_per_period() {
        let (mut plan, now, nodes) = (SweepPlan::new(PERIOD), Instant::now(), [node(1), node(2)]);
        assert_eq!(plan.next(&nodes, now), Some(new_pass(&nodes)));
        plan.set_position(&running_pass(&nodes));
        for node in &nodes {
            plan.mark_swept(node, now);
        }
        assert_eq!(plan.next(&nodes, now), None);
        assert_eq!(plan.next(&nodes, now + PERIOD), Some(new_pass(&nodes)));
        plan.make_due(nodes[1].id);
        assert_eq!(plan.next(&nodes, now), Some(new_pass(&nodes[1..])));
        plan.restart();
        assert_eq!(plan.next(&nodes, now), Some(new_pass(&nodes)));
    }

    #[test]
    fn nodes_beyond_the_limit_get_the_next_pass() {
        let nodes: Vec<Node> = (1..).take(MAX_NODES_PER_PASS + 2).map(node).collect();
        let (mut plan, now, (first, rest)) =
            (SweepPlan::new(PERIOD), Instant::now(), nodes.split_at(MAX_NODES_PER_PASS));
        assert_eq!(plan.next(&nodes, now), Some(new_pass(first)));
        for node in first {
            plan.mark_swept(node, now);
        }
        assert_eq!(plan.next(&nodes, now), Some(new_pass(rest)));
    }

    #[test]
    fn node_that_joins_during_a_pass_starts_from_first_segment() {
        let (mut plan, now) = (SweepPlan::new(PERIOD), Instant::now());
        plan.set_position(&running_pass(&[node(2), node(3)]));
        let nodes = [node(1), Node { boot: BootId::from_bytes([2; 16]), ..node(2) }, node(3)];
        assert_eq!(plan.next(&nodes, now), Some(running_pass(&nodes[2..])));
        plan.mark_swept(&nodes[2], now);
        assert_eq!(plan.next(&nodes, now), Some(new_pass(&nodes[..2])));
    }

    #[test]
    fn restarted_node_is_due_immediately() {
        let (mut plan, now) = (SweepPlan::new(PERIOD), Instant::now());
        plan.mark_swept(&node(1), now);
        let restarted = Node { boot: BootId::from_bytes([2; 16]), ..node(1) };
        assert!(plan.next(&[restarted], now).is_some());
        let wiped = Node { incarnation: IncarnationId::from_bytes([2; 16]), ..node(1) };
        assert!(plan.next(&[wiped], now).is_some());
    }

    #[test]
    fn failed_node_does_not_delay_others() {
        let (mut plan, now, nodes) = (SweepPlan::new(PERIOD), Instant::now(), [node(1), node(2)]);
        plan.postpone(&nodes[0], now);
        assert!(plan.next(&[Node { boot: BootId::from_bytes([2; 16]), ..node(1) }], now).is_some());
        assert_eq!(plan.next(&nodes, now), Some(new_pass(&nodes[1..])));
        assert_eq!(plan.next(&nodes, now + RETRY_AFTER), Some(new_pass(&nodes)));
    }
}
