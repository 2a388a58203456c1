//! Lets a thread outside the runtime write its request to the socket, instead of waking the connection's task.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use futures_util::future::BoxFuture;
use futures_util::task::AtomicWaker;
use parking_lot::Mutex;

/// Flag: a caller is polling the connection, and wakes the task afterwards if necessary.
const BORROWED: u8 = 1;
/// Flag: the connection was woken since its latest poll began.
const WOKEN: u8 = 2;

/// The future of a connection. One task runs it, and callers may poll it in between.
pub(super) struct ConnectionDriver {
    /// `None` once the connection has ended.
    connection: Mutex<Option<BoxFuture<'static, ()>>>,
    waker: Arc<ConnectionWaker>,
}

#[derive(Default)]
struct ConnectionWaker {
    flags: AtomicU8,
    task: AtomicWaker,
}

impl Wake for ConnectionWaker {
    fn wake(self: Arc<Self>) {
        if self.flags.fetch_or(WOKEN, Ordering::AcqRel) & BORROWED == 0 {
            self.task.wake();
        }
    }
}

impl ConnectionDriver {
    pub(super) fn new(connection: BoxFuture<'static, ()>) -> Self {
        Self { connection: Mutex::new(Some(connection)), waker: Arc::default() }
    }

    /// Runs the connection until it ends.
    pub(super) async fn run(&self) {
        poll_fn(|context| {
            self.waker.task.register(context.waker());
            self.poll(&mut self.connection.lock(), 0)
        })
        .await;
    }

    /// Calls `queue`, and writes the frames that it has queued. Leaves them to the task if the connection is busy.
    pub(super) fn flush_after<T>(&self, queue: impl FnOnce() -> T) -> T {
        let Some(mut connection) = self.connection.try_lock() else { return queue() };
        self.waker.flags.fetch_or(BORROWED, Ordering::AcqRel);
        let queued = queue();
        let has_ended = self.poll(&mut connection, BORROWED).is_ready();
        let is_woken = self.waker.flags.swap(0, Ordering::AcqRel) & WOKEN != 0;
        drop(connection);
        if has_ended || is_woken {
            self.waker.task.wake();
        }
        queued
    }

    fn poll(&self, connection: &mut Option<BoxFuture<'static, ()>>, flags: u8) -> Poll<()> {
        self.waker.flags.swap(flags, Ordering::AcqRel);
        let Some(running) = connection else { return Poll::Ready(()) };
        let waker = Waker::from(Arc::clone(&self.waker));
        std::task::ready!(running.as_mut().poll(&mut Context::from_waker(&waker)));
        *connection = None;
        Poll::Ready(())
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use tokio::sync::mpsc;

    use super::ConnectionDriver;

    #[test]
    fn caller_writes_its_frames_and_wakes_the_task_only_at_the_end() {
        let ((queue, mut queued), (socket, mut written)) = (mpsc::unbounded_channel::<u8>(), mpsc::unbounded_channel());
        let driver = ConnectionDriver::new(Box::pin(async move {
            while let Some(frame) = queued.recv().await {
                socket.send(frame).unwrap();
            }
        }));
        assert!(driver.run().now_or_never().is_none());
        driver.flush_after(|| queue.send(7).unwrap());
        assert_eq!(written.try_recv(), Ok(7));
        assert!(driver.waker.task.take().is_some(), "the task was woken");
        assert!(driver.run().now_or_never().is_none());
        driver.flush_after(|| drop(queue));
        assert!(driver.waker.task.take().is_none(), "the task was not woken");
        assert!(driver.run().now_or_never().is_some());
    }
}
