//! Releasing handles, and what is left when the mount ends.

use std::sync::Arc;
use std::time::Duration;

use cairn_proto::records::Key;
use futures_util::{StreamExt, stream};

use super::FileSystem;
use crate::filesystem::blob_store::BlobStore;
use crate::filesystem::handle_table::Handle;
use crate::filesystem::inode_table::{InodeFile, InodeTable};
use crate::filesystem::kernel_cache::Forgotten;
use crate::filesystem::reader::Reader;
use crate::filesystem::session::{Locked, WriteSession};
use crate::filesystem::session_table::SessionTable;
use crate::filesystem::{FsError, Inode};

/// Files kept in [`FileSystem::lost_files`]: the latest.
const LOST_FILE_LIMIT: usize = 1000;

/// Files that the end of a mount commits concurrently. During an outage each of them waits for its deadline.
const CONCURRENT_COMMITS_LIMIT: usize = 64;

/// How long the end of a mount waits for deferred changes.
const NAMES_WAIT: Duration = Duration::from_secs(10);

/// A file whose last bytes, deletion or attribute change was lost after the caller could be sent an error.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LostFile {
    /// Its key.
    pub key: Key,
    /// Why.
    pub error: FsError,
}

/// What became of the files that were still being written when the mount ended.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Drained {
    /// Files that were committed as they were.
    pub committed: usize,
    /// Files whose last bytes, deletion or attribute change are lost, including earlier losses of this mount.
    pub lost: Vec<LostFile>,
}

impl<S: BlobStore> FileSystem<S> {
    /// Closes a handle. The last one that writes commits what is left; nobody can be told of a failure, so that it
    /// is logged and kept in [`FileSystem::lost_files`].
    pub async fn release(&self, handle: u64) -> Result<(), FsError> {
        let released = self.handles.remove(handle)?;
        match released.as_ref() {
            Handle::Writer(writer) => {
                self.release_locks_of_handle(writer.inode, handle);
                self.inodes.remove_writer(writer.inode, writer.usage);
                if writer.session.remove_writer() {
                    self.finish(&writer.session).await;
                }
            }
            Handle::Reader { inode, reader, .. } => {
                self.release_locks_of_handle(*inode, handle);
                self.end_reading(*inode, reader).await;
            }
            Handle::Directory(_) => return Err(FsError::IsDirectory),
        }
        Ok(())
    }

    /// Removes a reader from its inode, and ends a deleted file's session that only this reader kept alive.
    pub(super) async fn end_reading(&self, inode: Inode, reader: &Arc<Reader<S::Blob>>) {
        let node = self.inodes.get(inode);
        if self.inodes.remove_reader(inode, reader) {
            self.released.notify_waiters();
            self.have_forgotten(Forgotten::Attributes(inode)).await;
        }
        if let Some(InodeFile::Session(session)) = node
            && !session.file_attributes().has_name
            && !session.is_over()
        {
            self.finish(&session).await;
        }
    }

    /// Files whose last bytes could not be committed at their release.
    pub fn lost_files(&self) -> Vec<LostFile> {
        self.lost_files.lock().clone()
    }

    /// Files and directories that are open.
    pub fn open_handles(&self) -> usize {
        self.handles.count()
    }

    /// Returns when nothing is open.
    pub async fn all_closed(&self) {
        self.handles.all_closed().await;
    }

    /// Commits every file that is still being written, and lists everything that was lost. No operation may follow.
    pub async fn drain(&self) -> Drained {
        let draining: Vec<_> = self.sessions.live().into_iter().map(|session| self.drain_session(session)).collect();
        let outcomes: Vec<bool> = stream::iter(draining).buffer_unordered(CONCURRENT_COMMITS_LIMIT).collect().await;
        let committed = outcomes.into_iter().filter(|is_committed| *is_committed).count();
        Drained { committed, lost: self.losses().await }
    }

    /// Waits a limited time for deferred changes. Returns [`FileSystem::lost_files`], followed by the deletions and
    /// attribute changes that failed or are still unconfirmed.
    pub async fn losses(&self) -> Vec<LostFile> {
        let changes = self.store.lost_changes(NAMES_WAIT).await;
        let mut lost = self.lost_files();
        for change in changes.into_iter().map(|(key, error)| LostFile { key, error: error.into() }) {
            if !lost.contains(&change) {
                lost.push(change);
            }
        }
        lost
    }

    /// Ends a session whatever handles it has. Returns true if it had a writer and is committed.
    async fn drain_session(&self, session: Arc<WriteSession<S>>) -> bool {
        let was_written = session.has_writers();
        session.end();
        let state = session.lock().await;
        let (earlier, has_name) = (state.check(), !state.is_unlinked());
        drop(state);
        if was_written
            && has_name
            && let Err(error) = earlier
        {
            // The writer would have received this failure from `close`.
            self.lose(session.key(), error);
        }
        self.close_session(&session).await;
        was_written && has_name && !session.has_failed()
    }

    /// Ends a session that nobody writes any more.
    pub(super) async fn finish(&self, session: &Arc<WriteSession<S>>) {
        if !session.has_writers() {
            self.close_session(session).await;
        }
    }

    async fn close_session(&self, session: &Arc<WriteSession<S>>) {
        let mut state = session.lock().await;
        let has_readers = || self.inodes.readers_of(session).0;
        if state.is_unlinked() && has_readers() && !session.is_over() {
            // Without a name it lives as long as anybody has it open.
            return;
        }
        // A session that nobody came to open was emptied by nobody.
        if state.check().is_ok()
            && session.was_opened()
            && let Err(error) = state.commit(0).await
        {
            self.lose(session.key(), error);
        }
        // Stale pages are dropped when a reader next requests the attributes.
        self.publish(session, &mut state, None);
        if has_readers() {
            self.hold_commit_for_readers(session, &mut state).await;
        }
        if !session.end_if_unused() && !session.is_over() {
            // Somebody opened it again in the meantime.
            return;
        }
        let older = end_session(&self.sessions, &self.inodes, session, &mut state).await;
        drop(state);
        self.budget.at_rest();
        for inode in older {
            self.have_forgotten(Forgotten::Attributes(inode)).await;
        }
    }

    fn lose(&self, key: Key, error: FsError) {
        tracing::error!(%key, %error, errno = %error.errno(), "a closed file could not be committed; its last bytes are lost");
        let mut lost = self.lost_files.lock();
        if lost.len() == LOST_FILE_LIMIT {
            lost.remove(0);
        }
        lost.push(LostFile { key, error });
    }
}

/// Removes a session that is over. Its inode then shows its last commit. Returns the file's inodes that show something else.
///
/// Within the lock: who waits for a session that ends finds its name free.
pub(super) async fn end_session<S: BlobStore>(
    sessions: &SessionTable<S>,
    inodes: &InodeTable<S>,
    session: &WriteSession<S>,
    state: &mut Locked<'_, S>,
) -> Vec<Inode> {
    let left = state.left();
    state.release_buffers().await;
    sessions.remove(session);
    inodes.end_session(session, left)
}
