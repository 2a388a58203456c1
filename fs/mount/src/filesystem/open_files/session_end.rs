//! Ends write sessions, and records the files whose last commit failed.

use std::sync::Arc;
use std::time::Duration;

use cairn_proto::records::Key;

use super::OpenFiles;
use super::handles::Writer;
use crate::filesystem::inodes::InodeTable;
use crate::filesystem::kernel::Invalidation;
use crate::filesystem::posix::{FsError, Inode};
use crate::filesystem::writing::{SessionGuard, SessionTable, WriteSession};

/// The maximum number of entries in [`OpenFiles::lost_files`]. Older entries are dropped.
const LOST_FILE_LIMIT: usize = 1000;
/// The pause between the attempts to commit a closed file that lacks space.
const SPACE_RETRY_INTERVAL: Duration = Duration::from_secs(3);

/// A file whose last writes or attribute change failed when the error could no longer be returned to the
/// caller.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LostFile {
    /// The file's key.
    pub key: Key,
    /// The error that caused the loss.
    pub error: FsError,
}

impl OpenFiles {
    /// Repeats the commits of closed files that have lacked space. Runs until dropped.
    pub(crate) async fn repeat_postponed_commits(&self) {
        loop {
            for session in self.sessions.take_postponed(SPACE_RETRY_INTERVAL).await {
                if !session.has_ended() {
                    self.finish(&session).await;
                }
            }
        }
    }

    /// Waits until a closed file no longer lacks space for its commit.
    pub(crate) async fn wait_for_space(&self, session: &Arc<WriteSession>) {
        if session.waits_for_space() {
            tracing::warn!(key = %session.key(), "the unmount waits for space; cairn umount --force discards the file");
        }
        while session.waits_for_space() && !session.has_writers() {
            tokio::time::sleep(SPACE_RETRY_INTERVAL).await;
            self.finish(session).await;
        }
    }

    /// Commits and ends a session if it has no writers left.
    pub(crate) async fn finish(&self, session: &Arc<WriteSession>) {
        if !session.has_writers() {
            self.close_session(session).await;
        }
    }

    async fn close_session(&self, session: &Arc<WriteSession>) {
        let mut state = session.lock().await;
        let has_readers = || self.inodes.readers_of(session).0;
        if state.is_unlinked() && has_readers() && !session.has_ended() {
            // An unlinked file stays alive while it has open handles.
            return;
        }
        // A session that was never opened must not be committed, because that could truncate the file.
        if state.check().is_ok() && session.was_opened() {
            match state.commit_at_end(session).await {
                Ok(true) => {}
                Ok(false) => self.sessions.postpone(session),
                Err(error) => self.record_lost_file(session.key(), error),
            }
        }
        // Stale pages are dropped when a reader next requests the attributes.
        self.publish(session, &mut state, None);
        if has_readers() && !session.waits_for_space() {
            self.pin_commit_for_readers(session, &mut state).await;
        }
        if !session.end_if_unused() && !session.has_ended() {
            // The file was opened again in the meantime, or keeps its data until there is space.
            return;
        }
        let older = end_session(&self.sessions, &self.inodes, session, &mut state).await;
        drop(state);
        self.budget.notify_idle();
        // After a failure, the kernel still has the length of the discarded contents.
        for inode in older.into_iter().chain(session.has_failed().then(|| session.inode())) {
            self.kernel.invalidate(Invalidation::Attributes(inode)).await;
        }
    }

    /// Commits the truncation that a released handle has left pending while other handles stay open. It would otherwise
    /// erase what other clients append until they are closed.
    pub(crate) async fn commit_truncation(&self, Writer { session, role, .. }: &Writer) {
        let mut state = session.lock().await;
        let is_pending = session.was_last_truncated_by(*role) && !session.only_appends() && state.check().is_ok();
        let may_be_unfinished = session.has_positional_handles() && session.file_attributes().size_bytes > 0;
        if may_be_unfinished {
            return;
        }
        state.mark_finished();
        match if is_pending { state.commit(0).await } else { Ok(()) } {
            Ok(()) => state.release_from_queues(false).await,
            Err(error) => self.record_if_lost(session, error),
        }
        self.unlock_after_commit(session, state).await;
    }

    /// Ends a session even if it has open handles. Returns true if it had a writer and was committed.
    pub(crate) async fn drain_session(&self, session: Arc<WriteSession>) -> bool {
        let was_written = session.has_writers() && !session.has_ended();
        session.end();
        let state = session.lock().await;
        let (earlier, has_name) = (state.check(), !state.is_unlinked());
        drop(state);
        if was_written
            && has_name
            && let Err(error) = earlier
            && !self.lost_files.lock().contains(&LostFile { key: session.key(), error: error.clone() })
        {
            // The writer would have received this failure from `close`.
            self.record_lost_file(session.key(), error);
        }
        self.close_session(&session).await;
        was_written && has_name && !session.has_failed()
    }

    /// Records the `error` of a commit that no program receives, unless the session still has its data.
    pub(crate) fn record_if_lost(&self, session: &WriteSession, error: FsError) {
        if session.has_failed() {
            self.record_lost_file(session.key(), error);
        }
    }

    pub(crate) fn record_lost_file(&self, key: Key, error: FsError) {
        tracing::error!(%key, %error, errno = %error.errno(), "cannot commit a file; data written since its last commit is lost");
        self.record_uncommitted_file(key, error);
    }

    /// Adds a file to [`Self::lost_files`] without logging a loss.
    pub(crate) fn record_uncommitted_file(&self, key: Key, error: FsError) {
        let mut lost = self.lost_files.lock();
        if lost.len() == LOST_FILE_LIMIT {
            lost.remove(0);
        }
        lost.push(LostFile { key, error });
    }

    pub(crate) fn lost_files(&self) -> Vec<LostFile> {
        self.lost_files.lock().clone()
    }
}

/// Removes a session that has ended, so that its inode shows the last commit. Returns the file's inodes that show
/// another version.
///
/// Runs under the session's lock, so that a task waiting for that lock finds the name free.
pub(super) async fn end_session(
    sessions: &SessionTable,
    inodes: &InodeTable,
    session: &WriteSession,
    state: &mut SessionGuard<'_>,
) -> Vec<Inode> {
    let left = state.final_entry();
    state.release_buffers().await;
    sessions.remove(session);
    inodes.end_session(session, left)
}
