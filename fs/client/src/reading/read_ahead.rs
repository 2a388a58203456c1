use std::ops::Range;

/// Initial size of the read-ahead window.
const FIRST_WINDOW_BYTES: u64 = 256 << 10;
/// Maximum size of the read-ahead window.
pub(crate) const LARGEST_WINDOW_BYTES: u64 = 8 << 20;
/// With the largest window, a fetch has one to [`LARGEST_FETCH_STEPS`] times this size.
const FETCH_STEP_BYTES: u64 = LARGEST_WINDOW_BYTES / 2;
const LARGEST_FETCH_STEPS: u64 = 4;
/// A run that began inside the blob is often one column or record, so its window is only this fraction of its length.
const INNER_RUN_DIVISOR: u64 = 4;
/// A run of this length has the largest window and the largest fetches.
const LONG_RUN_BYTES: u64 = INNER_RUN_DIVISOR * LARGEST_WINDOW_BYTES;
/// Skipping this much does not shorten a run, because a request for each read would cost more than the skipped bytes.
const SHORT_GAP_BYTES: u64 = 64 << 10;
/// A blob up to this size is fetched whole if its first read has at least [`BULK_READ_BYTES`].
const WHOLE_BLOB_BYTES: u64 = 4 << 20;
/// A shorter first read may only inspect a header. This is the kernel's default read-ahead.
const BULK_READ_BYTES: u64 = 128 << 10;
/// Concurrent reads of a sequential reader may arrive out of order. They still count as sequential up to a distance of
/// two reads, within these limits. The kernel's largest read is 1 MiB.
const REORDER_TOLERANCE_BYTES: u64 = 1 << 20;
const LARGEST_REORDER_TOLERANCE_BYTES: u64 = 2 << 20;

/// Read-ahead decision for one read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ReadPlan {
    /// Whether the read continues the previous reads.
    pub(crate) sequential: bool,
    /// Range to prefetch now.
    pub(crate) ahead: Option<Range<u64>>,
    /// Prefetched data before this offset can be released.
    pub(crate) keep_from: u64,
}

/// Read-ahead policy of one reader: the window is proportional to the current *run* of sequential reads, so the bytes
/// that are fetched in vain are proportional to those that were read.
#[derive(Debug)]
pub(crate) struct ReadAhead {
    size_bytes: u64,
    expected: u64,
    window: u64,
    /// Bytes that the run has read, less those that it has skipped; at most [`LONG_RUN_BYTES`].
    run_bytes: u64,
    /// Whether the run began at offset 0. Such a run usually reads the whole blob, so its window grows faster.
    is_from_start: bool,
    fetched_to: u64,
    /// Bytes left to read, assuming that no byte is read twice.
    unread_bytes: u64,
    /// Whether the reader has announced that it reads in order.
    is_stream: bool,
}

impl ReadAhead {
    pub(crate) fn new(size_bytes: u64) -> Self {
        Self {
            size_bytes,
            expected: 0,
            window: 0,
            run_bytes: 0,
            is_from_start: true,
            fetched_to: 0,
            unread_bytes: size_bytes,
            is_stream: false,
        }
    }

    /// Expects sequential reads from `offset` to the end.
    pub(crate) fn stream_from(&mut self, offset: u64) {
        (self.expected, self.fetched_to, self.window) = (offset, offset, LARGEST_WINDOW_BYTES);
        self.unread_bytes = self.size_bytes.saturating_sub(offset);
        (self.run_bytes, self.is_stream) = (LONG_RUN_BYTES, true);
    }

    /// Records a read and returns the read-ahead plan. With the largest window, a fetch uses half of `free_bytes`, the
    /// unused read-ahead memory: a single reader needs few requests, and further readers still get a share.
    pub(crate) fn plan(&mut self, read: &Range<u64>, free_bytes: u64) -> ReadPlan {
        let mut plan = self.on_read(read);
        if self.window == LARGEST_WINDOW_BYTES
            && let Some(ahead) = &mut plan.ahead
        {
            let steps = (self.run_bytes.min(free_bytes / 2) / FETCH_STEP_BYTES).clamp(1, LARGEST_FETCH_STEPS);
            ahead.end = ahead.start.saturating_add(steps * FETCH_STEP_BYTES).min(self.size_bytes);
            self.fetched_to = ahead.end;
        }
        plan
    }

    /// Records a read and returns the plan that fills the window.
    fn on_read(&mut self, read: &Range<u64>) -> ReadPlan {
        let length = read.end - read.start;
        let tolerance = length.saturating_mul(2).clamp(REORDER_TOLERANCE_BYTES, LARGEST_REORDER_TOLERANCE_BYTES);
        let Some(run_bytes) = self.run_bytes_after(read, tolerance) else {
            (self.expected, self.fetched_to, self.window) = (read.end, read.end, 0);
            self.unread_bytes = self.size_bytes.saturating_sub(read.end);
            (self.run_bytes, self.is_from_start, self.is_stream) = (0, read.start == 0, false);
            return ReadPlan { sequential: false, ahead: None, keep_from: u64::MAX };
        };
        let is_fetched_whole = read.start == 0 && length >= BULK_READ_BYTES && self.size_bytes <= WHOLE_BLOB_BYTES;
        self.run_bytes = if is_fetched_whole { LONG_RUN_BYTES } else { run_bytes.min(LONG_RUN_BYTES) };
        let window = if self.is_from_start { self.run_bytes * 2 } else { self.run_bytes / INNER_RUN_DIVISOR };
        self.window = window.clamp(FIRST_WINDOW_BYTES, LARGEST_WINDOW_BYTES);
        // Retained cells use read-ahead memory, so retain more only for a read that has been overtaken.
        let usually_retained = if self.is_stream { 0 } else { REORDER_TOLERANCE_BYTES };
        let retained = if read.start > self.expected { tolerance } else { usually_retained };
        self.expected = self.expected.max(read.end);
        self.fetched_to = self.fetched_to.max(self.expected);
        let target = self.expected.saturating_add(self.window).min(self.size_bytes);
        let due = target.saturating_sub(self.fetched_to);
        // Prefetch at least half a window at a time, so that each request covers many cells.
        // `plan` enlarges every fetch of a stream, which can therefore keep its window full.
        let is_worthwhile = due >= self.window / 2 || target == self.size_bytes || self.is_stream;
        let ahead = (due > 0 && is_worthwhile).then_some(self.fetched_to..target);
        if ahead.is_some() {
            self.fetched_to = target;
        }
        self.unread_bytes = self.unread_bytes.saturating_sub(length);
        // Release everything once the file has been read, since it may stay open for a long time.
        let keep_from = if self.unread_bytes == 0 { u64::MAX } else { self.expected.saturating_sub(retained) };
        ReadPlan { sequential: true, ahead, keep_from }
    }

    /// Records that the read-ahead from `start` was skipped for lack of memory.
    pub(crate) fn postpone(&mut self, start: u64) {
        self.fetched_to = self.fetched_to.min(start);
    }

    /// Returns the length of the run with `read`, or `None` if the read does not continue it.
    fn run_bytes_after(&self, read: &Range<u64>, tolerance: u64) -> Option<u64> {
        let tolerance = if self.window == 0 { 0 } else { tolerance };
        if read.start.abs_diff(self.expected) > tolerance {
            return None;
        }
        let skipped = read.start.saturating_sub(self.expected).saturating_sub(SHORT_GAP_BYTES);
        self.run_bytes.saturating_add(read.end - read.start).checked_sub(skipped)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{prop_assert, proptest};

    use super::{FIRST_WINDOW_BYTES, LARGEST_WINDOW_BYTES, REORDER_TOLERANCE_BYTES, ReadAhead};

    const SIZE: u64 = 1 << 30;
    const READ: u64 = 128 << 10;
    const LARGE_READ: u64 = 1 << 20;

    #[test]
    fn read_ahead_keeps_nothing_once_the_whole_file_is_read() {
        let mut ahead = ReadAhead::new(4 * READ);
        let keeps = |ahead: &mut ReadAhead, number: u64| ahead.on_read(&(number * READ..(number + 1) * READ)).keep_from;
        assert_eq!([0, 1, 3].map(|number| keeps(&mut ahead, number)), [0; 3], "one read is still outstanding");
        assert_eq!(keeps(&mut ahead, 2), u64::MAX);
    }

    /// Reads `length` bytes at each offset, and returns the bytes that are fetched ahead.
    fn prefetched(ahead: &mut ReadAhead, offsets: impl Iterator<Item = u64>, length: u64) -> u64 {
        offsets.filter_map(|at| ahead.plan(&(at..at + length), SIZE).ahead).map(|range| range.end - range.start).sum()
    }

    #[test]
    fn strided_reads_end_even_a_long_run() {
        let mut ahead = ReadAhead::new(SIZE);
        prefetched(&mut ahead, (0..100).map(|number| number * LARGE_READ), LARGE_READ);
        let strided = prefetched(&mut ahead, (100..1000).map(|number| number * LARGE_READ), READ);
        assert!(strided <= 2 * super::LONG_RUN_BYTES, "{strided}");
    }

    #[test]
    fn short_gaps_stay_sequential() {
        let mut ahead = ReadAhead::new(SIZE);
        assert!((0..1000).all(|number| ahead.on_read(&(number * 16384..number * 16384 + 4096)).sequential));
    }

    #[test]
    fn unread_bytes_are_proportional_to_the_run() {
        for (start, factor) in [(0, 3), (SIZE / 2, 1)] {
            let mut ahead = ReadAhead::new(SIZE);
            for length in (1..400).map(|number| number * READ) {
                ahead.plan(&(start + length - READ..start + length), SIZE);
                assert!(ahead.fetched_to - start - length <= factor * length, "{start} + {length}");
            }
            assert_eq!(ahead.window, LARGEST_WINDOW_BYTES);
        }
    }

    #[test]
    fn the_window_grows_up_to_its_limit() {
        let mut ahead = ReadAhead::new(SIZE);
        assert_eq!(ahead.on_read(&(0..READ)).ahead, Some(READ..READ + FIRST_WINDOW_BYTES));
        let mut furthest = 0;
        for number in 1..400 {
            let read = number * READ..(number + 1) * READ;
            if let Some(range) = ahead.on_read(&read).ahead {
                furthest = furthest.max(range.end - read.end);
            }
        }
        assert_eq!(furthest, LARGEST_WINDOW_BYTES);
    }

    #[test]
    fn a_random_read_closes_the_window() {
        let mut ahead = ReadAhead::new(SIZE);
        ahead.on_read(&(0..READ));
        let far = 100 << 20;
        let plan = ahead.on_read(&(far..far + READ));
        assert!(!plan.sequential && plan.ahead.is_none());
        assert_eq!(ahead.on_read(&(2 * far..2 * far + READ)).ahead, None);
        let next = 2 * far + READ;
        assert!(ahead.on_read(&(next..next + READ)).ahead.is_some());
    }

    #[test]
    fn slightly_reordered_reads_stay_sequential() {
        let mut ahead = ReadAhead::new(SIZE);
        ahead.on_read(&(0..READ));
        assert!(ahead.on_read(&(2 * READ..3 * READ)).sequential);
        let plan = ahead.on_read(&(READ..2 * READ));
        assert!(plan.sequential && plan.keep_from <= READ);
    }

    #[test]
    fn swapped_large_reads_stay_sequential() {
        let mut ahead = ReadAhead::new(SIZE);
        ahead.on_read(&(0..LARGE_READ));
        let overtaking = ahead.on_read(&(2 * LARGE_READ..3 * LARGE_READ));
        assert!(overtaking.sequential && overtaking.keep_from <= LARGE_READ);
        assert!(ahead.on_read(&(LARGE_READ..2 * LARGE_READ)).sequential);
    }

    #[test]
    fn large_reads_from_the_start_need_few_fetches() {
        let mut ahead = ReadAhead::new(8 * LARGE_READ);
        let plans = (0..8).map(|number| ahead.on_read(&(number * LARGE_READ..(number + 1) * LARGE_READ)));
        let fetched: Vec<_> = plans.filter_map(|plan| plan.ahead).collect();
        assert_eq!(fetched, [1..3, 3..6, 6..8].map(|reads| reads.start * LARGE_READ..reads.end * LARGE_READ));
    }

    #[test]
    fn small_blob_is_fetched_whole_unless_only_its_header_is_read() {
        let first = |length| ReadAhead::new(2 * LARGE_READ).on_read(&(0..length)).ahead;
        assert_eq!(first(READ), Some(READ..2 * LARGE_READ));
        assert_eq!(first(4096), Some(4096..4096 + FIRST_WINDOW_BYTES));
    }

    #[test]
    fn announced_range_is_fetched_with_its_first_read() {
        let (mut ahead, start) = (ReadAhead::new(SIZE), SIZE - LARGEST_WINDOW_BYTES);
        ahead.stream_from(start);
        assert_eq!(ahead.on_read(&(start..start + READ)).ahead, Some(start + READ..SIZE));
    }

    #[test]
    fn stream_retains_nothing_that_it_has_read() {
        let mut ahead = ReadAhead::new(SIZE);
        ahead.stream_from(0);
        assert_eq!(ahead.on_read(&(0..LARGE_READ)).keep_from, LARGE_READ);
    }

    #[test]
    fn stream_keeps_its_window_full() {
        let (mut ahead, mut fetched_to) = (ReadAhead::new(SIZE), 0);
        ahead.stream_from(0);
        for read in (0..64).map(|number| number * LARGE_READ..(number + 1) * LARGE_READ) {
            fetched_to = ahead.plan(&read, SIZE).ahead.map_or(fetched_to, |range| range.end);
            assert!((LARGEST_WINDOW_BYTES..3 * LARGEST_WINDOW_BYTES).contains(&(fetched_to - read.end)), "{read:?}");
        }
    }

    #[test]
    fn fetches_of_a_stream_grow_with_the_free_memory() {
        for (free_bytes, expected) in [(0, 16), (24 << 20, 6), (SIZE, 4)] {
            let mut ahead = ReadAhead::new(64 * LARGE_READ);
            ahead.stream_from(0);
            let reads = (0..64).map(|number| number * LARGE_READ..(number + 1) * LARGE_READ);
            let fetched: Vec<_> = reads.filter_map(|read| ahead.plan(&read, free_bytes).ahead).collect();
            assert_eq!(fetched.len(), expected);
            assert_eq!(fetched.iter().map(|range| range.end - range.start).sum::<u64>(), 63 * LARGE_READ);
        }
    }

    #[test]
    fn postponed_read_ahead_is_planned_again() {
        let mut ahead = ReadAhead::new(SIZE);
        let first = ahead.on_read(&(0..READ)).ahead.unwrap();
        ahead.postpone(first.start);
        assert_eq!(ahead.on_read(&(READ..2 * READ)).ahead.unwrap().start, 2 * READ);
    }

    proptest! {
        #[test]
        fn a_sequential_reader_finds_everything_fetched_once(reads in proptest::collection::vec(1..(3 * READ), 1..200)) {
            let size = reads.iter().sum::<u64>() - 1;
            let mut ahead = ReadAhead::new(size);
            let (mut position, mut fetched_to) = (0, 0);
            for length in reads {
                let read = position..(position + length).min(size);
                position = read.end;
                let plan = ahead.on_read(&read);
                prop_assert!(plan.sequential);
                prop_assert!(position == size || plan.keep_from <= position.saturating_sub(REORDER_TOLERANCE_BYTES));
                if let Some(range) = plan.ahead {
                    prop_assert!(range.start >= position && range.start >= fetched_to && range.end <= size);
                    prop_assert!(range.end - position <= LARGEST_WINDOW_BYTES);
                    fetched_to = range.end;
                }
            }
            prop_assert!(fetched_to == size || position == size);
        }
    }
}
