//! The supported round trip, and the timeouts that derive from it.
//!
//! A timeout that only ends a wait is a multiple of the limit. One that also delays a failover is short on a fast
//! network, and grows with the measured delay.

use std::time::Duration;

use tokio::time::Instant;

/// The longest round trip between two hosts that only makes a cluster slow. It includes the queues of a busy link.
pub const SUPPORTED_ROUND_TRIP: Duration = Duration::from_secs(2);
/// Timeout for one exchange on an open connection. The margin is for the peer's own work.
pub const RESPONSE_TIMEOUT: Duration = Duration::from_millis(SUPPORTED_ROUND_TRIP.as_secs() * 1250);
/// Timeout for a call that may have to open a connection and a stream first.
pub const CALL_TIMEOUT: Duration = round_trips(5);

/// Time for which a delay is remembered. It is forgotten after at most twice as long.
const MEMORY: Duration = Duration::from_secs(10);
/// Number of round trips by which a timeout grows. A call on a new connection needs three, and a leader's
/// acknowledgement is up to two old.
pub(super) const ALLOWED_ROUND_TRIPS: u32 = 3;

/// Returns the time that `count` round trips may take.
pub const fn round_trips(count: u32) -> Duration {
    SUPPORTED_ROUND_TRIP.saturating_mul(count)
}

/// The longest recent delay of a link. Only a later measurement replaces it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RecentDelay {
    /// The start of the current period of [`MEMORY`].
    since: Option<Instant>,
    current: Duration,
    previous: Duration,
}

impl RecentDelay {
    /// Records a delay that ended at `now`. Ignores one above [`RESPONSE_TIMEOUT`], which was an outage or a pause.
    pub fn record(&mut self, delay: Duration, now: Instant) {
        if delay > RESPONSE_TIMEOUT {
            return;
        }
        let age = self.since.map_or(Duration::MAX, |since| now.saturating_duration_since(since));
        if age >= MEMORY {
            let previous = if age < 2 * MEMORY { self.current } else { Duration::ZERO };
            *self = Self { since: Some(now), current: Duration::ZERO, previous };
        }
        self.current = self.current.max(delay);
    }

    /// Returns the timeout on this link for a wait that is limited to `timeout` on a fast one.
    pub fn extend(&self, timeout: Duration) -> Duration {
        timeout.saturating_add(ALLOWED_ROUND_TRIPS * self.current.max(self.previous))
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, Instant, MEMORY, RESPONSE_TIMEOUT, RecentDelay};

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn timeout_grows_with_a_delay_until_faster_ones_have_replaced_it() {
        let (mut delay, start) = (RecentDelay::default(), Instant::now());
        assert_eq!(delay.extend(SECOND), SECOND);
        delay.record(SECOND, start);
        delay.record(Duration::ZERO, start + MEMORY);
        assert_eq!(delay.extend(SECOND), 4 * SECOND);
        delay.record(Duration::ZERO, start + 2 * MEMORY);
        assert_eq!(delay.extend(SECOND), SECOND);
    }

    #[test]
    fn outage_does_not_extend_a_timeout() {
        let mut delay = RecentDelay::default();
        delay.record(RESPONSE_TIMEOUT + SECOND, Instant::now());
        assert_eq!(delay.extend(SECOND), SECOND);
    }
}
