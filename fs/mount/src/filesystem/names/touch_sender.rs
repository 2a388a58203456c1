//! Stores the modification times of directories in their markers. One command per created or deleted file would halve
//! the rate of both, so the times are sent in batches.

use std::sync::Arc;
use std::time::Duration;

use cairn_client::{ClientError, DIRECTORY_TOUCHES_LIMIT};
use tokio::sync::{Mutex as AsyncMutex, MutexGuard, Notify};

use super::directory_table::DirectoryTable;
use crate::filesystem::posix::{Inode, next_change_time};
use crate::filesystem::store::BlobStore;

/// Delay before a modification time is sent. Each time that is sent adds a version to the marker's history.
const TOUCH_DELAY: Duration = Duration::from_secs(1);

/// Sends the modification times that the directory table has collected.
pub(crate) struct TouchSender<S> {
    store: Arc<S>,
    directories: Arc<DirectoryTable>,
    touched: Notify,
    turn: AsyncMutex<()>,
}

impl<S: BlobStore> TouchSender<S> {
    pub(crate) fn new(store: Arc<S>, directories: Arc<DirectoryTable>) -> Self {
        Self { store, directories, touched: Notify::new(), turn: AsyncMutex::new(()) }
    }

    /// Sets the modification time of `directory` to now, and schedules sending it.
    pub(crate) fn touch(&self, directory: Inode) {
        self.directories.touch(directory, next_change_time);
        self.touched.notify_one();
    }

    /// Waits until no time is in flight, and sends none until the guard is dropped. A time in flight could overwrite
    /// one that a program sets.
    pub(crate) async fn pause(&self) -> MutexGuard<'_, ()> {
        self.turn.lock().await
    }

    /// Sends all collected times. A batch that fails is not sent again.
    pub(crate) async fn flush(&self) -> Result<(), ClientError> {
        let _turn = self.turn.lock().await;
        loop {
            let touches = self.directories.take_touches(DIRECTORY_TOUCHES_LIMIT);
            if !touches.is_empty() {
                self.store.touch_directories(&touches).await?;
            }
            if touches.len() < DIRECTORY_TOUCHES_LIMIT {
                return Ok(());
            }
        }
    }

    /// Works like [`TouchSender::flush`], but only logs a failure, and gives up after `limit`.
    pub(crate) async fn flush_within(&self, limit: Duration) {
        match tokio::time::timeout(limit, self.flush()).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::warn!(%error, "cannot store the modification times of directories"),
            Err(_) => tracing::warn!("timed out storing the modification times of directories"),
        }
    }

    /// Sends the collected times after each delay. Runs until dropped.
    pub(crate) async fn run(self: Arc<Self>) {
        loop {
            self.touched.notified().await;
            tokio::time::sleep(TOUCH_DELAY).await;
            if let Err(error) = self.flush().await {
                tracing::warn!(%error, "cannot store the modification times of directories");
                self.touched.notify_one();
            }
        }
    }
}
