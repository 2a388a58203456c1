//! Retries after a failed `accept`, for the gRPC, HTTP and other servers.

use std::io;
use std::time::Duration;

use tokio::time::{Instant, sleep};

/// Delay after a failed `accept`. Its cause, such as a lack of file descriptors, usually persists for a while.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// Minimum time between two warnings about the same condition.
const WARNING_INTERVAL: Duration = Duration::from_mins(1);

/// Retries `accept` on one socket. None of its errors is permanent once the socket is bound.
#[doc(hidden)]
#[derive(Debug)]
pub struct AcceptRetry {
    service: &'static str,
    warning: WarningLimit,
}

impl AcceptRetry {
    /// Creates the state of one socket. `service` names it in the log.
    pub fn new(service: &'static str) -> Self {
        Self { service, warning: WarningLimit::default() }
    }

    /// Calls `accept` until it returns a connection.
    pub async fn accept<T, F: Future<Output = io::Result<T>>>(&mut self, mut accept: impl FnMut() -> F) -> T {
        loop {
            match accept().await {
                Ok(connection) => return connection,
                Err(error) => self.wait_after(error).await,
            }
        }
    }

    /// Logs a failure, and waits until the next attempt is due.
    pub(super) async fn wait_after(&mut self, error: io::Error) {
        if self.warning.allows(Instant::now()) {
            tracing::warn!(%error, "cannot accept {} connections; retrying", self.service);
        }
        sleep(RETRY_DELAY).await;
    }
}

/// Limits a repeated warning to one per minute.
#[doc(hidden)]
#[derive(Debug, Default)]
pub struct WarningLimit {
    last: Option<Instant>,
}

impl WarningLimit {
    /// Returns whether the warning is due at `now`, and then counts it as logged.
    pub fn allows(&mut self, now: Instant) -> bool {
        let is_due = self.last.is_none_or(|last| now - last >= WARNING_INTERVAL);
        if is_due {
            self.last = Some(now);
        }
        is_due
    }
}

#[tokio::test]
async fn failed_accept_is_retried_after_a_delay() {
    let (mut results, start) = (vec![Ok(7), Err(io::Error::other("too many open files"))], Instant::now());
    let mut retry = AcceptRetry::new("test");
    assert_eq!(retry.accept(|| std::future::ready(results.pop().unwrap())).await, 7);
    assert!(start.elapsed() >= RETRY_DELAY && !retry.warning.allows(start + RETRY_DELAY));
}
