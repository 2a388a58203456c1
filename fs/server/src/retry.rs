//! Logging of repeated attempts.

use std::fmt::Display;

/// A filter that logs a persistent problem once instead of at every attempt.
#[derive(Debug, Default)]
pub(crate) struct ProblemLog(String);

impl ProblemLog {
    pub(crate) fn warn(&mut self, problem: impl Display) {
        let problem = problem.to_string();
        if problem != self.0 {
            tracing::warn!("{problem}");
            self.0 = problem;
        }
    }

    pub(crate) fn clear(&mut self) {
        self.0.clear();
    }
}
