use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use cairn_proto::ids::SegmentId;
use cairn_proto::wire;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::state::settings_record::whole_ms;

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
    /// Estimates the bytes rebuilt so far.
    pub(super) fn written_bytes(&self) -> u64 {
        self.length_bytes / self.total_cells.max(1) * self.cells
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
    /// Returns the first chunk of each call in flight.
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

    /// Returns the recent work per second.
    pub(super) fn rate(&self, now: Instant) -> Throughput {
        self.rate.lock().per_second(now)
    }

    pub(super) fn count_written(&self, bytes: u64, now: Instant) {
        self.rate.lock().sample(now).bytes += bytes;
    }

    /// Lists `item` as in flight until the returned guard is dropped.
    pub(super) fn begin(&self, item: RebuildProgress, now: Instant) -> RebuildGuard<'_> {
        // The rate counts the time from the start of the work.
        self.count_written(0, now);
        let segment = item.segment;
        self.in_flight.lock().insert(segment, item);
        RebuildGuard { status: self, segment }
    }

    /// Returns the number of chunks moved since the election.
    pub(super) fn moved(&self) -> u64 {
        self.moved_chunks.load(Ordering::Relaxed)
    }

    /// Counts a completed move.
    pub(super) fn count_move(&self, now: Instant) {
        self.rate.lock().sample(now).chunks += 1;
        self.moved_chunks.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn count_rebuild(&self, length_bytes: u64, read_bytes: u64, now: Instant) {
        self.rate.lock().sample(now).chunks += 1;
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
        self.status.count_written((cells - item.cells) * cell_bytes, now);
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
/// Length of one sample, and the shortest time over which a rate is averaged.
const SAMPLE: Duration = Duration::from_millis(500);

/// The bytes written and the chunks completed in some time.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Throughput {
    pub(super) bytes: u64,
    pub(super) chunks: u64,
}

impl Throughput {
    /// Returns the time for `bytes` at this rate per second. Work that has not ended needs at least a second.
    pub(super) fn seconds_for(self, bytes: u64) -> Option<u64> {
        Some(bytes.checked_div(self.bytes)?.max(1))
    }
}

/// Throughput over a sliding window.
#[derive(Debug, Default)]
struct Rate(VecDeque<(Instant, Throughput)>);

impl Rate {
    /// Returns the sample that counts the work at `now`.
    fn sample(&mut self, now: Instant) -> &mut Throughput {
        self.drop_expired(now);
        if self.0.back().is_none_or(|(at, _)| now.saturating_duration_since(*at) >= SAMPLE) {
            self.0.push_back((now, Throughput::default()));
        }
        &mut self.0.back_mut().expect("a sample was just added").1
    }

    /// Returns the average since the first sample in the window that ends at `now`.
    fn per_second(&mut self, now: Instant) -> Throughput {
        self.drop_expired(now);
        let elapsed = self.0.front().map_or(SAMPLE, |(at, _)| now.saturating_duration_since(*at).max(SAMPLE));
        let average = |part: fn(&Throughput) -> u64| {
            self.0.iter().map(|(_, sample)| part(sample)).sum::<u64>() * 1000 / whole_ms(elapsed)
        };
        Throughput { bytes: average(|sample| sample.bytes), chunks: average(|sample| sample.chunks) }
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

    use super::{Rate, Throughput};

    #[test]
    fn remaining_time_is_never_zero() {
        let times = [0, 10, 1000].map(|bytes| Throughput { bytes, chunks: 0 }.seconds_for(100));
        assert_eq!(times, [None, Some(10), Some(1)]);
    }

    #[test]
    fn rate_covers_the_last_ten_seconds() {
        let (mut rate, start) = (Rate::default(), Instant::now());
        (0..10_000).for_each(|_| rate.sample(start).bytes += 1);
        rate.sample(start + Duration::from_secs(5)).bytes += 500;
        let rates = [5, 10, 15].map(|seconds| rate.per_second(start + Duration::from_secs(seconds)).bytes);
        assert_eq!(rates, [2100, 100, 0]);
    }
}
