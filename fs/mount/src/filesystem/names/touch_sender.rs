//! Stores the modification times of directories in their markers. One command per created or deleted file would halve
//! the rate of both, so one stored time stands for many changes, and the times of all directories are sent in batches.

use std::sync::Arc;
use std::time::Duration;

use cairn_client::{ClientError, DIRECTORY_TOUCHES_LIMIT, DirectoryTouch};
use cairn_proto::records::{ChangeTime, KeyChange, KeyEvent};
use parking_lot::Mutex;
use tokio::sync::{Mutex as AsyncMutex, MutexGuard, Notify};

use super::directory_table::DirectoryTable;
use crate::filesystem::posix::{Inode, calling_command, next_change_time};
use crate::filesystem::store::Store;

/// The pause after a batch, which limits the requests of a program that changes many directories.
const BATCH_INTERVAL: Duration = Duration::from_millis(10);
/// The pause after a batch has failed.
const FAILURE_PAUSE: Duration = Duration::from_secs(1);

/// Sends the modification times that the directory table has collected.
pub(crate) struct TouchSender {
    store: Arc<Store>,
    directories: Arc<DirectoryTable>,
    touched: Notify,
    turn: AsyncMutex<()>,
    /// The times in flight that the watch has not reported yet.
    unreported: Mutex<Vec<DirectoryTouch>>,
}

impl TouchSender {
    pub(crate) fn new(store: Arc<Store>, directories: Arc<DirectoryTable>) -> Self {
        Self { store, directories, touched: Notify::new(), turn: AsyncMutex::new(()), unreported: Mutex::default() }
    }

    /// Sets the modification time of `directory` to now, and schedules sending it if the stored one is old.
    pub(crate) fn touch(&self, directory: Inode) {
        if self.directories.touch(directory, next_change_time(ChangeTime::default()), calling_command()) {
            self.touched.notify_one();
        }
    }

    /// Waits until no time is in flight, and sends none until the guard is dropped. A time in flight could overwrite
    /// one that a program sets.
    pub(crate) async fn pause(&self) -> MutexGuard<'_, ()> {
        self.turn.lock().await
    }

    /// Returns true for the first report of a time in flight, which often arrives before the response.
    pub(crate) fn take_report(&self, change: &KeyChange) -> bool {
        let KeyEvent::Attributes(entry) = &change.event else { return false };
        let reported = (entry.file, entry.attributes.mtime_seconds, entry.attributes.mtime_nanoseconds);
        let mut unreported = self.unreported.lock();
        let position = unreported.iter().position(|touch| {
            let time = Duration::from_nanos(touch.time.0);
            (touch.file, time.as_secs().cast_signed(), time.subsec_nanos()) == reported
        });
        position.map(|position| unreported.swap_remove(position)).is_some()
    }

    /// Sends all collected times. A batch that fails is not sent again.
    pub(crate) async fn flush(&self) -> Result<(), ClientError> {
        let _turn = self.turn.lock().await;
        loop {
            let touches = self.directories.take_touches(DIRECTORY_TOUCHES_LIMIT);
            if !touches.is_empty() {
                self.unreported.lock().clone_from(&touches);
                let sent = self.store.touch_directories(&touches).await;
                self.unreported.lock().clear();
                sent?;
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

    /// Sends the collected times as they arrive. Runs until dropped.
    pub(crate) async fn run(self: Arc<Self>) {
        loop {
            self.touched.notified().await;
            if let Err(error) = self.flush().await {
                tracing::warn!(%error, "cannot store the modification times of directories");
                self.touched.notify_one();
                tokio::time::sleep(FAILURE_PAUSE).await;
            }
            tokio::time::sleep(BATCH_INTERVAL).await;
        }
    }
}
