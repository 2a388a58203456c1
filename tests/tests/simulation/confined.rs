//! Runs of which a panic or a hang is an outcome like any other.

use std::any::Any;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

/// Why a run came to no result.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Unfinished {
    #[error("panicked: {0}")]
    Panicked(String),
    #[error("still runs after {} s", .0.as_secs())]
    Hangs(Duration),
}

/// Does work on a thread of its own. Work that hangs is left behind there.
pub(crate) fn confined<T: Send + 'static>(
    limit: Duration,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Unfinished> {
    let (sender, result) = mpsc::channel();
    let working = thread::spawn(move || sender.send(work()));
    match result.recv_timeout(limit) {
        Ok(result) => Ok(result),
        Err(RecvTimeoutError::Timeout) => Err(Unfinished::Hangs(limit)),
        Err(RecvTimeoutError::Disconnected) => {
            let panic = working.join().expect_err("work that returns has a result");
            Err(Unfinished::Panicked(message(&*panic)))
        }
    }
}

fn message(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<&str>().map(|text| (*text).to_owned());
    text.or_else(|| panic.downcast_ref::<String>().cloned()).unwrap_or_else(|| "without a message".to_owned())
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use super::{Unfinished, confined};

    const LIMIT: Duration = Duration::from_mins(1);

    #[test]
    fn a_panic_ends_the_run_alone_and_says_why() {
        let refused = "damaged";
        let panicked = confined(LIMIT, move || assert!(refused.is_empty(), "master 1: {refused}"));
        assert_eq!(panicked, Err(Unfinished::Panicked("master 1: damaged".to_owned())));
        assert_eq!(confined(LIMIT, || 7), Ok(7));
    }

    #[test]
    fn blocked_run_is_reported_as_a_hang_after_the_limit() {
        let (held, never) = mpsc::channel::<()>();
        let limit = Duration::from_millis(10);
        assert_eq!(confined(limit, move || never.recv().is_ok()), Err(Unfinished::Hangs(limit)));
        drop(held);
    }
}
