//! The delays between the attempts of a retried operation.

use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use tokio::time::{Instant, sleep_until};

/// Bounds of the delay between two attempts of a client's request.
const FIRST_REQUEST_DELAY: Duration = Duration::from_millis(20);
const MAX_REQUEST_DELAY: Duration = Duration::from_millis(500);

/// A delay that doubles with each attempt, up to a limit.
#[derive(Debug)]
pub struct Backoff {
    first: Duration,
    max: Duration,
    next: Duration,
}

impl Backoff {
    /// Creates a backoff whose delays grow from `first` to `max`.
    pub const fn new(first: Duration, max: Duration) -> Self {
        Self { first, max, next: first }
    }

    /// Creates the backoff for a client's request.
    pub const fn for_request() -> Self {
        Self::new(FIRST_REQUEST_DELAY, MAX_REQUEST_DELAY)
    }

    /// Returns to the first delay.
    pub fn reset(&mut self) {
        self.next = self.first;
    }

    /// Returns the next delay, without jitter.
    pub fn next_delay(&mut self) -> Duration {
        let delay = self.next;
        self.next = (delay * 2).min(self.max);
        delay
    }

    /// Sleeps for between half of the next delay and all of it, so that peers do not retry simultaneously.
    pub async fn pause(&mut self) {
        sleep_until(self.next_attempt()).await;
    }

    /// Like [`Self::pause`], but returns false immediately if the pause would not end before `deadline`.
    pub async fn wait(&mut self, deadline: Instant) -> bool {
        let attempt = self.next_attempt();
        if attempt >= deadline {
            return false;
        }
        sleep_until(attempt).await;
        true
    }

    fn next_attempt(&mut self) -> Instant {
        let [random, ..] = RandomState::new().hash_one(0).to_le_bytes();
        let half = self.next_delay() / 2;
        Instant::now() + half + half * u32::from(random) / u32::from(u8::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::{Backoff, Duration, Instant};

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn delay_doubles_up_to_its_limit_until_a_reset() {
        let mut backoff = Backoff::new(SECOND, 5 * SECOND);
        assert_eq!([(); 5].map(|()| backoff.next_delay().as_secs()), [1, 2, 4, 5, 5]);
        backoff.reset();
        assert_eq!(backoff.next_delay(), SECOND);
    }

    #[tokio::test(start_paused = true)]
    async fn jitter_varies_between_half_the_delay_and_all_of_it() {
        let (mut backoff, now) = (Backoff::new(SECOND, SECOND), Instant::now());
        let delays = [(); 100].map(|()| backoff.next_attempt() - now);
        assert!(delays.iter().all(|delay| (SECOND / 2..=SECOND).contains(delay)));
        assert!(delays.iter().any(|delay| *delay != delays[0]));
        assert!(!backoff.wait(now + SECOND / 2).await);
        assert!(backoff.wait(now + 2 * SECOND).await);
    }
}
