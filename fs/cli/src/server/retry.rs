//! Pacing and logging of repeated attempts.

use std::fmt::Display;
use std::time::Duration;

const FIRST_DELAY: Duration = Duration::from_millis(500);
const MAX_DELAY: Duration = Duration::from_secs(10);
/// Run time after which a daemon's exit no longer counts as a repeated failure.
const STABLE_RUN_TIME: Duration = Duration::from_secs(30);

/// The exponentially growing delay between the starts of a daemon.
#[derive(Debug, Default)]
pub(super) struct Backoff(Duration);

impl Backoff {
    /// Returns the delay after a daemon that ran for `run_time`.
    pub(super) fn after(&mut self, run_time: Duration) -> Duration {
        self.0 = if run_time >= STABLE_RUN_TIME { FIRST_DELAY } else { (self.0 * 2).clamp(FIRST_DELAY, MAX_DELAY) };
        self.0
    }
}

/// A filter that logs a persistent problem once instead of at every attempt.
#[derive(Debug, Default)]
pub(super) struct ProblemLog(String);

impl ProblemLog {
    pub(super) fn warn(&mut self, problem: impl Display) {
        let problem = problem.to_string();
        if problem != self.0 {
            tracing::warn!("{problem}");
            self.0 = problem;
        }
    }

    pub(super) fn clear(&mut self) {
        self.0.clear();
    }
}

#[test]
fn delay_doubles_to_its_limit_and_resets_after_a_stable_run() {
    let mut backoff = Backoff::default();
    let delays = [0, 0, 0, 0, 0, 0, 0, 30].map(|seconds| backoff.after(Duration::from_secs(seconds)).as_millis());
    assert_eq!(delays, [500, 1000, 2000, 4000, 8000, 10_000, 10_000, 500]);
}
