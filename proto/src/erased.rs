//! Type erasure that shortens builds. Tokio's task code is large, and is compiled again for each type of future or
//! closure that is spawned.

use std::any::Any;

use futures_util::future::BoxFuture;
use tokio::task::{JoinError, JoinHandle};

/// A value that a generic function passes through its non-generic core.
#[derive(Debug)]
pub struct Erased(Box<dyn Any + Send>);

impl Erased {
    /// Hides the type of `value`.
    pub fn new(value: impl Any + Send) -> Self {
        Self(Box::new(value))
    }

    /// Returns the value. Panics unless `T` is its type.
    pub fn restore<T: Any>(self) -> T {
        let Ok(value) = self.0.downcast() else { panic!("an erased value was restored as another type") };
        *value
    }
}

/// Like [`tokio::spawn`], but all futures with the same output share their task code.
pub fn spawn<T: Send + 'static>(work: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    tokio::spawn(Box::pin(work) as BoxFuture<'static, T>)
}

/// Like [`tokio::task::spawn_blocking`], but all closures share their task code. `work` starts without a poll.
pub fn spawn_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> impl Future<Output = Result<T, JoinError>> + Send + 'static {
    join(start_blocking(Box::new(|| Erased::new(work()))))
}

fn start_blocking(work: Box<dyn FnOnce() -> Erased + Send>) -> JoinHandle<Erased> {
    tokio::task::spawn_blocking(work)
}

async fn join<T: Any>(task: JoinHandle<Erased>) -> Result<T, JoinError> {
    Ok(task.await?.restore())
}

#[cfg(test)]
mod tests {
    use super::spawn_blocking;

    #[tokio::test]
    async fn blocking_task_returns_its_result_or_panic() {
        assert_eq!(spawn_blocking(|| "done").await.unwrap(), "done");
        assert!(spawn_blocking::<()>(|| panic!("deliberate test panic")).await.unwrap_err().is_panic());
    }

    #[tokio::test]
    async fn blocking_task_runs_without_a_poll() {
        let (sender, receiver) = tokio::sync::oneshot::channel();
        drop(spawn_blocking(|| sender.send(())));
        receiver.await.unwrap();
    }
}
