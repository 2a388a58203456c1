//! From the synchronous calls of the kernel's loop threads to asynchronous operations, and back to one answer each.

use std::future::Future;
use std::panic::AssertUnwindSafe;
use std::task::{Context, Poll, Waker};

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::runtime::Handle;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::deadline::Deadline;
use super::measures::measure;
use crate::filesystem::{FsError, Transfers, run_for_caller};

/// An operation that ends in a result, a panic included, and is told when it is answered without it.
struct Guarded<T> {
    operation: BoxFuture<'static, std::thread::Result<Result<T, FsError>>>,
    answered: CancellationToken,
    transfers: Transfers,
    begun: Instant,
}

impl<T: Send + 'static> Guarded<T> {
    fn new(operation: impl Future<Output = Result<T, FsError>> + Send + 'static) -> Self {
        let (answered, transfers) = (CancellationToken::new(), Transfers::default());
        let operation = transfers.track(run_for_caller(answered.clone(), operation));
        Self {
            operation: Box::pin(AssertUnwindSafe(operation).catch_unwind()),
            answered,
            transfers,
            begun: Instant::now(),
        }
    }
}

/// What an operation is about, for the log.
#[derive(Debug, Clone)]
pub(super) struct Subject {
    pub(super) operation: &'static str,
    pub(super) on: String,
}

/// Runs each request to its one answer: on the calling thread if it need not wait, else in a task; with
/// an error after its [`Deadline`], while the operation itself goes on to its end, or to the next step
/// that nobody should take any more. A panic ends the operation and no thread.
#[derive(Debug, Clone)]
pub(super) struct RequestRunner {
    runtime: Handle,
    deadline: Deadline,
}

impl RequestRunner {
    pub(super) const fn new(runtime: Handle, deadline: Deadline) -> Self {
        Self { runtime, deadline }
    }

    /// Runs an operation that often need not wait.
    pub(super) fn run<T: Send + 'static>(
        &self,
        subject: Subject,
        operation: impl Future<Output = Result<T, FsError>> + Send + 'static,
        answer: impl FnOnce(Result<T, FsError>) + Send + 'static,
    ) {
        let mut guarded = Guarded::new(operation);
        let within_runtime = self.runtime.enter();
        let polled = guarded.operation.as_mut().poll(&mut Context::from_waker(Waker::noop()));
        drop(within_runtime);
        match polled {
            Poll::Ready(result) => answer(noted(&subject, guarded.begun, outcome(result))),
            Poll::Pending => self.spawn(subject, guarded, answer),
        }
    }

    /// Runs an operation that takes time even if it need not wait.
    pub(super) fn run_in_task<T: Send + 'static>(
        &self,
        subject: Subject,
        operation: impl Future<Output = Result<T, FsError>> + Send + 'static,
        answer: impl FnOnce(Result<T, FsError>) + Send + 'static,
    ) {
        self.spawn(subject, Guarded::new(operation), answer);
    }

    /// Runs a request that may wait indefinitely and sends its own reply. After a panic, fuser replies with EIO.
    pub(super) fn run_without_deadline(&self, request: impl Future<Output = ()> + Send + 'static) {
        self.runtime.spawn(request);
    }

    fn spawn<T: Send + 'static>(
        &self,
        subject: Subject,
        Guarded { mut operation, answered, transfers, begun }: Guarded<T>,
        answer: impl FnOnce(Result<T, FsError>) + Send + 'static,
    ) {
        let deadline = self.deadline.clone();
        self.runtime.spawn(async move {
            let overdue = tokio::select! {
                biased;
                result = operation.as_mut() => return answer(noted(&subject, begun, outcome(result))),
                overdue = deadline.passed(subject.operation, begun, &transfers) => overdue,
            };
            answered.cancel();
            answer(noted(&subject, begun, Err(overdue)));
            // Breaking it off could leave a file half changed, and a commit is never broken off.
            if outcome(operation.await).is_ok() {
                let Subject { operation, on } = subject;
                tracing::warn!(operation, on, "succeeded after its deadline");
            }
        });
    }
}

fn outcome<T>(result: std::thread::Result<Result<T, FsError>>) -> Result<T, FsError> {
    result.unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<&str>().map(ToString::to_string);
        let why = text.or_else(|| panic.downcast_ref::<String>().cloned());
        Err(FsError::Internal { why: why.unwrap_or_else(|| "a panic without a message".to_owned()) })
    })
}

/// Counts what a request comes to, and logs what should not happen.
fn noted<T>(subject: &Subject, begun: Instant, result: Result<T, FsError>) -> Result<T, FsError> {
    measure(subject.operation, begun, &result);
    if let Err(error) = &result
        && !error.is_ordinary()
    {
        let Subject { operation, on } = subject;
        tracing::warn!(operation, on, errno = %error.errno(), reason = %error, "a request failed");
    }
    result
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::runtime::Handle;
    use tokio::sync::oneshot;

    use super::{Deadline, FsError, RequestRunner, Subject};

    fn subject() -> Subject {
        Subject { operation: "test", on: "nothing".to_owned() }
    }

    #[tokio::test]
    async fn requests_that_do_not_wait_are_answered_on_the_calling_thread() {
        let runner = RequestRunner::new(Handle::current(), Deadline::new(Duration::from_secs(1), None));
        let here = std::thread::current().id();
        let (sender, mut receiver) = oneshot::channel();
        runner.run(subject(), async { Ok(7) }, move |result| {
            sender.send((result, std::thread::current().id())).unwrap();
        });
        assert_eq!(receiver.try_recv(), Ok((Ok(7), here)));
    }

    #[tokio::test(start_paused = true)]
    async fn s42_a_request_is_answered_at_its_deadline_and_goes_on() {
        let runner = RequestRunner::new(Handle::current(), Deadline::new(Duration::from_secs(30), None));
        let (answered, answer) = oneshot::channel();
        let (ended, end) = oneshot::channel();
        let operation = async move {
            tokio::time::sleep(Duration::from_mins(1)).await;
            ended.send(()).unwrap();
            Ok(())
        };
        runner.run(subject(), operation, |result| answered.send(result).unwrap());
        assert_eq!(answer.await, Ok(Err(FsError::DeadlinePassed { deadline_ms: 30_000 })));
        end.await.unwrap();
    }

    #[tokio::test]
    async fn panic_is_answered_with_an_error() {
        let runner = RequestRunner::new(Handle::current(), Deadline::new(Duration::from_secs(1), None));
        let (sender, mut receiver) = oneshot::channel();
        let operation = async { if std::hint::black_box(true) { panic!("broken") } else { Ok(()) } };
        runner.run(subject(), operation, |result| sender.send(result).unwrap());
        assert_eq!(receiver.try_recv(), Ok(Err(FsError::Internal { why: "broken".to_owned() })));
    }
}
