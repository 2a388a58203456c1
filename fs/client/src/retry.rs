//! Logs the attempts of a retried operation.

use std::fmt::Display;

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
