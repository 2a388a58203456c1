//! Background work that becomes a task only when it is needed. Starting or aborting a task wakes other threads, which
//! costs a small write more than the work itself.

use std::future::poll_fn;
use std::task::{Context, Poll, Waker};

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio_util::task::AbortOnDropHandle;

/// Work that makes no progress until it is started or its owner runs it. Dropping it cancels the work.
pub(crate) struct DormantTask(Mutex<State>);

enum State {
    Dormant(BoxFuture<'static, ()>),
    Started { _task: AbortOnDropHandle<()> },
    Ended,
}

impl std::fmt::Debug for DormantTask {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("DormantTask").finish_non_exhaustive()
    }
}

impl DormantTask {
    pub(crate) fn new(work: impl Future<Output = ()> + Send + 'static) -> Self {
        Self(Mutex::new(State::Dormant(Box::pin(work))))
    }

    /// Moves the work to a task, unless it has one or has ended.
    pub(crate) fn start(&self) {
        let mut state = self.0.lock();
        *state = match std::mem::replace(&mut *state, State::Ended) {
            State::Dormant(work) => State::Started { _task: AbortOnDropHandle::new(tokio::spawn(work)) },
            other => other,
        };
    }

    /// Cancels the work. It cannot be started again.
    pub(crate) fn abort(&self) {
        let state = std::mem::replace(&mut *self.0.lock(), State::Ended);
        drop(state);
    }

    /// Runs dormant work in the caller's task, until it ends or has made `is_done` true. Returns immediately if the
    /// work has a task. The caller must not start it meanwhile.
    pub(crate) async fn run_until(&self, is_done: impl Fn() -> bool) {
        poll_fn(|context| {
            let mut state = self.0.lock();
            let State::Dormant(work) = &mut *state else { return Poll::Ready(()) };
            let mut progress = work.as_mut().poll(context);
            if progress.is_pending() {
                if !is_done() {
                    return Poll::Pending;
                }
                // The work must forget the caller's waker. A task that wakes itself wakes another thread too.
                progress = work.as_mut().poll(&mut Context::from_waker(Waker::noop()));
            }
            if progress.is_ready() {
                *state = State::Ended;
            }
            Poll::Ready(())
        })
        .await;
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc;

    use super::DormantTask;

    /// Returns work that reports the task in which it receives each message.
    fn reporter() -> (DormantTask, mpsc::UnboundedSender<()>, mpsc::UnboundedReceiver<Option<tokio::task::Id>>) {
        let ((messages, mut received), (report, reports)) = (mpsc::unbounded_channel(), mpsc::unbounded_channel());
        let work = DormantTask::new(async move {
            while received.recv().await.is_some() {
                report.send(tokio::task::try_id()).unwrap();
            }
        });
        (work, messages, reports)
    }

    #[tokio::test]
    async fn work_runs_in_its_caller_and_continues_in_a_task() {
        let (work, messages, mut reports) = reporter();
        messages.send(()).unwrap();
        work.run_until(|| !reports.is_empty()).await;
        assert_eq!(reports.try_recv(), Ok(None));
        messages.send(()).unwrap();
        work.start();
        work.run_until(|| false).await;
        assert!(reports.recv().await.unwrap().is_some());
        drop(work);
        assert_eq!(reports.recv().await, None);
    }

    #[tokio::test]
    async fn aborted_work_never_starts() {
        let (work, messages, mut reports) = reporter();
        messages.send(()).unwrap();
        work.abort();
        work.start();
        assert_eq!(reports.recv().await, None);
    }
}
