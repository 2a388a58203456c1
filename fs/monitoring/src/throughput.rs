use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use cairn_proto::wire::{NodeTraffic, Traffic};
use serde::Serialize;
use tokio::time::Instant;

/// Interval between throughput samples.
pub(crate) const POINT_INTERVAL: Duration = Duration::from_secs(10);
/// Number of points kept, which covers one hour.
const MAX_POINTS: usize = 360;

/// Read, write and metadata throughput of the cluster over the last hour.
#[derive(Debug, Default)]
pub(crate) struct Throughput {
    last: Option<(Instant, u64)>,
    /// Last traffic counters of each node. They are kept while a node is down, as the baseline for its return.
    nodes: HashMap<Bytes, Traffic>,
    /// Rates per interval, oldest first; `None` where sampling failed.
    points: VecDeque<Option<ThroughputPoint>>,
}

/// Cumulative traffic counters and log index at one instant.
#[derive(Debug, Clone)]
pub(crate) struct Sample {
    at: Instant,
    traffic: Vec<NodeTraffic>,
    log_index: u64,
}

/// Average rates per second over one sampling interval.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub(crate) struct ThroughputPoint {
    /// Bytes per second that clients read from nodes.
    read: u64,
    /// Bytes per second that clients wrote to nodes, including code chunks.
    written: u64,
    /// Metadata changes per second.
    changes: u64,
}

impl Sample {
    pub(crate) fn new(at: Instant, traffic: Vec<NodeTraffic>, log_index: u64) -> Self {
        Self { at, traffic, log_index }
    }
}

impl Throughput {
    /// Appends the rates since the previous sample, or a gap if `sample` is `None`.
    pub(crate) fn add(&mut self, sample: Option<Sample>) {
        let point = sample.and_then(|sample| self.advance(sample));
        self.points.push_back(point);
        if self.points.len() > MAX_POINTS {
            self.points.pop_front();
        }
    }

    pub(crate) fn points(&self) -> impl Iterator<Item = Option<ThroughputPoint>> {
        self.points.iter().copied()
    }

    fn advance(&mut self, sample: Sample) -> Option<ThroughputPoint> {
        let mut sum = Traffic::default();
        for NodeTraffic { node, traffic } in sample.traffic {
            let now = traffic.unwrap_or_default();
            // A node's first sample only sets its baseline, because the time span of its counters is unknown.
            let before = self.nodes.insert(node, now).unwrap_or(now);
            sum.read_bytes += counter_delta(before.read_bytes, now.read_bytes);
            sum.written_bytes += counter_delta(before.written_bytes, now.written_bytes);
        }
        let (since, log_index) = self.last.replace((sample.at, sample.log_index))?;
        let elapsed_ms = u64::try_from(sample.at.duration_since(since).as_millis()).unwrap_or(u64::MAX).max(1);
        let per_second = |count: u64| count.saturating_mul(1000).div_ceil(elapsed_ms);
        Some(ThroughputPoint {
            read: per_second(sum.read_bytes),
            written: per_second(sum.written_bytes),
            changes: per_second(sample.log_index.saturating_sub(log_index)),
        })
    }
}

/// Returns the increase of a counter. A decrease means that the counter was reset.
fn counter_delta(before: u64, now: u64) -> u64 {
    if now < before { now } else { now - before }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use cairn_proto::wire::{NodeTraffic, Traffic};
    use tokio::time::Instant;

    use super::{MAX_POINTS, POINT_INTERVAL, Sample, Throughput, ThroughputPoint};

    fn traffic(node: u8, read_bytes: u64, written_bytes: u64) -> NodeTraffic {
        NodeTraffic { node: vec![node].into(), traffic: Some(Traffic { read_bytes, written_bytes }) }
    }

    #[test]
    fn rates_survive_node_restarts_and_failed_samples() {
        let (start, mut throughput) = (Instant::now(), Throughput::default());
        let at = |seconds| start + Duration::from_secs(seconds);
        throughput.add(Some(Sample::new(at(0), vec![traffic(1, 5_000, 100)], 7)));
        throughput.add(Some(Sample::new(at(10), vec![traffic(1, 6_000, 100), traffic(2, 900, 900)], 27)));
        throughput.add(None);
        throughput.add(Some(Sample::new(at(30), vec![traffic(1, 400, 0), traffic(2, 900, 2_900)], 27)));
        let point = |read, written, changes| Some(ThroughputPoint { read, written, changes });
        let points: Vec<_> = throughput.points().collect();
        assert_eq!(points, [None, point(100, 0, 2), None, point(20, 100, 0)]);
    }

    #[test]
    fn history_covers_one_hour() {
        let mut throughput = Throughput::default();
        for _ in 0..MAX_POINTS + 10 {
            throughput.add(None);
        }
        assert_eq!(throughput.points().count() as u64 * POINT_INTERVAL.as_secs(), 3_600);
    }
}
