use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// The progress of the large rename for which requests wait. The reason of their refusals changes with each step.
#[derive(Debug, Default)]
pub(crate) struct RenameProgress(Mutex<Option<(String, Instant)>>);

impl RenameProgress {
    /// Records the reason of a refusal.
    pub(super) fn record(&self, why: &str) {
        let mut latest = self.0.lock();
        if latest.as_ref().is_none_or(|(known, _)| known != why) {
            *latest = Some((why.to_owned(), Instant::now()));
        }
    }

    /// Returns the time at which the latest step was reported.
    pub(crate) fn last_step(&self) -> Option<Instant> {
        self.0.lock().as_ref().map(|(_, at)| *at)
    }

    /// Returns `deadline`, or the end of `period` after the latest step if that is later.
    pub(crate) fn extend(&self, deadline: Instant, period: Duration) -> Instant {
        self.last_step().map_or(deadline, |at| deadline.max(at + period))
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, Instant, RenameProgress};

    #[tokio::test(start_paused = true)]
    async fn only_a_new_step_extends_the_deadline() {
        let (progress, start, period) = (RenameProgress::default(), Instant::now(), Duration::from_secs(1));
        for (why, periods) in [("step 1", 1), ("step 1", 1), ("step 2", 3)] {
            progress.record(why);
            assert_eq!(progress.extend(start, period), start + period * periods);
            tokio::time::advance(period).await;
        }
    }
}
