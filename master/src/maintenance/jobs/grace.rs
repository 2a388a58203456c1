use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

/// Number of log index samples kept per grace period.
const SAMPLES_PER_PERIOD: u32 = 32;

/// Tracks the log index that was applied one grace period ago, using only this master's monotonic clock. An election
/// restarts the period for all deletions.
#[derive(Debug, Default)]
pub(crate) struct GraceTracker {
    samples: VecDeque<(Instant, u64)>,
    expired_index: u64,
}

impl GraceTracker {
    /// Records that the grace period of all indexes up to `index` is known to be over.
    pub(crate) fn expire_through(&mut self, index: u64) {
        self.expired_index = self.expired_index.max(index);
    }

    /// Records the index applied at `now`, and returns the highest index whose grace period has expired. A change of
    /// `period` applies to every index that has not expired yet.
    pub(crate) fn advance(&mut self, now: Instant, applied_index: u64, period: Duration) -> u64 {
        while let Some(&(at, index)) = self.samples.front() {
            if now.saturating_duration_since(at) < period {
                break;
            }
            self.expire_through(index);
            self.samples.pop_front();
        }
        let spacing = period / SAMPLES_PER_PERIOD;
        if self.samples.back().is_none_or(|(at, _)| now.saturating_duration_since(*at) >= spacing) {
            self.samples.push_back((now, applied_index));
        }
        self.expired_index
    }
}

#[cfg(test)]
mod tests {
    use super::GraceTracker;
    use std::time::Duration;
    use tokio::time::Instant;

    const TEN_SECONDS: Duration = Duration::from_secs(10);

    #[test]
    fn changed_period_applies_to_unexpired_indexes() {
        let start = Instant::now();
        let mut grace = GraceTracker::default();
        let mut at = |seconds, applied, period| grace.advance(start + Duration::from_secs(seconds), applied, period);
        assert_eq!(at(0, 5, TEN_SECONDS), 0);
        assert_eq!(at(10, 9, 6 * TEN_SECONDS), 0, "the longer period should apply");
        assert_eq!(at(20, 12, TEN_SECONDS), 9, "the shorter period should apply again");
        assert_eq!(at(21, 13, 6 * TEN_SECONDS), 9, "an expired index must stay expired");
    }

    #[test]
    fn index_expires_one_period_after_it_was_applied() {
        let start = Instant::now();
        let mut grace = GraceTracker::default();
        let mut at = |seconds, applied| grace.advance(start + Duration::from_secs(seconds), applied, TEN_SECONDS);
        assert_eq!(at(0, 5), 0);
        assert_eq!(at(1, 9), 0);
        assert_eq!(at(9, 20), 0);
        assert_eq!(at(10, 21), 5);
        assert_eq!(at(11, 30), 9);
        assert_eq!(at(100, 40), 30);
    }

    #[test]
    fn sample_count_is_bounded() {
        let start = Instant::now();
        let mut grace = GraceTracker::default();
        for millisecond in 0..60_000 {
            grace.advance(start + Duration::from_millis(millisecond), millisecond, TEN_SECONDS);
            assert!(grace.samples.len() <= 34);
        }
    }
}
