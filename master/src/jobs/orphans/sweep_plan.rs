use std::collections::HashMap;
use std::time::Duration;

use cairn_proto::ids::{BootId, IncarnationId, NodeId, SegmentId};
use cairn_proto::records::Node;
use tokio::time::Instant;

/// Delay before retrying a node whose listing failed.
const RETRY_AFTER: Duration = Duration::from_secs(10);
/// Maximum number of nodes per pass. With more, each node's page would be too small to justify a request.
const PASS_NODES_LIMIT: usize = 32;

/// Decides which nodes to sweep next. Each node is due once per period, and immediately after a restart, because its
/// data may have been restored from elsewhere.
#[derive(Debug)]
pub(super) struct SweepPlan {
    period: Duration,
    swept: HashMap<NodeId, Swept>,
    put_off: HashMap<NodeId, Instant>,
    begun: Pass,
}

/// A group of nodes that are swept together, from the first segment to the last.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Pass {
    pub(super) nodes: Vec<Node>,
    /// The last segment swept so far, or `None` at the start.
    pub(super) after: Option<SegmentId>,
}

#[derive(Debug)]
struct Swept {
    life: (IncarnationId, BootId),
    due: Instant,
}

impl SweepPlan {
    pub(super) fn new(period: Duration) -> Self {
        Self { period, swept: HashMap::new(), put_off: HashMap::new(), begun: Pass::default() }
    }

    /// Returns the current pass, limited to the nodes that are still due and have not restarted. If none remain,
    /// returns a new pass of the first due nodes, or `None` if no node is due.
    pub(super) fn next(&self, nodes: &[Node], now: Instant) -> Option<Pass> {
        let due = || nodes.iter().filter(|node| self.is_due(node, now));
        let is_begun =
            |node: &&Node| self.begun.nodes.iter().any(|begun| begun.id == node.id && life(begun) == life(node));
        let begun = Pass { nodes: due().filter(is_begun).cloned().collect(), after: self.begun.after };
        if !begun.nodes.is_empty() {
            return Some(begun);
        }
        let nodes: Vec<Node> = due().take(PASS_NODES_LIMIT).cloned().collect();
        (!nodes.is_empty()).then_some(Pass { nodes, after: None })
    }

    fn is_due(&self, node: &Node, now: Instant) -> bool {
        let is_put_off = self.put_off.get(&node.id).is_some_and(|until| now < *until);
        let is_swept = self.swept.get(&node.id).is_some_and(|swept| swept.life == life(node) && now < swept.due);
        !is_put_off && !is_swept
    }

    /// Records the position of an unfinished pass.
    pub(super) fn reached(&mut self, pass: Pass) {
        self.begun = pass;
    }

    /// Records that the node's whole inventory has been swept.
    pub(super) fn done(&mut self, node: &Node, now: Instant) {
        self.swept.insert(node.id, Swept { life: life(node), due: now + self.period });
        self.put_off.remove(&node.id);
        self.leave_pass(node.id);
    }

    /// Brings the next pass over a swept node forward to `due`.
    pub(super) fn due_by(&mut self, node: NodeId, due: Instant) {
        if let Some(swept) = self.swept.get_mut(&node) {
            swept.due = swept.due.min(due);
        }
    }

    /// Postpones a node whose listing failed.
    pub(super) fn failed(&mut self, node: NodeId, now: Instant) {
        self.put_off.insert(node, now + RETRY_AFTER);
    }

    /// Makes a node due immediately, starting from its first segment.
    pub(super) fn again(&mut self, node: NodeId) {
        self.swept.remove(&node);
        self.leave_pass(node);
    }

    /// Makes every node due immediately, starting from its first segment.
    pub(super) fn begin_anew(&mut self) {
        *self = Self::new(self.period);
    }

    fn leave_pass(&mut self, node: NodeId) {
        self.begun.nodes.retain(|begun| begun.id != node);
    }
}

fn life(node: &Node) -> (IncarnationId, BootId) {
    (node.incarnation, node.boot)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use cairn_proto::ids::{BootId, IncarnationId, NodeId, SegmentId};
    use cairn_proto::records::Node;
    use tokio::time::Instant;

    use super::{PASS_NODES_LIMIT, Pass, RETRY_AFTER, SweepPlan};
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

    fn new_pass(nodes: &[Node]) -> Pass {
        Pass { nodes: nodes.to_vec(), after: None }
    }

    fn begun_pass(nodes: &[Node]) -> Pass {
        Pass { nodes: nodes.to_vec(), after: Some(SegmentId::from_bytes([7; 16])) }
    }

    #[test]
    fn each_node_is_due_once_in_a_period() {
        let (mut plan, now, nodes) = (SweepPlan::new(PERIOD), Instant::now(), [node(1), node(2)]);
        assert_eq!(plan.next(&nodes, now), Some(new_pass(&nodes)));
        plan.reached(begun_pass(&nodes));
        for node in &nodes {
            plan.done(node, now);
        }
        assert_eq!(plan.next(&nodes, now), None);
        assert_eq!(plan.next(&nodes, now + PERIOD), Some(new_pass(&nodes)));
        plan.again(nodes[1].id);
        assert_eq!(plan.next(&nodes, now), Some(new_pass(&nodes[1..])));
        plan.begin_anew();
        assert_eq!(plan.next(&nodes, now), Some(new_pass(&nodes)));
    }

    #[test]
    fn nodes_beyond_the_limit_get_the_next_pass() {
        let nodes: Vec<Node> = (1..).take(PASS_NODES_LIMIT + 2).map(node).collect();
        let (mut plan, now, (first, rest)) = (SweepPlan::new(PERIOD), Instant::now(), nodes.split_at(PASS_NODES_LIMIT));
        assert_eq!(plan.next(&nodes, now), Some(new_pass(first)));
        for node in first {
            plan.done(node, now);
        }
        assert_eq!(plan.next(&nodes, now), Some(new_pass(rest)));
    }

    #[test]
    fn a_node_that_joins_or_restarts_during_a_pass_begins_at_its_first_segment() {
        let (mut plan, now) = (SweepPlan::new(PERIOD), Instant::now());
        plan.reached(begun_pass(&[node(2), node(3)]));
        let nodes = [node(1), Node { boot: BootId::from_bytes([2; 16]), ..node(2) }, node(3)];
        assert_eq!(plan.next(&nodes, now), Some(begun_pass(&nodes[2..])));
        plan.done(&nodes[2], now);
        assert_eq!(plan.next(&nodes, now), Some(new_pass(&nodes[..2])));
    }

    #[test]
    fn a_node_that_comes_back_is_due_at_once() {
        let (mut plan, now) = (SweepPlan::new(PERIOD), Instant::now());
        plan.done(&node(1), now);
        let restarted = Node { boot: BootId::from_bytes([2; 16]), ..node(1) };
        assert!(plan.next(&[restarted], now).is_some());
        let wiped = Node { incarnation: IncarnationId::from_bytes([2; 16]), ..node(1) };
        assert!(plan.next(&[wiped], now).is_some());
    }

    #[test]
    fn a_node_that_fails_holds_up_no_other() {
        let (mut plan, now, nodes) = (SweepPlan::new(PERIOD), Instant::now(), [node(1), node(2)]);
        plan.failed(nodes[0].id, now);
        assert_eq!(plan.next(&nodes, now), Some(new_pass(&nodes[1..])));
        assert_eq!(plan.next(&nodes, now + RETRY_AFTER), Some(new_pass(&nodes)));
    }
}
