use std::time::Duration;

const INITIAL_DELAY_MS: u64 = 50;
const MAX_DELAY_MS: u64 = 2_000;

/// Exponential backoff with jitter, so that nodes that lost the same master do not all retry at the same time.
pub(super) struct Backoff {
    ceiling_ms: u64,
}

impl Backoff {
    pub(super) fn new() -> Self {
        Self { ceiling_ms: INITIAL_DELAY_MS }
    }

    /// Returns the next delay, which `random` selects between half of the current ceiling and the full ceiling.
    pub(super) fn next(&mut self, random: u64) -> Duration {
        let ceiling_ms = self.ceiling_ms;
        self.ceiling_ms = (ceiling_ms * 2).min(MAX_DELAY_MS);
        Duration::from_millis(ceiling_ms - random % (ceiling_ms / 2 + 1))
    }
}

#[cfg(test)]
mod tests {
    use super::{Backoff, INITIAL_DELAY_MS, MAX_DELAY_MS};

    #[test]
    fn delay_doubles_up_to_limit() {
        let mut backoff = Backoff::new();
        let waits: Vec<u128> = (0..10).map(|_| backoff.next(0).as_millis()).collect();
        assert_eq!(waits[..3], [INITIAL_DELAY_MS, INITIAL_DELAY_MS * 2, INITIAL_DELAY_MS * 4].map(u128::from));
        assert_eq!(waits[9], u128::from(MAX_DELAY_MS));
    }

    #[test]
    fn delay_is_at_least_half_the_ceiling() {
        for random in 0..200 {
            let wait = Backoff::new().next(random).as_millis();
            assert!((u128::from(INITIAL_DELAY_MS / 2)..=u128::from(INITIAL_DELAY_MS)).contains(&wait));
        }
    }
}
