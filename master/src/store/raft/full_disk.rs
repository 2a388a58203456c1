use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use tokio::sync::Notify;
use tokio::time::timeout;

use super::super::ReadError;
use crate::store::state::state_store::StateError;

/// Delay before retrying a write that failed on a full disk.
const RETRY_AFTER: Duration = Duration::from_millis(250);

/// A write error that may be caused by a full disk.
pub(crate) trait WriteError: std::fmt::Display {
    /// Returns true if the disk was full. Such a write is safe to retry, because the retry overwrites any partial data.
    fn is_disk_full(&self) -> bool;
}

/// Retry control for log and state writes on a full disk, where a failed write would otherwise stop the process. Clones
/// share their state.
#[derive(Debug, Clone, Default)]
pub(crate) struct DiskFullRetry(Arc<SharedState>);

#[derive(Debug, Default)]
struct SharedState {
    state: Mutex<DiskState>,
    /// Wakes waiting threads at shutdown.
    threads: Condvar,
    /// Wakes waiting tasks at shutdown.
    tasks: Notify,
}

#[derive(Debug, Clone, Copy, Default)]
struct DiskState {
    /// Whether the disk is so full that a write may block.
    is_full: bool,
    /// Whether the process is shutting down, so that writes must not wait.
    shutting_down: bool,
}

impl DiskFullRetry {
    /// Records whether the disk is so full that a write may block.
    pub(crate) fn set(&self, is_full: bool) {
        self.0.state.lock().is_full = is_full;
    }

    pub(crate) fn get(&self) -> bool {
        self.0.state.lock().is_full
    }

    /// Makes pending and future writes fail on a full disk instead of waiting.
    pub(crate) fn stop_waiting(&self) {
        self.0.state.lock().shutting_down = true;
        self.0.threads.notify_all();
        self.0.tasks.notify_waiters();
    }

    /// Runs `write`, and retries it while the disk is full. Blocks the calling thread.
    pub(super) fn retry<T, E: WriteError>(&self, mut write: impl FnMut() -> Result<T, E>) -> Result<T, E> {
        let mut is_logged = false;
        loop {
            match write() {
                Err(error) if error.is_disk_full() => {
                    log_once(&error, &mut is_logged);
                    let mut state = self.0.state.lock();
                    self.0.threads.wait_while_for(&mut state, |state| !state.shutting_down, RETRY_AFTER);
                    if state.shutting_down {
                        return Err(error);
                    }
                }
                done => return done,
            }
        }
    }

    /// Async version of [`Self::retry`].
    pub(super) async fn retry_async<T, E: WriteError>(
        &self,
        mut write: impl FnMut() -> Result<T, E> + Send,
    ) -> Result<T, E> {
        let mut is_logged = false;
        loop {
            let error = match write() {
                Err(error) if error.is_disk_full() => error,
                done => return done,
            };
            log_once(&error, &mut is_logged);
            // Create the future before checking the flag, so that no notification is missed.
            let end = self.0.tasks.notified();
            if self.0.state.lock().shutting_down || timeout(RETRY_AFTER, end).await.is_ok() {
                return Err(error);
            }
        }
    }
}

/// Logs the full disk once per write.
fn log_once(error: &impl std::fmt::Display, is_logged: &mut bool) {
    if !std::mem::replace(is_logged, true) {
        tracing::error!(%error, "the master's data disk is full; retrying the write until space is freed");
    }
}

impl WriteError for io::Error {
    fn is_disk_full(&self) -> bool {
        self.kind() == io::ErrorKind::StorageFull
    }
}

impl WriteError for ReadError {
    fn is_disk_full(&self) -> bool {
        matches!(self, Self::DiskFull { .. })
    }
}

impl WriteError for StateError {
    fn is_disk_full(&self) -> bool {
        match self {
            Self::Directory(error) => error.is_disk_full(),
            Self::Database(error) => error.is_disk_full(),
            Self::Missing => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::DiskFullRetry;

    fn full() -> io::Error {
        io::ErrorKind::StorageFull.into()
    }

    #[tokio::test(start_paused = true)]
    async fn write_is_retried_while_disk_is_full() {
        let (disk, mut attempts) = (DiskFullRetry::default(), 0);
        let write = || {
            attempts += 1;
            if attempts < 5 { Err(full()) } else { Ok(attempts) }
        };
        assert_eq!(disk.retry_async(write).await.unwrap(), 5);
        let other = disk.retry_async(|| Err::<(), _>(io::Error::other("damaged"))).await.unwrap_err();
        assert_eq!(other.to_string(), "damaged");
    }

    #[tokio::test]
    async fn retries_stop_at_shutdown() {
        let disk = DiskFullRetry::default();
        let (thread, task) = (disk.clone(), disk.clone());
        let thread = tokio::task::spawn_blocking(move || thread.retry(|| Err::<(), _>(full())));
        let task = tokio::spawn(async move { task.retry_async(|| Err::<(), _>(full())).await });
        tokio::task::yield_now().await;
        disk.stop_waiting();
        thread.await.unwrap().unwrap_err();
        task.await.unwrap().unwrap_err();
        disk.retry(|| Err::<(), _>(full())).unwrap_err();
    }
}
