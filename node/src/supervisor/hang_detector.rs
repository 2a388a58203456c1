use std::time::Duration;

use crate::devices::HANG_TIMEOUT;

/// Time without progress after which new segments avoid a device.
const STALL_TIMEOUT: Duration = Duration::from_secs(1);
/// Time without a sync of the store after which a disk counts as hung although it completes other writes.
const STARVATION_TIMEOUT: Duration = Duration::from_mins(2);

/// Counters that advance while a disk works.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct DiskProgress {
    pub(super) store_syncs: u64,
    pub(super) disk_writes: Option<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    Busy,
    Stalled,
    /// Holds the time without progress.
    Hung(Duration),
}

/// Distinguishes a busy disk from a hung one while a probe is outstanding. It adds up ticks instead of reading a
/// clock, so a pause of the whole process does not count.
#[derive(Debug, Default)]
pub(super) struct HangDetector {
    seen: DiskProgress,
    without_sync: Duration,
    without_write: Duration,
}

impl HangDetector {
    pub(super) fn tick(&mut self, interval: Duration, progress: DiskProgress) -> Verdict {
        let has_synced = progress.store_syncs != self.seen.store_syncs;
        let has_written = has_synced || progress.disk_writes != self.seen.disk_writes;
        self.seen = progress;
        self.without_sync = if has_synced { Duration::ZERO } else { self.without_sync + interval };
        self.without_write = if has_written { Duration::ZERO } else { self.without_write + interval };
        if self.without_write >= HANG_TIMEOUT || self.without_sync >= STARVATION_TIMEOUT {
            Verdict::Hung(self.without_sync)
        } else if self.without_sync >= STALL_TIMEOUT {
            Verdict::Stalled
        } else {
            Verdict::Busy
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{DiskProgress, HangDetector, Verdict};

    /// Returns the second of the first hour in which the disk is declared hung.
    fn hung_at(progress: impl Fn(u64) -> DiskProgress) -> Option<u64> {
        let mut detector = HangDetector::default();
        (1..3_600).find(|second| matches!(detector.tick(Duration::from_secs(1), progress(*second)), Verdict::Hung(_)))
    }

    #[test]
    fn disk_without_progress_is_hung() {
        assert_eq!(hung_at(|_| DiskProgress::default()), Some(15));
        assert_eq!(hung_at(|second| DiskProgress { store_syncs: 0, disk_writes: Some(second.min(40)) }), Some(55));
    }

    #[test]
    fn disk_with_slow_syncs_is_never_hung() {
        assert_eq!(hung_at(|second| DiskProgress { store_syncs: second / 14, disk_writes: None }), None);
        assert_eq!(hung_at(|second| DiskProgress { store_syncs: second / 100, disk_writes: Some(second) }), None);
    }

    #[test]
    fn writes_of_other_processes_only_delay_the_verdict() {
        assert_eq!(hung_at(|second| DiskProgress { store_syncs: 0, disk_writes: Some(second) }), Some(120));
    }
}
