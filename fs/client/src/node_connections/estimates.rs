//! Estimates of the nodes' latency and free space. They only decide when a reader requests other cells, and whether a
//! writer asks a node for space.

use std::collections::HashSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use cairn_proto::ids::NodeId;
use parking_lot::Mutex;

/// Minimum hedge delay.
const MIN_HEDGE_DELAY: Duration = Duration::from_millis(300);
/// The hedge delay is this multiple of the average latency.
const HEDGE_FACTOR: u32 = 4;
/// Each new sample has a weight of 1/`SMOOTHING_DIVISOR` in the moving average.
const SMOOTHING_DIVISOR: u64 = 16;

/// Moving average of the time to first byte of reads, over all nodes. Reads are hedged only against nodes that are much
/// slower than average, because extra requests do not help when all nodes are slow.
#[derive(Debug, Default)]
pub(crate) struct LatencyEstimate {
    micros: AtomicU64,
}

impl LatencyEstimate {
    /// Records that a response started after `waited`.
    pub(crate) fn record(&self, waited: Duration) {
        let waited = u64::try_from(waited.as_micros()).unwrap_or(u64::MAX / SMOOTHING_DIVISOR);
        let usual = self.micros.load(Ordering::Relaxed);
        // A concurrent update may be lost, which is acceptable for an estimate.
        self.micros
            .store((usual * (SMOOTHING_DIVISOR - 1)).saturating_add(waited) / SMOOTHING_DIVISOR, Ordering::Relaxed);
    }

    /// Returns the time to wait for a response before also reading from other nodes.
    pub(crate) fn hedge_delay(&self) -> Duration {
        MIN_HEDGE_DELAY.max(HEDGE_FACTOR * Duration::from_micros(self.micros.load(Ordering::Relaxed)))
    }
}

/// The nodes that the masters report as low on space.
#[derive(Debug, Default)]
pub(crate) struct NodeSpace(Mutex<HashSet<NodeId>>);

impl NodeSpace {
    /// Replaces the set of tracked nodes.
    pub(crate) fn set_low_nodes(&self, nodes: impl Iterator<Item = NodeId>) {
        *self.0.lock() = nodes.collect();
    }

    pub(crate) fn has_low_nodes(&self) -> bool {
        !self.0.lock().is_empty()
    }

    pub(crate) fn is_low(&self, node: NodeId) -> bool {
        self.0.lock().contains(&node)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{LatencyEstimate, MIN_HEDGE_DELAY};

    #[test]
    fn hedge_delay_follows_recent_latency() {
        let usual = LatencyEstimate::default();
        assert_eq!(usual.hedge_delay(), MIN_HEDGE_DELAY);
        (0..100).for_each(|_| usual.record(Duration::from_millis(10)));
        usual.record(Duration::from_secs(1));
        assert_eq!(usual.hedge_delay(), MIN_HEDGE_DELAY, "one slow response must not raise the delay");
        (0..100).for_each(|_| usual.record(Duration::from_secs(1)));
        assert!(usual.hedge_delay() > Duration::from_secs(3), "{:?}", usual.hedge_delay());
        (0..100).for_each(|_| usual.record(Duration::from_millis(10)));
        assert_eq!(usual.hedge_delay(), MIN_HEDGE_DELAY);
    }
}
