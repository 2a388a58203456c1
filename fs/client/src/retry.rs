//! Paces and logs the attempts of a retried operation.

use std::fmt::Display;
use std::time::Duration;

use tokio::time::{Instant, sleep_until};

/// First delay between two attempts.
const INITIAL_DELAY: Duration = Duration::from_millis(20);
/// Longest delay between two attempts.
const MAX_DELAY: Duration = Duration::from_millis(500);

/// Exponential backoff with jitter, so that clients do not retry simultaneously.
#[derive(Debug)]
pub(crate) struct Backoff {
    next: Duration,
}

impl Backoff {
    pub(crate) fn new() -> Self {
        Self { next: INITIAL_DELAY }
    }

    /// Returns the next delay. `jitter`, from 0 to 1, selects a value between half the nominal delay and all of it.
    fn step(&mut self, jitter: f64) -> Duration {
        let delay = self.next.mul_f64(0.5 + jitter / 2.0);
        self.next = (self.next * 2).min(MAX_DELAY);
        delay
    }

    /// Sleeps until the next attempt.
    pub(crate) async fn pause(&mut self) {
        sleep_until(self.next_attempt()).await;
    }

    fn next_attempt(&mut self) -> Instant {
        Instant::now() + self.step(rand::random_range(0.0..1.0))
    }

    /// Sleeps until the next attempt. Returns false immediately if that attempt would start after `deadline`.
    pub(crate) async fn wait(&mut self, deadline: Instant) -> bool {
        let attempt = self.next_attempt();
        if attempt >= deadline {
            return false;
        }
        sleep_until(attempt).await;
        true
    }
}

/// Logs the failures of a retried operation: the first as a warning, and the following ones at debug level.
#[derive(Debug, Default)]
pub(crate) struct RetryLog {
    is_failing: bool,
}

impl RetryLog {
    pub(crate) fn record_failure(&mut self, message: impl Display, error: &impl Display) {
        if std::mem::replace(&mut self.is_failing, true) {
            tracing::debug!(%error, "{message}; retrying");
        } else {
            tracing::warn!(%error, "{message}; retrying");
        }
    }

    pub(crate) fn record_success(&mut self) {
        self.is_failing = false;
    }
}

#[cfg(test)]
mod tests {
    use super::{Backoff, INITIAL_DELAY, MAX_DELAY};

    #[test]
    fn backoff_doubles_up_to_its_limit() {
        let mut backoff = Backoff::new();
        assert_eq!(backoff.step(1.0), INITIAL_DELAY);
        assert_eq!(backoff.step(0.0), INITIAL_DELAY);
        assert_eq!(backoff.step(1.0), INITIAL_DELAY * 4);
        for _ in 0..8 {
            backoff.step(0.5);
        }
        assert_eq!(backoff.step(1.0), MAX_DELAY);
    }
}
