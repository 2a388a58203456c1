use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use cairn_proto::ids::SegmentId;
use cairn_proto::wire;
use parking_lot::Mutex;
use tokio::time::Instant;

/// The progress of one chunk's rebuild.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct RebuildProgress {
    pub(super) segment: SegmentId,
    /// Index of the chunk within its segment.
    pub(super) chunk: usize,
    /// Name of the target node.
    pub(super) node: String,
    /// Number of cells rebuilt so far.
    pub(super) cells: u64,
    pub(super) total_cells: u64,
    /// Size of the complete chunk.
    pub(super) length_bytes: u64,
    /// Number of further chunks that the segment can lose.
    pub(super) spare: i64,
    /// Whether the chunk is only being moved.
    pub(super) is_move: bool,
    /// Whether the chunk exists on the target but has damaged cells.
    pub(super) corrupt: bool,
}

impl RebuildProgress {
    /// Estimates the bytes that remain to be rebuilt.
    pub(super) fn remaining_bytes(&self) -> u64 {
        self.length_bytes / self.total_cells.max(1) * self.total_cells.saturating_sub(self.cells)
    }
}

/// The rebuilds in flight and the repair counters since this master was elected.
#[derive(Debug, Default)]
pub(super) struct RepairStatus {
    in_flight: Mutex<BTreeMap<SegmentId, RebuildProgress>>,
    rebuilt_chunks: AtomicU64,
    rebuilt_bytes: AtomicU64,
    moved_chunks: AtomicU64,
    read_bytes: AtomicU64,
    rate: Mutex<Rate>,
}

impl RepairStatus {
    /// Returns the rebuilds in flight.
    pub(super) fn items(&self) -> Vec<RebuildProgress> {
        self.in_flight.lock().values().cloned().collect()
    }

    /// Returns the number and total size of the chunks rebuilt since the election.
    pub(super) fn rebuilt(&self) -> (u64, u64) {
        (self.rebuilt_chunks.load(Ordering::Relaxed), self.rebuilt_bytes.load(Ordering::Relaxed))
    }

    /// Returns the bytes read from nodes for rebuilds since the election.
    pub(super) fn read_bytes(&self) -> u64 {
        self.read_bytes.load(Ordering::Relaxed)
    }

    /// Returns the recent rebuild rate.
    pub(super) fn bytes_per_second(&self, now: Instant) -> u64 {
        self.rate.lock().bytes_per_second(now)
    }

    /// Lists `item` as in flight until the returned guard is dropped.
    pub(super) fn begin(&self, item: RebuildProgress) -> RebuildGuard<'_> {
        let segment = item.segment;
        self.in_flight.lock().insert(segment, item);
        RebuildGuard { status: self, segment }
    }

    /// Returns the number of chunks moved since the election.
    pub(super) fn moved(&self) -> u64 {
        self.moved_chunks.load(Ordering::Relaxed)
    }

    /// Counts a completed move.
    pub(super) fn count_move(&self) {
        self.moved_chunks.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn count_rebuild(&self, length_bytes: u64, read_bytes: u64) {
        self.rebuilt_chunks.fetch_add(1, Ordering::Relaxed);
        self.rebuilt_bytes.fetch_add(length_bytes, Ordering::Relaxed);
        self.read_bytes.fetch_add(read_bytes, Ordering::Relaxed);
    }
}

/// A guard that lists a rebuild as in flight until it is dropped.
#[derive(Debug)]
pub(super) struct RebuildGuard<'a> {
    status: &'a RepairStatus,
    segment: SegmentId,
}

impl RebuildGuard<'_> {
    /// Updates the total number of cells rebuilt so far.
    pub(super) fn advance(&self, cells: u64, now: Instant) {
        let mut in_flight = self.status.in_flight.lock();
        let Some(item) = in_flight.get_mut(&self.segment).filter(|item| item.cells < cells) else { return };
        let cell_bytes = item.length_bytes / item.total_cells.max(1);
        self.status.rate.lock().add((cells - item.cells) * cell_bytes, now);
        item.cells = cells;
    }
}

impl Drop for RebuildGuard<'_> {
    fn drop(&mut self) {
        self.status.in_flight.lock().remove(&self.segment);
    }
}

impl From<RebuildProgress> for wire::HealItem {
    fn from(item: RebuildProgress) -> Self {
        Self {
            segment: item.segment.to_wire(),
            chunk_index: u32::try_from(item.chunk).expect("a layout has at most 255 chunks"),
            node: item.node,
            cells: item.cells,
            total_cells: item.total_cells,
            spare_chunks: item.spare,
            moved: item.is_move,
            corrupt: item.corrupt,
        }
    }
}

/// Length of the sliding window.
const WINDOW: Duration = Duration::from_secs(10);
/// Maximum number of samples. At the limit, the oldest sample is dropped early.
const MAX_SAMPLES: usize = 4096;

/// Throughput over a sliding window.
#[derive(Debug, Default)]
pub(super) struct Rate(VecDeque<(Instant, u64)>);

impl Rate {
    /// Records that `bytes` were processed at `now`.
    pub(super) fn add(&mut self, bytes: u64, now: Instant) {
        self.drop_expired(now);
        if self.0.len() == MAX_SAMPLES {
            self.0.pop_front();
        }
        self.0.push_back((now, bytes));
    }

    /// Returns the average rate over the window that ends at `now`.
    pub(super) fn bytes_per_second(&mut self, now: Instant) -> u64 {
        self.drop_expired(now);
        self.0.iter().map(|(_, bytes)| bytes).sum::<u64>() / WINDOW.as_secs()
    }

    fn drop_expired(&mut self, now: Instant) {
        while self.0.front().is_some_and(|(at, _)| now.saturating_duration_since(*at) >= WINDOW) {
            self.0.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::Instant;

    use super::Rate;

    #[test]
    fn rate_covers_the_last_ten_seconds() {
        let (mut rate, start) = (Rate::default(), Instant::now());
        rate.add(1000, start);
        rate.add(500, start + Duration::from_secs(5));
        assert_eq!(rate.bytes_per_second(start + Duration::from_secs(9)), 150);
        assert_eq!(rate.bytes_per_second(start + Duration::from_secs(10)), 50);
        assert_eq!(rate.bytes_per_second(start + Duration::from_secs(15)), 0);
    }
}
