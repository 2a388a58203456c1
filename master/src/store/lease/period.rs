//! The period of the lease, which grows with the time that its writes take to commit.

use std::collections::VecDeque;
use std::time::Duration;

use cairn_proto::transport::round_trips;

use crate::store::LeaseOptions;

/// Number of commits that fit into a period. The lease must outlast two, because it is measured from a proposal until
/// the next one has applied. The others are the margin for a lost packet.
const COMMITS_PER_PERIOD: u32 = 5;
/// The longest period that slow commits cause. A commit waits for the previous request, and so takes two round trips.
const MAX_PERIOD: Duration = round_trips(8);
/// Number of commits that are remembered.
const REMEMBERED_COMMITS: usize = 40;

/// The durations of a leader's recent writes of the lease.
#[derive(Debug, Clone, Default)]
pub(super) struct CommitTimes(VecDeque<Duration>);

impl CommitTimes {
    pub(super) fn record(&mut self, time: Duration) {
        self.0.truncate(REMEMBERED_COMMITS - 1);
        self.0.push_front(time);
    }

    /// Returns the period for the next write, in whole milliseconds. The first write keeps the `inherited` period.
    ///
    /// A single slow commit counts only for the next write, so that an outage does not delay a later failover.
    pub(super) fn period(&self, options: LeaseOptions, inherited: Duration) -> Duration {
        let mut times: Vec<Duration> = self.0.iter().copied().collect();
        times.sort_unstable();
        let slow = self.0.front().max(times.iter().nth_back(1));
        let period = slow.map_or(inherited, |slow| slow.saturating_mul(COMMITS_PER_PERIOD)).min(MAX_PERIOD);
        Duration::from_millis(u64::try_from(period.max(options.period).as_millis()).unwrap_or(u64::MAX))
    }
}

/// Returns the time for which a holder serves under a lease of this `period`.
///
/// Contenders of every release wait for the period and a fixed buffer. So the holder of a longer lease stops early, and
/// the clocks may drift by the same ratio as with the configured period.
pub(super) fn serving_time(options: LeaseOptions, period: Duration) -> Duration {
    if period <= options.period {
        return period;
    }
    (period + options.buffer).mul_f64(options.period.div_duration_f64(options.period + options.buffer))
}

#[cfg(test)]
mod tests {
    use super::{CommitTimes, Duration, LeaseOptions, MAX_PERIOD, REMEMBERED_COMMITS, round_trips, serving_time};

    fn period_after(commits_ms: impl IntoIterator<Item = u64>) -> u64 {
        let mut times = CommitTimes::default();
        commits_ms.into_iter().for_each(|ms| times.record(Duration::from_millis(ms)));
        times.period(LeaseOptions::default(), Duration::from_secs(7)).as_secs()
    }

    #[test]
    fn period_follows_repeated_slow_commits_but_not_one_outage() {
        assert_eq!(period_after([]), 7);
        assert_eq!(period_after([1, 1]), 2);
        assert_eq!(period_after([1, 9000]), MAX_PERIOD.as_secs());
        assert_eq!(period_after([9000, 1]), 2);
        assert_eq!(period_after([1000, 2000, 1]), 5);
        assert_eq!(period_after([1000, 2000].into_iter().chain([1; REMEMBERED_COMMITS])), 2);
    }

    #[test]
    fn longest_lease_outlasts_two_commits_at_the_supported_round_trip() {
        assert!(serving_time(LeaseOptions::default(), MAX_PERIOD) > round_trips(4));
    }
}
