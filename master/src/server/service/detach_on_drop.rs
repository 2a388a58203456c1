use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::runtime::Handle;

/// A future that is polled in place, but continues as a spawned task if it is dropped before completion.
pub(super) struct DetachOnDrop<W: Future<Output: Send> + Send + 'static> {
    /// `None` after completion, and during a poll, so that a future that panicked is not spawned.
    work: Option<Pin<Box<W>>>,
}

impl<W: Future<Output: Send> + Send + 'static> DetachOnDrop<W> {
    pub(super) fn new(work: W) -> Self {
        Self { work: Some(Box::pin(work)) }
    }
}

impl<W: Future<Output: Send> + Send + 'static> Future for DetachOnDrop<W> {
    type Output = W::Output;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<W::Output> {
        let mut work = self.work.take().expect("future polled after completion");
        let polled = work.as_mut().poll(context);
        if polled.is_pending() {
            self.work = Some(work);
        }
        polled
    }
}

impl<W: Future<Output: Send> + Send + 'static> Drop for DetachOnDrop<W> {
    fn drop(&mut self) {
        let Some(work) = self.work.take() else { return };
        // The runtime is absent only during process shutdown.
        if let Ok(runtime) = Handle::try_current() {
            // Erase the future's type, so that tokio's task code is not compiled again for each type.
            let rest: Pin<Box<dyn Future<Output = ()> + Send>> = Box::pin(async move { drop(work.await) });
            runtime.spawn(rest);
        }
    }
}
