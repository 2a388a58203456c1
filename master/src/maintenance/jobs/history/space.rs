//! Decides when the history must yield space, and how much.
//!
//! Freed space shows in the nodes' reports only after a delay. So the history yields in steps, with a pause after each.

use std::time::Duration;

use cairn_codec::Layout;
use tokio::time::Instant;

use crate::cluster::nodes::Nodes;
use crate::cluster::scheduler::placeable_bytes;

/// The history leaves 1/`RESERVE_DIVISOR` of each node's capacity free, up to `MAX_RESERVE_BYTES`.
const RESERVE_DIVISOR: u64 = 10;
const MAX_RESERVE_BYTES: u64 = 32 << 30;
/// The pause after a step while writers wait, and otherwise.
const URGENT_PAUSE: Duration = Duration::from_secs(2);
const PAUSE: Duration = Duration::from_secs(5);
/// Maximum time for which garbage collection can delay the next step. A reader may keep a blob indefinitely.
const COLLECTION_WAIT_LIMIT: Duration = Duration::from_mins(1);
/// Growth of successive steps while writers wait, because the estimate of the released bytes may be far too high.
const URGENT_GROWTH: u64 = 4;

/// The space of one node that accepts writes, or would if it were not full.
#[derive(Debug, Clone, Copy)]
struct NodeSpace {
    free_bytes: u64,
    limit_bytes: u64,
}

impl NodeSpace {
    fn reserve_bytes(&self) -> u64 {
        history_reserve_bytes(self.limit_bytes)
    }
}

/// Returns the space that the history leaves free on a node with this capacity.
pub(crate) fn history_reserve_bytes(limit_bytes: u64) -> u64 {
    (limit_bytes / RESERVE_DIVISOR).min(MAX_RESERVE_BYTES)
}

/// The lack of free space.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Shortfall {
    /// The user bytes to free.
    bytes: u64,
    /// Whether writers are waiting.
    is_urgent: bool,
}

impl Shortfall {
    /// Computes the shortfall from the nodes' last reports, and records whether the cluster is nearly full.
    pub(super) fn of(nodes: &Nodes, layout: &Layout) -> Self {
        let space = nodes
            .candidates()
            .0
            .into_iter()
            .map(|candidate| NodeSpace { free_bytes: candidate.free_bytes, limit_bytes: candidate.limit_bytes });
        let (space, reclaim) = (space.collect::<Vec<_>>(), nodes.commands().reclaim());
        reclaim.set_short(space.iter().filter(|node| node.free_bytes > node.reserve_bytes()).count() < layout.chunks());
        Self::decide(&space, layout, reclaim.take_request())
    }

    /// Unavailable nodes are not in `nodes`, so an outage costs no history. Nor does a full node that no write needs.
    fn decide(nodes: &[NodeSpace], layout: &Layout, is_urgent: bool) -> Self {
        let placeable =
            |bytes: &dyn Fn(&NodeSpace) -> u64| placeable_bytes(&nodes.iter().map(bytes).collect::<Vec<_>>(), layout);
        let wanted = placeable(&NodeSpace::reserve_bytes);
        let bytes = if is_urgent { wanted.max(1) } else { wanted.saturating_sub(placeable(&|node| node.free_bytes)) };
        Self { bytes, is_urgent }
    }
}

/// The timing and size of the steps.
#[derive(Debug, Default)]
pub(super) struct Pacing {
    last_step: Option<Instant>,
    /// The number of successive urgent steps.
    urgent_steps: u32,
}

impl Pacing {
    /// Returns the bytes to release now, if any. `is_collecting` is set if earlier steps have not been collected yet.
    pub(super) fn next_step(&mut self, now: Instant, shortfall: Shortfall, is_collecting: bool) -> Option<u64> {
        if !shortfall.is_urgent {
            self.urgent_steps = 0;
        }
        let pause = match (shortfall.is_urgent, is_collecting) {
            (true, _) => URGENT_PAUSE,
            (false, false) => PAUSE,
            (false, true) => COLLECTION_WAIT_LIMIT,
        };
        let is_due = shortfall.bytes > 0 && self.last_step.is_none_or(|last| now >= last + pause);
        is_due.then(|| shortfall.bytes.saturating_mul(URGENT_GROWTH.saturating_pow(self.urgent_steps)))
    }

    /// Records a step that released data.
    pub(super) fn record_step(&mut self, now: Instant, shortfall: Shortfall) {
        self.last_step = Some(now);
        self.urgent_steps += u32::from(shortfall.is_urgent);
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, Instant, Layout, NodeSpace, Pacing, Shortfall};

    fn shortfall(free: &[u64], is_urgent: bool) -> Shortfall {
        let node = |free_bytes: &u64| NodeSpace { free_bytes: *free_bytes, limit_bytes: 1000 };
        Shortfall::decide(&free.iter().map(node).collect::<Vec<_>>(), &Layout::DEFAULT, is_urgent)
    }

    #[test]
    fn history_yields_only_what_the_reserve_lacks() {
        assert_eq!(shortfall(&[100; 6], false), Shortfall::default());
        assert_eq!(shortfall(&[70; 6], false), Shortfall { bytes: 120, is_urgent: false });
        assert_eq!(shortfall(&[10; 6], true), Shortfall { bytes: 400, is_urgent: true });
    }

    #[test]
    fn an_outage_or_one_idle_full_node_costs_no_history() {
        assert_eq!(shortfall(&[500; 3], false), Shortfall::default());
        assert_eq!(shortfall(&[0, 500, 500, 500, 500, 500, 500], false), Shortfall::default());
    }

    #[test]
    fn steps_wait_for_collection_unless_writers_wait() {
        let (mut pacing, start) = (Pacing::default(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        let (short, urgent) = (Shortfall { bytes: 5, is_urgent: false }, Shortfall { bytes: 5, is_urgent: true });
        assert_eq!(pacing.next_step(start, short, false), Some(5));
        pacing.record_step(start, short);
        assert_eq!(pacing.next_step(at(4), short, false), None);
        assert_eq!(pacing.next_step(at(30), short, true), None);
        assert_eq!(pacing.next_step(at(30), urgent, true), Some(5));
        pacing.record_step(at(30), urgent);
        assert_eq!(pacing.next_step(at(32), urgent, true), Some(20));
        assert_eq!(pacing.next_step(at(40), short, false), Some(5));
    }
}
