//! The steps before the requests of a program that reads a log with uncommitted appends.

use std::sync::Arc;

use tokio::time::timeout;

use super::FileSystem;
use crate::filesystem::open_files::{Handle, READER_TIMEOUT, provisional_from};
use crate::filesystem::posix::Inode;

impl FileSystem {
    /// Commits the appends to `inode` before one of its readers gets the length, at which it may start to read. Any
    /// other `stat` commits nothing. Never fails, and stops waiting during an outage.
    pub(crate) async fn commit_before_length(self: &Arc<Self>, inode: Inode, caller: u32, handle: Option<u64>) {
        let Some(session) = self.files.session_of_inode(inode).filter(|it| provisional_from(it).is_some()) else {
            return;
        };
        let is_reader = match handle.and_then(|handle| self.handles.get(handle).ok()) {
            Some(handle) => matches!(*handle, Handle::Reader { .. }),
            None => self.inodes.handles_opened_by(inode, caller).0,
        };
        if !is_reader || !self.inodes.shows(inode, &session) || !self.files.may_try_commit(&session) {
            return;
        }
        self.files.yield_to_writers(&session, caller).await;
        // A commit must not be cancelled. While one waits, further requests only wait for its lock.
        let committing = async {
            drop(session.lock().await);
            let (mount, session) = (Arc::clone(self), Arc::clone(&session));
            cairn_proto::spawn(async move {
                drop(mount.files.lock_for_read(&session, u64::MAX).await);
                mount.files.budget.notify_idle();
            })
            .await
        };
        match timeout(READER_TIMEOUT, Box::pin(committing)).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::warn!(%inode, %error, "the task that commits appends for a reader has failed"),
            Err(_) => tracing::debug!(%inode, "a reader gets a length that includes uncommitted appends"),
        }
    }

    /// Precedes a read that bypasses the pages, for which the kernel requests no length.
    pub(crate) async fn yield_before_direct_read(&self, handle: u64, caller: u32, end: u64) {
        let Some(session) = self.handles.get(handle).ok().and_then(|handle| self.session_of_handle(&handle)) else {
            return;
        };
        if provisional_from(&session).is_some_and(|from| from < end) {
            self.files.yield_to_writers(&session, caller).await;
        }
    }
}
