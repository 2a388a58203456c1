//! Runs asynchronous operations for the synchronous FUSE threads, and sends exactly one reply for each request.

use std::future::Future;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use cairn_client::{OnOutage, RequestContext};
use cairn_proto::Erased;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt, TryFutureExt};
use tokio::runtime::Handle;
use tokio::time::Instant;

use super::deadline::Deadline;
use super::first_connection::FirstConnection;
use super::lazy_task::{LazySpawner, PollingPermit};
use super::metrics::record_request;
use super::mount_end::WaitingCommits;
use crate::filesystem::{CallerTable, ChangingThread, FsError, file_is_waiting};

/// The result of any operation. Its type is erased so that the code for deadlines is compiled once.
type AnyResult = Result<Erased, FsError>;

/// An operation of any type, and the function that replies with its result.
struct AnyOperation {
    operation: BoxFuture<'static, AnyResult>,
    respond: Box<dyn FnOnce(AnyResult) + Send>,
}

impl AnyOperation {
    fn new<T: Send + 'static>(
        operation: impl Future<Output = Result<T, FsError>> + Send + 'static,
        respond: impl FnOnce(Result<T, FsError>) + Send + 'static,
    ) -> Self {
        let respond = move |result: AnyResult| respond(result.map(Erased::restore));
        Self { operation: operation.map_ok(Erased::new).boxed(), respond: Box::new(respond) }
    }
}

/// The operation name, the target and the caller of a request.
#[derive(Debug, Clone)]
pub(super) struct RequestLabel {
    pub(super) operation: &'static str,
    pub(super) on: String,
    caller: Caller,
    /// The thread whose origin the request's changes get.
    changer: Option<ChangingThread>,
}

/// The thread that waits for a request, and its effect on the deadline.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Caller {
    /// The request always has the deadline.
    Any,
    /// The request has the deadline, and ends earlier if this thread is killed.
    Killable(u32),
    /// The request waits for outages while this thread is copying a tree.
    Thread(u32),
    /// The request waits for outages, because its failure would discard data.
    Writer(u32),
    /// No program waits. The deadline only frees the request's place in the kernel's queue.
    Kernel,
}

impl RequestLabel {
    pub(super) const fn new(operation: &'static str, on: String) -> Self {
        Self { operation, on, caller: Caller::Any, changer: None }
    }

    /// Marks a request with which `thread` changes a file, as `user` if the request names one.
    pub(super) fn changing(self, thread: u32, user: Option<u32>) -> Self {
        Self { changer: Some(ChangingThread { id: thread, user, opens: false }), ..self }
    }

    /// Marks a request with which `thread` opens a file for writing.
    pub(super) fn opening(self, thread: u32, user: Option<u32>) -> Self {
        Self { changer: Some(ChangingThread { id: thread, user, opens: true }), ..self }
    }

    /// Marks a request that `thread` may need to copy a tree.
    pub(super) fn by(self, thread: u32) -> Self {
        Self { caller: Caller::Thread(thread), ..self }
    }

    /// Marks a request that may wait behind a writer of the same file.
    pub(super) fn until_killed(self, thread: u32) -> Self {
        Self { caller: Caller::Killable(thread), ..self }
    }

    /// Marks a request with which `thread` changes or commits an open file.
    pub(super) fn by_writer(self, thread: u32) -> Self {
        Self { caller: Caller::Writer(thread), ..self }
    }

    /// Marks a request that the kernel sends in the background.
    pub(super) fn by_kernel(self) -> Self {
        Self { caller: Caller::Kernel, ..self }
    }
}

/// Runs requests and sends exactly one reply for each.
///
/// A request runs on the calling thread until it has to wait, and then in a task. When its [`Deadline`] passes, the
/// caller gets an error, and the operation continues until it finishes or reaches a step that would be visible. A panic
/// fails the request but does not stop the thread.
#[derive(Debug, Clone)]
pub(super) struct RequestRunner {
    pub(super) connection: FirstConnection,
    pub(super) waiting_commits: WaitingCommits,
    pub(super) callers: Arc<CallerTable>,
    spawner: Arc<LazySpawner>,
    deadline: Deadline,
}

impl RequestRunner {
    pub(super) fn new(runtime: Handle, deadline: Deadline) -> (Self, PollingPermit) {
        let (spawner, permit) = LazySpawner::new(runtime);
        let (connection, waiting_commits, callers) = Default::default();
        (Self { connection, waiting_commits, callers, spawner, deadline }, permit)
    }

    /// Polls an operation on the calling thread, and moves it to a task if it has to wait.
    pub(super) fn run<T: Send + 'static>(
        &self,
        subject: RequestLabel,
        operation: impl Future<Output = Result<T, FsError>> + Send + 'static,
        respond: impl FnOnce(Result<T, FsError>) + Send + 'static,
    ) {
        self.spawner.start(self.with_deadline(subject, AnyOperation::new(operation, respond)));
    }

    /// Runs an operation in a task. Use this for operations that are slow even if they do not wait.
    pub(super) fn run_in_task<T: Send + 'static>(
        &self,
        subject: RequestLabel,
        operation: impl Future<Output = Result<T, FsError>> + Send + 'static,
        respond: impl FnOnce(Result<T, FsError>) + Send + 'static,
    ) {
        self.spawner.runtime.spawn(self.with_deadline(subject, AnyOperation::new(operation, respond)));
    }

    /// Runs a request that may wait indefinitely and sends its own reply. After a panic, fuser replies with EIO.
    pub(super) fn run_without_deadline(&self, request: impl Future<Output = ()> + Send + 'static) {
        self.spawner.runtime.spawn(request);
    }

    /// Returns the context of a request that `caller` sends at `now`.
    fn context_for(&self, caller: Caller, now: Instant) -> RequestContext {
        let (thread, waits) = match caller {
            Caller::Writer(thread) => (thread, true),
            Caller::Thread(thread) => (thread, self.callers.is_copying_tree(thread, now)),
            Caller::Killable(thread) => (thread, false),
            Caller::Any | Caller::Kernel => (0, false),
        };
        RequestContext::new(thread, if waits { OnOutage::Wait } else { OnOutage::Fail })
    }

    fn with_deadline(&self, subject: RequestLabel, mut request: AnyOperation) -> BoxFuture<'static, ()> {
        if let Some(changer) = subject.changer {
            let (origin, operation) = (Arc::clone(&self.callers).origin_of(changer), request.operation);
            request.operation = Box::pin(async move { RequestContext::with_origin(origin.await, operation).await });
        }
        let begun = Instant::now();
        let mut context = self.context_for(subject.caller, begun);
        if let (Caller::Any, Some(changer)) = (subject.caller, subject.changer) {
            context.thread = changer.id;
        }
        let operation = AssertUnwindSafe(context.clone().run(request.operation)).catch_unwind().boxed();
        let mut operation = self.connection.hold(subject.operation, operation, &context.timed_out);
        let respond = self.waiting_commits.count(subject.operation, request.respond);
        let (deadline, callers) = (self.deadline.clone(), Arc::clone(&self.callers));
        let is_killable = context.on_outage == OnOutage::Wait || matches!(subject.caller, Caller::Killable(_));
        Box::pin(async move {
            let overdue = tokio::select! {
                biased;
                result = operation.as_mut() => {
                    if let Caller::Thread(thread) | Caller::Writer(thread) = subject.caller {
                        callers.record_request(thread, subject.operation, begun, Instant::now());
                    }
                    return respond(record_result(&subject, begun, outcome(result)));
                }
                overdue = deadline.expired(subject.operation, begun, &context) => overdue,
                () = deadline.killed(context.thread, begun), if is_killable => FsError::Abandoned,
                // The operation itself has released its caller.
                () = context.timed_out.cancelled() => file_is_waiting(),
            };
            context.timed_out.cancel();
            // Cancelling the operation could leave a file half changed, and a commit must never be cancelled.
            if overdue == FsError::Abandoned || subject.caller == Caller::Kernel {
                // No program sees this error, so only the operation's own result is recorded.
                respond(Err(overdue));
                return drop(record_result(&subject, begun, outcome(operation.await)));
            }
            respond(record_result(&subject, begun, Err(overdue)));
            if outcome(operation.await).is_ok() {
                let RequestLabel { operation, on, .. } = subject;
                tracing::warn!(operation, on, "the operation succeeded after its request had timed out");
            }
        })
    }
}

fn outcome(result: std::thread::Result<AnyResult>) -> AnyResult {
    result.unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<&str>().map(ToString::to_string);
        let why = text.or_else(|| panic.downcast_ref::<String>().cloned());
        Err(FsError::Internal { why: why.unwrap_or_else(|| "a panic without a message".to_owned()) })
    })
}

/// Records a request's result in the metrics, and logs unexpected errors.
fn record_result(subject: &RequestLabel, begun: Instant, result: AnyResult) -> AnyResult {
    record_request(subject.operation, begun, &result);
    if let Err(error) = &result
        && !error.is_ordinary()
    {
        let RequestLabel { operation, on, .. } = subject;
        let next_step = matches!(error, FsError::Store(error) if error.is_key_reserved())
            .then_some("if that client's host is lost, find it with cairn client list and run cairn client evict");
        tracing::warn!(operation, on, errno = %error.errno(), reason = %error, next_step, "a request failed");
    }
    result
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use cairn_codec::Layout;
    use tokio::runtime::Handle;
    use tokio::sync::oneshot;

    use super::{Deadline, FsError, RequestLabel, RequestRunner};
    use crate::filesystem::testing::FakeStore;

    /// Returns a deadline that no transfer extends.
    fn deadline(limit: Duration) -> Deadline {
        Deadline::new(limit, Arc::new(FakeStore::new(Layout::new(2, 1, 4096, 1 << 20).unwrap())))
    }

    fn subject() -> RequestLabel {
        RequestLabel::new("test", "nothing".to_owned())
    }

    #[tokio::test]
    async fn ready_request_completes_on_calling_thread() {
        let (runner, _permit) = RequestRunner::new(Handle::current(), deadline(Duration::from_secs(1)));
        let here = std::thread::current().id();
        let (sender, mut receiver) = oneshot::channel();
        runner.run(subject(), async { Ok(7) }, move |result| {
            sender.send((result, std::thread::current().id())).unwrap();
        });
        assert_eq!(receiver.try_recv(), Ok((Ok(7), here)));
    }

    #[tokio::test(start_paused = true)]
    async fn s42_request_times_out_while_operation_continues() {
        let (runner, _permit) = RequestRunner::new(Handle::current(), deadline(Duration::from_secs(30)));
        let (timed_out, respond) = oneshot::channel();
        let (ended, end) = oneshot::channel();
        let operation = async move {
            tokio::time::sleep(Duration::from_mins(1)).await;
            ended.send(()).unwrap();
            Ok(())
        };
        runner.run(subject(), operation, |result| timed_out.send(result).unwrap());
        assert_eq!(respond.await, Ok(Err(FsError::DeadlinePassed { deadline_ms: 30_000 })));
        end.await.unwrap();
    }

    #[test]
    fn request_after_the_shutdown_of_the_runtime_is_dropped_without_a_panic() {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let (runner, permit) = RequestRunner::new(runtime.handle().clone(), deadline(Duration::from_secs(1)));
        drop((permit, runtime));
        let (sender, mut receiver) = oneshot::channel();
        let operation = async {
            tokio::time::sleep(Duration::from_secs(1)).await;
            Ok(())
        };
        runner.run(subject(), operation, |result| sender.send(result).unwrap());
        assert_eq!(receiver.try_recv(), Err(oneshot::error::TryRecvError::Closed));
    }

    #[test]
    fn shutdown_of_the_runtime_drops_a_waiting_request() {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let (runner, permit) = RequestRunner::new(runtime.handle().clone(), deadline(Duration::from_hours(1)));
        let (sender, receiver) = oneshot::channel::<Result<(), FsError>>();
        runner.run(subject(), std::future::pending(), |result| sender.send(result).unwrap());
        drop((permit, runtime));
        assert!(receiver.blocking_recv().is_err());
    }

    #[tokio::test]
    async fn panic_becomes_internal_error() {
        let (runner, _permit) = RequestRunner::new(Handle::current(), deadline(Duration::from_secs(1)));
        let (sender, mut receiver) = oneshot::channel();
        let operation = async {
            assert!(std::hint::black_box(false), "broken");
            Ok(())
        };
        runner.run(subject(), operation, |result| sender.send(result).unwrap());
        assert_eq!(receiver.try_recv(), Ok(Err(FsError::Internal { why: "broken".to_owned() })));
    }
}
