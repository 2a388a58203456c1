use std::time::Duration;

use tokio::time::{Instant, sleep_until};

/// A throttle that limits the average rate of one task.
pub(crate) struct Throttle {
    start: Instant,
    bytes_per_second: u64,
}

impl Throttle {
    /// Starts the clock. A rate of 0 means no limit.
    pub(crate) fn start(bytes_per_second: u64) -> Self {
        Self { start: Instant::now(), bytes_per_second }
    }

    /// Waits until the rate allows a total of `bytes` since the start.
    pub(crate) async fn wait(&self, bytes: u64) {
        if self.bytes_per_second > 0 {
            sleep_until(self.start + self.time_for(bytes)).await;
        }
    }

    fn time_for(&self, bytes: u64) -> Duration {
        let microseconds = u128::from(bytes) * 1_000_000 / u128::from(self.bytes_per_second.max(1));
        Duration::from_micros(u64::try_from(microseconds).unwrap_or(u64::MAX))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::Instant;

    use super::Throttle;

    #[tokio::test(start_paused = true)]
    async fn throttle_enforces_average_rate() {
        let start = Instant::now();
        let throttle = Throttle::start(1000);
        throttle.wait(500).await;
        assert_eq!(start.elapsed(), Duration::from_millis(500));
        throttle.wait(400).await;
        throttle.wait(2500).await;
        assert_eq!(start.elapsed(), Duration::from_millis(2500));
        Throttle::start(0).wait(u64::MAX).await;
        assert_eq!(start.elapsed(), Duration::from_millis(2500));
    }
}
