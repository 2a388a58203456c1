use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

/// Number of log index samples kept per grace period.
const MARKS_PER_PERIOD: u32 = 32;

/// Tracks the log index that was applied one grace period ago, using only this master's monotonic clock. An election
/// restarts the period for all deletions.
#[derive(Debug, Default)]
pub struct Grace {
    marks: VecDeque<(Instant, u64)>,
    past: u64,
}

impl Grace {
    /// Records the index applied at `now`, and returns the highest index whose grace period has expired. A change of
    /// `period` applies to every index that has not expired yet.
    pub fn note(&mut self, now: Instant, applied_index: u64, period: Duration) -> u64 {
        while let Some(&(at, index)) = self.marks.front() {
            if now.saturating_duration_since(at) < period {
                break;
            }
            self.past = index;
            self.marks.pop_front();
        }
        let spacing = period / MARKS_PER_PERIOD;
        if self.marks.back().is_none_or(|(at, _)| now.saturating_duration_since(*at) >= spacing) {
            self.marks.push_back((now, applied_index));
        }
        self.past
    }
}

#[cfg(test)]
mod tests {
    use super::Grace;
    use std::time::Duration;
    use tokio::time::Instant;

    const TEN_SECONDS: Duration = Duration::from_secs(10);

    #[test]
    fn a_period_that_changes_counts_for_what_is_not_past_yet() {
        let start = Instant::now();
        let mut grace = Grace::default();
        let mut at = |seconds, applied, period| grace.note(start + Duration::from_secs(seconds), applied, period);
        assert_eq!(at(0, 5, TEN_SECONDS), 0);
        assert_eq!(at(10, 9, 6 * TEN_SECONDS), 0, "the longer period should apply");
        assert_eq!(at(20, 12, TEN_SECONDS), 9, "the shorter period should apply again");
        assert_eq!(at(21, 13, 6 * TEN_SECONDS), 9, "an expired index must stay expired");
    }

    #[test]
    fn an_index_is_past_when_it_was_applied_a_period_ago() {
        let start = Instant::now();
        let mut grace = Grace::default();
        let mut at = |seconds, applied| grace.note(start + Duration::from_secs(seconds), applied, TEN_SECONDS);
        assert_eq!(at(0, 5), 0);
        assert_eq!(at(1, 9), 0);
        assert_eq!(at(9, 20), 0);
        assert_eq!(at(10, 21), 5);
        assert_eq!(at(11, 30), 9);
        assert_eq!(at(100, 40), 30);
    }

    #[test]
    fn marks_are_bounded() {
        let start = Instant::now();
        let mut grace = Grace::default();
        for millisecond in 0..60_000 {
            grace.note(start + Duration::from_millis(millisecond), millisecond, TEN_SECONDS);
            assert!(grace.marks.len() <= 34);
        }
    }
}
