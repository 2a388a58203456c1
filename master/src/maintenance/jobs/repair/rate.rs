use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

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
