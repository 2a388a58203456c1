//! Lets the date follow the masters' wall clocks only as far as the monotonic clock allows.

use std::time::Duration;

use tokio::time::Instant;

use super::records::{TOLERANCE_MS, signed};
use crate::state::settings_record::whole_ms;

/// The date may run faster or slower than the monotonic clock by one part in this many.
const SLEW_DIVISOR: u32 = 10;
/// Time for which the wall clocks must differ from the date before it steps.
const STEP_DELAY: Duration = Duration::from_secs(30);

/// The date of one election, without its steps. It stays within the tolerance of a line that cannot jump.
#[derive(Debug)]
pub(super) struct Pace {
    start: Instant,
    /// The value of the line at `start`.
    origin_ms: i64,
    latest_ms: i64,
    adjusted_at: Instant,
    differs_since: Option<Instant>,
}

impl Pace {
    pub(super) fn new(start: Instant, origin_ms: i64) -> Self {
        Self { start, origin_ms, latest_ms: origin_ms, adjusted_at: start, differs_since: None }
    }

    fn line_ms(&self, now: Instant) -> i64 {
        self.origin_ms + signed(whole_ms(now - self.start))
    }

    /// Returns the date, which never goes back. It is the `agreed_ms` if that is near the line.
    pub(super) fn date_ms(&mut self, now: Instant, agreed_ms: Option<i64>) -> i64 {
        let line_ms = self.line_ms(now);
        let date_ms = agreed_ms.filter(|agreed| agreed.abs_diff(line_ms) <= TOLERANCE_MS).unwrap_or(line_ms);
        self.latest_ms = self.latest_ms.max(date_ms);
        self.latest_ms
    }

    /// Returns the step that would lead to `agreed_ms`, or 0 if none is needed.
    pub(super) fn step_ms(&self, now: Instant, agreed_ms: Option<i64>) -> i64 {
        agreed_ms.map(|agreed| agreed - self.line_ms(now)).filter(|it| it.unsigned_abs() > TOLERANCE_MS).unwrap_or(0)
    }

    /// Moves the line towards `agreed_ms`. Returns true if that has been out of reach for long enough to step.
    pub(super) fn adjust(&mut self, now: Instant, agreed_ms: Option<i64>) -> bool {
        let limit_ms = signed(whole_ms((now - std::mem::replace(&mut self.adjusted_at, now)) / SLEW_DIVISOR));
        if self.step_ms(now, agreed_ms) != 0 {
            return now - *self.differs_since.get_or_insert(now) >= STEP_DELAY;
        }
        self.differs_since = None;
        self.origin_ms += agreed_ms.map_or(0, |agreed| (agreed - self.line_ms(now)).clamp(-limit_ms, limit_ms));
        false
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, Instant, Pace};

    #[test]
    fn many_small_jumps_gain_at_most_a_tenth() {
        let start = Instant::now();
        let (mut pace, mut date_ms) = (Pace::new(start, 0), 0);
        for now in (1..=1000).map(|second| start + Duration::from_secs(second)) {
            let agreed_ms = Some(pace.line_ms(now) + 1500);
            assert!(!pace.adjust(now, agreed_ms));
            date_ms = pace.date_ms(now, agreed_ms);
        }
        assert_eq!(date_ms, 1_101_400);
    }
}
