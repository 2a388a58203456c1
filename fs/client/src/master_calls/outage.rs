use std::time::Duration;

use tokio::time::Instant;

/// Failures further apart than this belong to separate outages, because the client made no attempt in between.
const OUTAGE_GAP: Duration = Duration::from_secs(10);

/// Tracks how long the attempts of all callers have failed to reach an elected master.
#[derive(Debug, Default)]
pub(crate) struct Outage {
    /// The start of the first failed attempt, and the end of the last one.
    failures: Option<(Instant, Instant)>,
}

impl Outage {
    pub(crate) fn record_failure(&mut self, started: Instant, now: Instant) {
        // An attempt takes this long only if the process was paused, which says nothing about the masters.
        let started = if now.duration_since(started) < OUTAGE_GAP { started } else { now };
        self.failures = Some((self.since(now).unwrap_or(started), now));
    }

    pub(crate) fn record_success(&mut self) {
        self.failures = None;
    }

    /// Returns the start of the current outage; `None` if the last attempt succeeded or is older than [`OUTAGE_GAP`].
    pub(crate) fn since(&self, now: Instant) -> Option<Instant> {
        self.failures.filter(|(_, last)| now.duration_since(*last) < OUTAGE_GAP).map(|(first, _)| first)
    }
}

#[cfg(test)]
mod tests {
    use super::{Instant, OUTAGE_GAP, Outage};

    #[test]
    fn outage_lasts_from_the_first_failed_attempt_to_the_next_success() {
        let (mut outage, start) = (Outage::default(), Instant::now());
        outage.record_failure(start, start + OUTAGE_GAP / 2);
        outage.record_failure(start + OUTAGE_GAP / 2, start + OUTAGE_GAP);
        assert_eq!(outage.since(start + OUTAGE_GAP), Some(start));
        outage.record_success();
        assert_eq!(outage.since(start + OUTAGE_GAP), None);
    }

    #[test]
    fn pause_of_the_process_is_no_outage() {
        let (mut outage, start) = (Outage::default(), Instant::now());
        let resumed = start + 4 * OUTAGE_GAP;
        outage.record_failure(start, resumed);
        assert_eq!(outage.since(resumed), Some(resumed));
    }

    #[test]
    fn old_failure_is_no_outage() {
        let (mut outage, start) = (Outage::default(), Instant::now());
        outage.record_failure(start, start);
        let later = start + OUTAGE_GAP;
        assert_eq!(outage.since(later), None);
        outage.record_failure(later, later);
        assert_eq!(outage.since(later), Some(later));
    }
}
