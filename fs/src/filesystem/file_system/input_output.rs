//! Writes and commits through handles.

use std::sync::Arc;

use bytes::Bytes;

use super::FileSystem;
use crate::filesystem::blob_store::BlobStore;
use crate::filesystem::caller::while_caller_waits;
use crate::filesystem::handle_table::Handle;
use crate::filesystem::inode_table::InodeFile;
use crate::filesystem::killed_writer::signal_ending;
use crate::filesystem::options::KilledWriter;
use crate::filesystem::session::{Locked, WriteSession};
use crate::filesystem::{FsError, Inode, Pages};

impl<S: BlobStore> FileSystem<S> {
    /// Writes at `offset`; `None`: at the end, wherever that is by then. `drops_privileges`: the writer may not keep the
    /// file's set-user-id bit.
    pub async fn write(
        &self,
        handle: u64,
        offset: Option<u64>,
        data: Bytes,
        drops_privileges: bool,
    ) -> Result<(), FsError> {
        let handle = self.handles.get(handle)?;
        let Handle::Writer(writer) = handle.as_ref() else { return Err(FsError::BadHandle) };
        let end = offset.map(|offset| offset.saturating_add(data.len() as u64));
        let mut state = writer.session.lock().await;
        let written = state.write(offset, data, drops_privileges).await;
        // The kernel keeps the written pages locked until it has the reply, so they cannot be dropped here.
        let cached = (writer.usage.pages == Pages::Kept).then_some(writer.inode);
        self.unlock(&writer.session, state, cached).await;
        if written.is_ok() && cached.is_none() && self.inodes.note_foreign_write(writer.inode, &writer.session, end) {
            self.drop_stale_pages_in_use(writer.inode).await;
        }
        written
    }

    /// Fails the write session of `handle`, whose program is about to get `error`. The program cannot know which of its
    /// bytes were written, so none may be committed. Does not wait for the operation that failed, which may still be running.
    pub fn fail_writer(&self, handle: u64, error: &FsError) {
        if let Ok(handle) = self.handles.get(handle)
            && let Handle::Writer(writer) = handle.as_ref()
        {
            writer.session.fail(error);
        }
    }

    /// Commits what was written, as one of possibly many descriptors of the handle closes in process `pid`.
    ///
    /// Success means that it is durable and visible everywhere, except a file that is still empty because nobody
    /// has written to it yet.
    pub async fn flush(&self, handle: u64, pid: u32) -> Result<(), FsError> {
        let handle = self.handles.get(handle)?;
        let Handle::Writer(writer) = handle.as_ref() else { return Ok(()) };
        let (session, signal) = (&writer.session, signal_ending(pid));
        let mut state = session.lock().await;
        let flushed = match (signal, self.options.killed_writer) {
            (0, _) => state.flush(0).await,
            (signal, KilledWriter::Commits) => {
                tracing::warn!(key = %session.key(), pid, signal, "the writer was killed; what it wrote is committed");
                state.flush(signal).await
            }
            (signal, KilledWriter::Aborts) => state.give_up(signal).await,
        };
        self.unlock_after_commit(session, state).await;
        flushed
    }

    /// Commits everything that was written to the file on this mount, through any handle, and also an empty file. Waits
    /// for the file's deferred attribute changes, and fails if one was lost.
    ///
    /// Success means that it is durable and visible everywhere.
    pub async fn sync(&self, handle: u64) -> Result<(), FsError> {
        let handle = self.handles.get(handle)?;
        let session = match handle.as_ref() {
            Handle::Writer(writer) => Some(Arc::clone(&writer.session)),
            Handle::Reader { session: Some(session), .. } if session.has_failed() => Some(Arc::clone(session)),
            Handle::Reader { inode, .. } => self.session_to_sync(*inode),
            Handle::Directory(_) => None,
        };
        if let Some(session) = session {
            let mut state = session.lock().await;
            let synced = state.sync().await;
            self.unlock_after_commit(&session, state).await;
            synced?;
        }
        let key = match handle.as_ref() {
            Handle::Writer(writer) => Some(writer.session.key()),
            Handle::Reader { inode, .. } => self.inodes.get(*inode).map(|file| file.key()),
            Handle::Directory(_) => None,
        };
        let Some(key) = key else { return Ok(()) };
        while_caller_waits(self.store.sync_key(&key)).await
    }

    /// Returns the session that writes the file of `inode`. One that no writer has opened yet has nothing to commit.
    fn session_to_sync(&self, inode: Inode) -> Option<Arc<WriteSession<S>>> {
        let session = match self.inodes.get(inode)? {
            InodeFile::Session(session) => session,
            InodeFile::Committed { key, .. } => self.session_of_file(inode, &key)?,
        };
        session.was_opened().then_some(session)
    }

    async fn unlock_after_commit(&self, session: &Arc<WriteSession<S>>, mut state: Locked<'_, S>) {
        let outdated = self.publish(session, &mut state, None);
        // Pinned readers keep the appended bytes too, whatever happens to the key.
        if let (_, true) = self.inodes.readers_of(session) {
            self.hold_commit_for_readers(session, &mut state).await;
        }
        drop(state);
        self.budget.at_rest();
        for inode in outdated {
            self.drop_stale_pages_in_use(inode).await;
        }
    }

    /// Opens the last commit for the readers of `session`. After a failure they keep the commit that they have.
    pub(super) async fn hold_commit_for_readers(&self, session: &WriteSession<S>, state: &mut Locked<'_, S>) {
        if !state.is_settled() {
            return;
        }
        match state.hold_committed().await {
            Ok(Some(blob)) => self.inodes.hold_commit(session, &blob),
            Ok(None) => {}
            Err(error) => tracing::debug!(key = %session.key(), %error, "cannot open the last commit for its readers"),
        }
    }
}
