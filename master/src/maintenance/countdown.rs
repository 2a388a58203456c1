//! Estimates the time that a job still needs.

use std::collections::VecDeque;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// The period over which the rate is measured.
const WINDOW: Duration = Duration::from_mins(1);
/// Minimum interval between samples.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

/// Recent samples of a job's remaining work.
#[derive(Debug, Default)]
pub(crate) struct Countdown(Mutex<VecDeque<(Instant, u64)>>);

impl Countdown {
    /// Records the remaining work, and returns the seconds until it ends at its recent rate of decline.
    pub(crate) fn record(&self, now: Instant, remaining: u64) -> Option<u64> {
        let mut samples = self.0.lock();
        samples
            .retain(|(at, then)| now.saturating_duration_since(*at) <= WINDOW && *then >= remaining && remaining > 0);
        if samples.back().is_none_or(|(at, _)| now >= *at + SAMPLE_INTERVAL) {
            samples.push_back((now, remaining));
        }
        let (at, then) = *samples.front()?;
        let scaled = u128::from(remaining) * now.saturating_duration_since(at).as_millis();
        u64::try_from(scaled.checked_div(u128::from(then - remaining))?.div_ceil(1000)).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::{Countdown, Duration, Instant};

    #[test]
    fn only_shrinking_work_has_a_remaining_time() {
        let (countdown, start) = (Countdown::default(), Instant::now());
        let samples = [(0, 100), (10, 80), (11, 500), (21, 400), (100, 400), (101, 0)];
        let left =
            samples.map(|(seconds, remaining)| countdown.record(start + Duration::from_secs(seconds), remaining));
        assert_eq!(left, [None, Some(40), None, Some(40), None, None]);
    }
}
