//! Runs a closure on its own thread and reports a panic or hang as an error.

use std::any::Any;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

/// The reason why a run produced no result.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum RunError {
    #[error("panicked: {0}")]
    Panicked(String),
    #[error("still running after {} s", .0.as_secs())]
    TimedOut(Duration),
}

/// Runs `work` on a new thread and waits up to `limit` for its result. A hung thread is leaked.
pub(crate) fn run_isolated<T: Send + 'static>(
    limit: Duration,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, RunError> {
    let (sender, result) = mpsc::channel();
    let working = thread::spawn(move || sender.send(work()));
    match result.recv_timeout(limit) {
        Ok(result) => Ok(result),
        Err(RecvTimeoutError::Timeout) => Err(RunError::TimedOut(limit)),
        Err(RecvTimeoutError::Disconnected) => {
            let panic = working.join().expect_err("the thread exited without a result or a panic");
            Err(RunError::Panicked(message(&*panic)))
        }
    }
}

fn message(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<&str>().map(|text| (*text).to_owned());
    text.or_else(|| panic.downcast_ref::<String>().cloned()).unwrap_or_else(|| "no panic message".to_owned())
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use super::{RunError, run_isolated};

    const LIMIT: Duration = Duration::from_mins(1);

    #[test]
    fn panic_is_returned_as_an_error() {
        let refused = "damaged";
        let panicked = run_isolated(LIMIT, move || assert!(refused.is_empty(), "master 1: {refused}"));
        assert_eq!(panicked, Err(RunError::Panicked("master 1: damaged".to_owned())));
        assert_eq!(run_isolated(LIMIT, || 7), Ok(7));
    }

    #[test]
    fn blocked_run_is_reported_as_a_hang_after_the_limit() {
        let (held, never) = mpsc::channel::<()>();
        let limit = Duration::from_millis(10);
        assert_eq!(run_isolated(limit, move || never.recv().is_ok()), Err(RunError::TimedOut(limit)));
        drop(held);
    }
}
