//! Flow control for background transfers, which yield to other traffic on a slow link.
//!
//! TCP fills the queue of a link until packets are lost, and every other packet waits in that queue. A background
//! transfer instead sends less whenever the round trip has grown, whichever traffic has caused that.

use std::time::Duration;

use tokio::time::Instant;

use super::CONNECTION_WINDOW_BYTES;

/// The queueing delay above which the window shrinks.
const TARGET_DELAY: Duration = Duration::from_millis(50);
/// The smallest window, with which a transfer still advances on a link that others keep full.
const MIN_BYTES: u32 = 16 << 10;
/// The window of a new transfer, and of a new HTTP/2 connection.
const FIRST_BYTES: u32 = 64 << 10;
/// Time for which the shortest round trip is remembered, because a route may change. It is forgotten after twice as long.
const BASE_MEMORY: Duration = Duration::from_mins(2);
/// Time without a measurement after which the earlier ones are void.
const IDLE_AFTER: Duration = Duration::from_secs(30);

/// The number of bytes that a background transfer may send in one round trip.
#[derive(Debug, Clone, Copy)]
pub struct BackgroundWindow {
    bytes: u32,
    /// Whether a queue has appeared yet. The window doubles until then.
    has_met_queue: bool,
    measured_at: Option<Instant>,
    /// The shortest round trip of the current period of [`BASE_MEMORY`], and the start of that period.
    shortest: Option<(Duration, Instant)>,
    shortest_before: Duration,
}

impl Default for BackgroundWindow {
    fn default() -> Self {
        Self {
            bytes: FIRST_BYTES,
            has_met_queue: false,
            measured_at: None,
            shortest: None,
            shortest_before: Duration::MAX,
        }
    }
}

impl BackgroundWindow {
    /// Returns the size of the window.
    pub fn bytes(&self) -> u32 {
        self.bytes
    }

    /// Adjusts the window to a `round_trip` that ended at `now`. Measurements must not overlap.
    pub fn record(&mut self, round_trip: Duration, now: Instant) {
        if self.measured_at.is_some_and(|at| now.saturating_duration_since(at) > IDLE_AFTER + round_trip) {
            *self = Self::default();
        }
        self.measured_at = Some(now);
        let is_queued = round_trip > self.base(round_trip, now) + TARGET_DELAY;
        self.has_met_queue |= is_queued;
        let bytes = match (is_queued, self.has_met_queue) {
            (true, _) => self.bytes / 2,
            (false, true) => self.bytes + self.bytes / 4,
            (false, false) => self.bytes * 2,
        };
        self.bytes = bytes.clamp(MIN_BYTES, CONNECTION_WINDOW_BYTES);
    }

    /// Returns the round trip of the empty link, which is the shortest recent one.
    fn base(&mut self, round_trip: Duration, now: Instant) -> Duration {
        let (shortest, since) = self.shortest.get_or_insert((round_trip, now));
        if now.saturating_duration_since(*since) >= BASE_MEMORY {
            (self.shortest_before, *shortest, *since) = (*shortest, round_trip, now);
        }
        *shortest = round_trip.min(*shortest);
        self.shortest_before.min(*shortest)
    }
}

#[cfg(test)]
mod tests {
    use super::{BASE_MEMORY, BackgroundWindow, CONNECTION_WINDOW_BYTES, Duration, Instant, MIN_BYTES};

    const NEAR: Duration = Duration::from_millis(10);
    const FAR: Duration = Duration::from_secs(1);

    /// Runs a transfer for `time` on a link with this rate and round trip. Returns the last windows and round trips.
    fn transfer(
        (window, now): &mut (BackgroundWindow, Instant),
        time: Duration,
        bytes_per_second: u32,
        empty: Duration,
    ) -> Vec<(u32, Duration)> {
        let (end, mut seen) = (*now + time, Vec::new());
        while *now < end {
            let round_trip = empty.max(Duration::from_secs(window.bytes().into()) / bytes_per_second);
            *now += round_trip;
            window.record(round_trip, *now);
            seen.push((window.bytes(), round_trip));
        }
        seen.split_off(seen.len() - 10)
    }

    fn idle_link(round_trip: Duration) -> (BackgroundWindow, Instant) {
        let (mut window, now) = (BackgroundWindow::default(), Instant::now());
        window.record(round_trip, now);
        (window, now)
    }

    #[test]
    fn slow_link_is_used_but_its_queue_stays_short() {
        let last = transfer(&mut idle_link(NEAR), Duration::from_secs(10), 1_250_000, NEAR);
        assert!(last.iter().all(|(_, round_trip)| *round_trip > NEAR && *round_trip < 10 * NEAR), "{last:?}");
    }

    #[test]
    fn distance_alone_does_not_limit_the_window() {
        let last = transfer(&mut idle_link(FAR), Duration::from_secs(30), u32::MAX, FAR);
        assert_eq!(last[0].0, CONNECTION_WINDOW_BYTES);
    }

    #[test]
    fn window_yields_to_a_queue_of_others_but_not_permanently() {
        let mut link = idle_link(NEAR);
        assert_eq!(transfer(&mut link, BASE_MEMORY, u32::MAX, FAR)[0].0, MIN_BYTES);
        assert_eq!(transfer(&mut link, 2 * BASE_MEMORY, u32::MAX, FAR)[0].0, CONNECTION_WINDOW_BYTES);
    }
}
