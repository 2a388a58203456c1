//! The operations that commit: `close`, `fsync`, the release of a handle and unmounting.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cairn_client::ClientError;
use futures_util::{FutureExt, StreamExt, stream};

use super::FileSystem;
use crate::filesystem::inodes::{InodeFile, Reader};
use crate::filesystem::kernel::Invalidation;
use crate::filesystem::open_files::{Handle, LostFile, Writer};
use crate::filesystem::options::KilledWriter;
use crate::filesystem::posix::{FsError, Inode, terminating_signal, while_caller_waits};
use crate::filesystem::writing::{SessionGuard, WriteSession};

/// The maximum number of concurrent commits during unmount.
const CONCURRENT_COMMITS_LIMIT: usize = 64;
/// Timeout for sending the deferred changes at unmount.
const DEFERRED_CHANGES_TIMEOUT: Duration = Duration::from_secs(10);

/// The result of storing the files that were still open for writing at unmount.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Drained {
    /// The number of files that were committed.
    pub committed: usize,
    /// The files whose last writes or attribute change were not committed, including earlier losses on this mount.
    /// The error of a file that was still open says where its contents are saved.
    pub lost: Vec<LostFile>,
}

impl FileSystem {
    /// Commits the written data when process `pid` closes a descriptor of `handle`.
    ///
    /// On success the data is durable and visible on all mounts. An empty file that was only opened is not committed
    /// yet.
    pub(crate) async fn flush(&self, handle: u64, pid: u32) -> Result<(), FsError> {
        let handle = self.handles.get(handle)?;
        let Handle::Writer(writer) = handle.as_ref() else { return Ok(()) };
        self.files.restore_length(writer).await;
        let signal = terminating_signal(pid);
        let mut state = writer.session.lock().await;
        let flushed = self.commit_for(&writer.session, &mut state, (pid, signal), false).await;
        self.files.unlock_after_commit(&writer.session, state).await;
        flushed?;
        self.commit_links(&writer.session).await
    }

    /// Returns true if the release of `handle` would commit an empty file.
    pub(crate) fn leaves_empty_file(&self, handle: u64) -> bool {
        let Ok(handle) = self.handles.get(handle) else { return false };
        let Handle::Writer(Writer { session, role, .. }) = handle.as_ref() else { return false };
        let file = session.file_attributes();
        let is_pending = file.size_bytes == 0 && file.has_name && session.clean_commit().is_none();
        let is_own = || session.has_one_writer() || (session.was_last_truncated_by(*role) && !session.only_appends());
        is_pending && !session.has_failed() && is_own()
    }

    /// Commits an empty file after process `pid` has closed the last descriptor of `handle`.
    pub(crate) async fn flush_last(&self, handle: u64, pid: u32) -> Result<(), FsError> {
        let session = Arc::clone(&self.handles.get(handle)?.writer()?.session);
        let signal = terminating_signal(pid);
        let mut state = session.lock().await;
        if !self.leaves_empty_file(handle) {
            return Ok(());
        }
        let flushed = self.commit_for(&session, &mut state, (pid, signal), true).await;
        self.files.unlock_after_commit(&session, state).await;
        // Shells ignore this error, and a process that exits cannot receive it.
        flushed.inspect_err(|error| self.files.record_if_lost(&session, error.clone()))?;
        self.commit_links(&session).await
    }

    /// Commits during the writeback of a mapping of process `pid`. `munmap` cannot return a failure, so it is recorded.
    pub(crate) async fn commit_mapped(&self, handle: u64, pid: u32) -> Result<(), FsError> {
        if self.is_draining.load(Ordering::Relaxed) {
            // The kernel sends these pages one by one, and one commit follows them all.
            return Ok(());
        }
        let session = Arc::clone(&self.handles.get(handle)?.writer()?.session);
        let signal = terminating_signal(pid);
        let mut state = session.lock().await;
        state.check()?;
        let committed = self.commit_for(&session, &mut state, (pid, signal), false).await;
        // Dropping stale pages would wait for this request.
        self.files.publish(&session, &mut state, None);
        drop(state);
        self.files.budget.notify_idle();
        committed.inspect_err(|error| self.files.record_if_lost(&session, error.clone()))?;
        self.commit_links(&session).await
    }

    /// Returns the inode number that programs see for a writable handle.
    pub(crate) fn shown_inode_of_writer(&self, handle: u64) -> Option<Inode> {
        Some(self.handles.get(handle).ok()?.writer().ok()?.session.shown_inode())
    }

    /// Commits for process `pid`, which `signal` is killing unless it is 0.
    async fn commit_for(
        &self,
        session: &WriteSession,
        state: &mut SessionGuard<'_>,
        (pid, signal): (u32, u32),
        even_if_empty: bool,
    ) -> Result<(), FsError> {
        let discards = signal != 0 && self.options.killed_writer == KilledWriter::Aborts;
        if signal != 0 && !discards {
            tracing::warn!(key = %session.key(), pid, signal, "the writer was killed by a signal; committing the data written so far");
            state.interrupt(FsError::WriterKilled { signal });
        }
        if discards {
            state.abort_killed_writer(signal).await
        } else if state.was_only_opened() && !even_if_empty {
            state.confirm_reservation().await
        } else {
            state.commit(signal).await
        }
    }

    /// Commits everything that was written to the file on this mount, through any handle, even if the file is empty.
    /// Waits for the file's deferred attribute changes, and fails if one of them or an earlier write was lost.
    ///
    /// On success the data is durable and visible on all mounts.
    pub(crate) async fn sync(&self, number: u64) -> Result<(), FsError> {
        let handle = self.handles.get(number)?;
        let synced = self.sync_handle(&handle).await;
        let file = match handle.as_ref() {
            Handle::Writer(writer) => writer.session.stored_inode(),
            Handle::Reader { inode, .. } => Some(self.inodes.home(*inode)),
            Handle::Directory(_) => None,
        };
        let lost = file.map_or(Ok(()), |file| self.sessions.losses.report(file, number, self.handles.next_number()));
        // A refusal would let the program believe that a retry can still store everything.
        let may_retry =
            synced.as_ref().is_err_and(FsError::is_refusal) && handle.writer().is_ok_and(|it| !it.session.has_failed());
        if may_retry { lost.and(synced) } else { synced.and(lost) }
    }

    async fn sync_handle(&self, handle: &Handle) -> Result<(), FsError> {
        let (inode, session) = match handle {
            Handle::Writer(writer) => (writer.inode, Some(Arc::clone(&writer.session))),
            Handle::Reader { inode, session: Some(own), .. } if own.has_failed() => (*inode, Some(Arc::clone(own))),
            Handle::Reader { inode, .. } => (*inode, self.files.session_to_sync(*inode)),
            Handle::Directory(_) => return Ok(()),
        };
        if let Some(session) = session {
            let mut state = session.lock().await;
            let synced = state.sync().await;
            self.files.unlock_after_commit(&session, state).await;
            synced?;
            self.commit_links(&session).await?;
        }
        let key = match handle {
            Handle::Writer(writer) => Some(writer.session.key()),
            _ => self.inodes.key(inode),
        };
        let Some(key) = key else { return Ok(()) };
        if self.inodes.has_moved_while_open(inode) {
            // A change may be queued under a former key.
            while_caller_waits(self.store.settle_names().map(Ok)).await?;
        }
        while_caller_waits(self.store.sync_key(&key)).await
    }

    /// Waits until all acknowledged attribute changes are durable, and stores the modification times of
    /// directories.
    pub(crate) async fn sync_names(&self) -> Result<(), FsError> {
        while_caller_waits(self.store.sync_names()).await?;
        while_caller_waits(self.names.touches.flush()).await
    }

    /// Works like [`Self::sync_names`], and stores the exact modification time of `directory`, or all for the root.
    pub(crate) async fn sync_directory(&self, directory: Inode) -> Result<(), FsError> {
        self.names.directories.publish_time(directory);
        self.sync_names().await
    }

    /// Releases a handle. Releasing the last writable handle commits the remaining data. A failure of that commit
    /// cannot be returned to the program, so it is logged and recorded in [`FileSystem::lost_files`].
    pub(crate) async fn release(&self, handle: u64) -> Result<(), FsError> {
        let released = self.handles.remove(handle)?;
        self.lock_holders.lock().remove(handle);
        if !self.locks.are_shared() {
            // The next holder sees the data without a commit, so it need not wait for one.
            self.release_locks_of_handle(handle, &released).await;
        }
        match released.as_ref() {
            Handle::Writer(writer) => {
                self.inodes.remove_writer(writer.inode, writer.usage);
                writer.session.remove_handle(writer.role);
                if writer.session.remove_writer() {
                    self.files.finish(&writer.session).await;
                } else if writer.session.was_last_truncated_by(writer.role) {
                    self.files.commit_truncation(writer).await;
                }
                self.release_links(&writer.session).await;
            }
            Handle::Reader { inode, reader, .. } => {
                self.release_reader(*inode, reader).await;
            }
            Handle::Directory(_) => return Err(FsError::IsDirectory),
        }
        self.release_locks_of_handle(handle, &released).await;
        Ok(())
    }

    /// Removes a reader from its inode, and ends a deleted file's session that only this reader kept alive.
    pub(super) async fn release_reader(&self, inode: Inode, reader: &Arc<Reader>) {
        let node = self.inodes.get(inode);
        if self.inodes.remove_reader(inode, reader) {
            self.locks.released.notify_waiters();
            self.kernel.invalidate(Invalidation::Attributes(inode)).await;
        }
        if let Some(InodeFile::Session(session)) = node
            && !session.file_attributes().has_name
            && !session.has_ended()
        {
            self.files.finish(&session).await;
        }
    }

    /// Returns the files whose last writes could not be committed on release.
    pub(crate) fn lost_files(&self) -> Vec<LostFile> {
        self.files.lost_files()
    }

    /// Returns the number of open file and directory handles.
    pub(crate) fn open_handles(&self) -> usize {
        self.handles.count()
    }

    /// Waits until all handles are released.
    pub(crate) async fn all_closed(&self) {
        self.handles.all_closed().await;
    }

    /// Commits the appends to open files, saves their other changes as unfinished versions, and lists everything that
    /// was not committed. `is_unused` means that all programs have closed their files. No operation may follow.
    pub(crate) async fn drain(&self, is_unused: bool) -> Drained {
        // Decide for every log before its database is stopped, which would hide that database's changes.
        let sessions = self.sessions.live().into_iter().map(|session| (self.is_committable_wal(&session), session));
        let draining: Vec<_> =
            sessions.map(|(is_wal, session)| self.drain_session(session, is_unused, is_wal)).collect();
        let outcomes: Vec<bool> = stream::iter(draining).buffer_unordered(CONCURRENT_COMMITS_LIMIT).collect().await;
        let committed = outcomes.into_iter().filter(|is_committed| *is_committed).count();
        let lost = self.losses().await;
        self.locks.release_all().await;
        Drained { committed, lost }
    }

    async fn drain_session(&self, session: Arc<WriteSession>, is_unused: bool, is_wal: bool) -> bool {
        Box::pin(self.files.wait_for_space(&session)).await;
        if !is_wal {
            Box::pin(self.stop_writers(&session, is_unused)).await;
        }
        // The data of an unlinked file ends with its session.
        let is_copied = session.file_attributes().has_name || self.commit_links(&session).await.is_ok();
        self.files.drain_session(Arc::clone(&session)).await && is_copied && self.commit_links(&session).await.is_ok()
    }

    /// Waits a limited time for deferred changes. Returns [`FileSystem::lost_files`], followed by the closed files
    /// that wait for space, and the attribute changes that failed or are still unconfirmed.
    pub(crate) async fn losses(&self) -> Vec<LostFile> {
        self.names.touches.flush_within(DEFERRED_CHANGES_TIMEOUT / 2).await;
        let changes = self.store.lost_changes(DEFERRED_CHANGES_TIMEOUT).await;
        let mut lost = self.lost_files();
        let why = "the file is closed, but only this mount has its data until there is space".to_owned();
        let (waiting, error) = (self.sessions.live(), FsError::from(ClientError::NoSpace { why }));
        let waiting = waiting.iter().filter(|session| session.waits_for_space());
        lost.extend(waiting.map(|session| LostFile { key: session.key(), error: error.clone() }));
        for change in changes.into_iter().map(|(key, error)| LostFile { key, error: error.into() }) {
            if !lost.contains(&change) {
                lost.push(change);
            }
        }
        lost
    }
}
