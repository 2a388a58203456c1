//! Operations on open files: read, write, flush, fsync, copy, fallocate and release, and the final commits at unmount.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_client::ClientError;
use cairn_proto::records::{Key, Usage, saturated};
use futures_util::{FutureExt, StreamExt, stream};

use super::FileSystem;
use crate::filesystem::inodes::{InodeFile, InodeTable, Pages, ReadSource, Reader, SwitchCause, VersionSwitch};
use crate::filesystem::kernel::Invalidation;
use crate::filesystem::open_files::{Handle, Writer};
use crate::filesystem::options::KilledWriter;
use crate::filesystem::posix::{FsError, Inode, terminating_signal, while_caller_waits};
use crate::filesystem::store::{BlobStore, OpenBlob};
use crate::filesystem::writing::{SessionGuard, SessionTable, WriteSession};

/// The maximum number of attempts for one read. A retry happens only if a session starts, ends or moves during the
/// read.
pub(super) const READ_ATTEMPTS: usize = 16;

/// The arguments of `copy_file_range`.
#[derive(Debug, Clone, Copy)]
pub struct CopyRange {
    /// The source handle.
    pub from: u64,
    /// The offset in the source file.
    pub from_offset: u64,
    /// The destination handle.
    pub to: u64,
    /// The offset in the destination file.
    pub to_offset: u64,
    /// The maximum number of bytes to copy.
    pub length: u64,
}

/// The maximum number of entries in [`FileSystem::lost_files`]. Older entries are dropped.
const LOST_FILE_LIMIT: usize = 1000;

/// The maximum number of concurrent commits during unmount. In an outage, each commit waits for its timeout.
const CONCURRENT_COMMITS_LIMIT: usize = 64;

/// Timeout for sending the deferred changes at unmount.
const DEFERRED_CHANGES_TIMEOUT: Duration = Duration::from_secs(10);

/// A file whose last writes or attribute change failed when the error could no longer be returned to the
/// caller.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LostFile {
    /// The file's key.
    pub key: Key,
    /// The error that caused the loss.
    pub error: FsError,
}

/// The result of committing the files that were still open for writing at unmount.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Drained {
    /// The number of files that were committed.
    pub committed: usize,
    /// The files whose last writes or attribute change were lost, including earlier losses on this mount.
    pub lost: Vec<LostFile>,
}

impl<S: BlobStore> FileSystem<S> {
    /// Reads `length` bytes at `offset`, or fewer at the end of the file.
    pub async fn read(&self, handle: u64, offset: u64, length: usize) -> Result<Bytes, FsError> {
        match self.handles.get(handle)?.as_ref() {
            // The reader may have seen bytes that were never committed, so it receives the session's error too.
            Handle::Reader { session: Some(session), .. } if session.has_failed() => {
                session.lock().await.read(offset, length).await
            }
            Handle::Reader { inode, reader, .. } => {
                let bytes = self.read_inode(*inode, reader, offset, length).await?;
                reader.note_read(offset, length, bytes.len());
                Ok(bytes)
            }
            Handle::Writer(writer) => {
                let read = writer.session.lock().await.read(offset, length).await;
                self.budget.notify_idle();
                read
            }
            Handle::Directory(_) => Err(FsError::IsDirectory),
        }
    }

    /// Reads from the version that `inode` shows. The kernel caches the result in pages that all handles of the inode
    /// share.
    async fn read_inode(
        &self,
        inode: Inode,
        reader: &Reader<S::Blob>,
        offset: u64,
        length: usize,
    ) -> Result<Bytes, FsError> {
        for _ in 0..READ_ATTEMPTS {
            match self.inodes.read_source(inode, reader, offset.saturating_add(length as u64)) {
                ReadSource::Blob(blob) => return Ok(blob.read(offset, length).await?),
                ReadSource::Session(session) => {
                    if let Some(bytes) = self.read_shown_session(inode, &session, offset, length).await? {
                        return Ok(bytes);
                    }
                }
                ReadSource::Unopened => self.open_current_version(inode).await?,
                ReadSource::Stale(key) => return Err(FsError::Replaced { key: key.to_string() }),
            }
        }
        Err(FsError::LookAgain)
    }

    /// Reads from `session`. Returns `None` if the read must be retried because `inode` no longer shows the session.
    async fn read_shown_session(
        &self,
        inode: Inode,
        session: &Arc<WriteSession<S>>,
        offset: u64,
        length: usize,
    ) -> Result<Option<Bytes>, FsError> {
        let mut state = session.lock().await;
        let is_shown = || self.inodes.get(inode).is_some_and(|node| node.is_session(session));
        if !is_shown() || state.check().is_err() {
            return Ok(None);
        }
        let read = state.read(offset, length).await;
        let is_still_shown = is_shown();
        drop(state);
        self.budget.notify_idle();
        match read {
            // Another mount replaced the session's sealed rows. A pinned reader still has its own blob.
            Err(FsError::Replaced { .. }) if self.separate(session) => Ok(None),
            read => Ok(Some(read?).filter(|_| is_still_shown)),
        }
    }

    /// Opens the current version for an inode whose readers follow the file and have no blob.
    pub(super) async fn open_current_version(&self, inode: Inode) -> Result<(), FsError> {
        let node = self.inodes.get(inode).ok_or(FsError::LookAgain)?;
        let key = node.key();
        let is_of_file = |blob: &S::Blob| Inode::of_file(blob.entry().file).is_ok_and(|home| node.is_of(home));
        let replaced = || FsError::Replaced { key: key.to_string() };
        let blob = Arc::new(self.store.open(&key).await?.filter(is_of_file).ok_or_else(replaced)?);
        let is_occupied =
            self.inodes.show(inode, &key, blob.entry(), Some(&blob), SwitchCause::Access) == VersionSwitch::Occupied;
        // The next attempt reads from a new session. A failed session keeps the inode until its writers close it.
        match self.inodes.get(inode) {
            Some(InodeFile::Session(session)) if is_occupied && session.has_failed() => Err(replaced()),
            _ => Ok(()),
        }
    }

    /// Writes `data` at `offset`, or appends it if `offset` is `None`. `drops_privileges` clears the file's set-user-ID
    /// and set-group-ID bits.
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
        writer.check_refusal()?;
        if offset.is_some() {
            writer.session.check_handle(writer.role)?;
        }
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
    /// bytes were written, so none may be committed. Does not wait for the operation that failed, which may still be
    /// running. A lack of space fails only the handle if the session has nothing but appends to commit.
    pub fn fail_writer(&self, handle: u64, error: &FsError) {
        if let Ok(handle) = self.handles.get(handle)
            && let Handle::Writer(writer) = handle.as_ref()
        {
            writer.fail(error);
        }
    }

    /// Commits the written data when process `pid` closes a descriptor of `handle`.
    ///
    /// On success the data is durable and visible on all mounts. An empty file that was only opened is not committed
    /// yet.
    pub async fn flush(&self, handle: u64, pid: u32) -> Result<(), FsError> {
        let handle = self.handles.get(handle)?;
        let Handle::Writer(writer) = handle.as_ref() else { return Ok(()) };
        let (session, signal) = (&writer.session, terminating_signal(pid));
        let mut state = session.lock().await;
        let flushed = match (signal, self.options.killed_writer) {
            (0, _) => state.flush(0).await,
            (signal, KilledWriter::Commits) => {
                tracing::warn!(key = %session.key(), pid, signal, "the writer was killed by a signal; committing the data written so far");
                state.flush(signal).await
            }
            (signal, KilledWriter::Aborts) => state.abort_killed_writer(signal).await,
        };
        self.unlock_after_commit(session, state).await;
        flushed.and_then(|()| writer.check_refusal())
    }

    /// Commits everything that was written to the file on this mount, through any handle, even if the file is empty.
    /// Waits for the file's deferred attribute changes, and fails if one was lost.
    ///
    /// On success the data is durable and visible on all mounts.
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
            Handle::Writer(writer) => {
                writer.check_refusal()?;
                Some(writer.session.key())
            }
            Handle::Reader { inode, .. } => self.inodes.get(*inode).map(|file| file.key()),
            Handle::Directory(_) => None,
        };
        let Some(key) = key else { return Ok(()) };
        if let Handle::Writer(Writer { inode, .. }) | Handle::Reader { inode, .. } = handle.as_ref()
            && self.inodes.has_moved_while_open(*inode)
        {
            // A change may be queued under a former key.
            while_caller_waits(self.store.settle_names().map(Ok)).await?;
        }
        while_caller_waits(self.store.sync_key(&key)).await
    }

    /// Returns the session that writes the file of `inode`. Ignores a session that no writer has opened yet, because it
    /// has nothing to commit.
    pub(super) fn session_to_sync(&self, inode: Inode) -> Option<Arc<WriteSession<S>>> {
        self.session_of_inode(inode).filter(|session| session.was_opened())
    }

    pub(super) async fn unlock_after_commit(&self, session: &Arc<WriteSession<S>>, mut state: SessionGuard<'_, S>) {
        let outdated = self.publish(session, &mut state, None);
        // Pinned readers must keep the appended bytes even if the key is later replaced or deleted.
        if let (_, true) = self.inodes.readers_of(session) {
            self.pin_commit_for_readers(session, &mut state).await;
        }
        drop(state);
        self.budget.notify_idle();
        for inode in outdated {
            self.drop_stale_pages_in_use(inode).await;
        }
    }

    /// Opens the last commit for the readers of `session`. If that fails, the readers keep their current blob.
    pub(super) async fn pin_commit_for_readers(&self, session: &WriteSession<S>, state: &mut SessionGuard<'_, S>) {
        if !state.is_clean() {
            return;
        }
        match state.pin_last_commit().await {
            Ok(Some(blob)) => self.inodes.set_reader_blob(session, &blob),
            Ok(None) => {}
            Err(error) => tracing::debug!(key = %session.key(), %error, "cannot open the last commit for its readers"),
        }
    }

    /// Copies a whole committed file into an empty file by sharing its rows, and returns the number of bytes copied.
    /// Returns `None` for any other copy, which the caller must perform by reading and writing.
    pub async fn copy(&self, range: CopyRange, drops_privileges: bool) -> Result<Option<u64>, FsError> {
        let Some(blob) = self.committed_blob(range.from).await? else { return Ok(None) };
        let size_bytes = blob.entry().size_bytes;
        if size_bytes == 0 {
            return Ok(Some(0));
        }
        let target = self.handles.get(range.to)?;
        let Handle::Writer(writer @ Writer { session, inode, role, .. }) = target.as_ref() else {
            return Err(FsError::BadHandle);
        };
        writer.check_refusal()?;
        let is_whole = range.from_offset == 0 && range.to_offset == 0 && range.length >= size_bytes;
        // The kernel would give the copy's length to an inode that shows an older version.
        if !is_whole || !self.inodes.get(*inode).is_some_and(|node| node.is_session(session)) {
            return Ok(None);
        }
        let mut state = session.lock().await;
        session.check_handle(*role)?;
        let is_shared = state.share(blob, drops_privileges).await;
        self.unlock(session, state, None).await;
        Ok(is_shared?.then_some(size_bytes))
    }

    /// Returns the blob that contains all data of an open file, or `None` if the file has uncommitted changes.
    async fn committed_blob(&self, handle: u64) -> Result<Option<Arc<S::Blob>>, FsError> {
        let session = match self.handles.get(handle)?.as_ref() {
            Handle::Reader { reader, .. } if reader.is_stale() => return Ok(None),
            Handle::Reader { session: Some(session), .. } if session.has_failed() => return Ok(None),
            Handle::Reader { inode, .. } => match self.inodes.get(*inode) {
                Some(InodeFile::Session(session)) if !self.inodes.readers_of(&session).1 => session,
                _ => return Ok(self.inodes.shown_blob(*inode)),
            },
            Handle::Writer(writer) => Arc::clone(&writer.session),
            Handle::Directory(_) => return Err(FsError::IsDirectory),
        };
        let mut state = session.lock().await;
        if state.is_clean() { state.pin_last_commit().await } else { Ok(None) }
    }

    /// Implements `fallocate`: checks that the cluster and the quotas have space for the range, and extends the file to cover it
    /// unless `keeps_size` is set.
    ///
    /// Nodes do not reserve space before data arrives. Any part of the range that is unwritten at the next commit
    /// becomes a hole.
    pub async fn reserve(&self, handle: u64, offset: u64, length: u64, keeps_size: bool) -> Result<(), FsError> {
        let handle = self.handles.get(handle)?;
        let Handle::Writer(writer @ Writer { session, inode, .. }) = handle.as_ref() else {
            return Err(FsError::BadHandle);
        };
        writer.check_refusal()?;
        let end = offset.saturating_add(length);
        let missing = end.saturating_sub(session.file_attributes().size_bytes);
        if missing > 0 {
            let growth = Usage { bytes: saturated(missing), keys: 0 };
            for quota in self.store.quotas().await? {
                quota.check(growth).map_err(|refusal| ClientError::from_refusal("reserve space", refusal))?;
            }
            let free = self.capacity().await?.free_bytes;
            if missing > free {
                let why = format!("the file must grow by {missing} B, but the cluster has only {free} B of free space");
                return Err(ClientError::NoSpace { why }.into());
            }
        }
        if keeps_size {
            return Ok(());
        }
        let mut state = session.lock().await;
        let reserved = state.reserve(end).await;
        self.unlock_after_resize(session, state, *inode).await;
        if reserved.is_ok() && self.inodes.note_foreign_write(*inode, session, Some(end)) {
            self.drop_stale_pages_in_use(*inode).await;
        }
        reserved
    }

    /// Releases a handle. Releasing the last writable handle commits the remaining data. A failure of that commit
    /// cannot be returned to the program, so it is logged and recorded in [`FileSystem::lost_files`].
    pub async fn release(&self, handle: u64) -> Result<(), FsError> {
        let released = self.handles.remove(handle)?;
        if !self.locks.are_shared() {
            // The next holder sees the data without a commit, so it need not wait for one.
            self.release_locks_of_handle(handle, &released).await;
        }
        match released.as_ref() {
            Handle::Writer(writer) => {
                self.inodes.remove_writer(writer.inode, writer.usage);
                writer.session.remove_handle(writer.role);
                if writer.session.remove_writer() {
                    self.finish(&writer.session).await;
                } else if writer.session.was_last_truncated_by(writer.role) {
                    self.commit_truncation(writer).await;
                }
            }
            Handle::Reader { inode, reader, .. } => {
                self.release_reader(*inode, reader).await;
            }
            Handle::Directory(_) => return Err(FsError::IsDirectory),
        }
        self.release_locks_of_handle(handle, &released).await;
        Ok(())
    }

    /// Commits the truncation that a released handle has left pending while other handles stay open. It would otherwise
    /// erase what other clients append until they are closed.
    async fn commit_truncation(&self, Writer { session, role, .. }: &Writer<S>) {
        let mut state = session.lock().await;
        let is_pending = session.was_last_truncated_by(*role) && !session.only_appends() && state.check().is_ok();
        let may_be_unfinished = session.has_positional_handles() && session.file_attributes().size_bytes > 0;
        if is_pending && !may_be_unfinished {
            if let Err(error) = state.commit(0).await {
                self.record_lost_file(session.key(), error);
            }
            self.unlock_after_commit(session, state).await;
        }
    }

    /// Removes a reader from its inode, and ends a deleted file's session that only this reader kept alive.
    pub(super) async fn release_reader(&self, inode: Inode, reader: &Arc<Reader<S::Blob>>) {
        let node = self.inodes.get(inode);
        if self.inodes.remove_reader(inode, reader) {
            self.locks.released.notify_waiters();
            self.invalidate(Invalidation::Attributes(inode)).await;
        }
        if let Some(InodeFile::Session(session)) = node
            && !session.file_attributes().has_name
            && !session.has_ended()
        {
            self.finish(&session).await;
        }
    }

    /// Returns the files whose last writes could not be committed on release.
    pub fn lost_files(&self) -> Vec<LostFile> {
        self.lost_files.lock().clone()
    }

    /// Returns the number of open file and directory handles.
    pub fn open_handles(&self) -> usize {
        self.handles.count()
    }

    /// Waits until all handles are released.
    pub async fn all_closed(&self) {
        self.handles.all_closed().await;
    }

    /// Commits every file that is still being written, and lists everything that was lost. No operation may follow.
    pub async fn drain(&self) -> Drained {
        let draining: Vec<_> = self.sessions.live().into_iter().map(|session| self.drain_session(session)).collect();
        let outcomes: Vec<bool> = stream::iter(draining).buffer_unordered(CONCURRENT_COMMITS_LIMIT).collect().await;
        let committed = outcomes.into_iter().filter(|is_committed| *is_committed).count();
        let lost = self.losses().await;
        self.locks.release_all().await;
        Drained { committed, lost }
    }

    /// Waits a limited time for deferred changes. Returns [`FileSystem::lost_files`], followed by the
    /// attribute changes that failed or are still unconfirmed.
    pub async fn losses(&self) -> Vec<LostFile> {
        self.touches.flush_within(DEFERRED_CHANGES_TIMEOUT / 2).await;
        let changes = self.store.lost_changes(DEFERRED_CHANGES_TIMEOUT).await;
        let mut lost = self.lost_files();
        for change in changes.into_iter().map(|(key, error)| LostFile { key, error: error.into() }) {
            if !lost.contains(&change) {
                lost.push(change);
            }
        }
        lost
    }

    /// Ends a session even if it has open handles. Returns true if it had a writer and was committed.
    async fn drain_session(&self, session: Arc<WriteSession<S>>) -> bool {
        let was_written = session.has_writers();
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

    /// Commits and ends a session if it has no writers left.
    pub(super) async fn finish(&self, session: &Arc<WriteSession<S>>) {
        if !session.has_writers() {
            self.close_session(session).await;
        }
    }

    async fn close_session(&self, session: &Arc<WriteSession<S>>) {
        let mut state = session.lock().await;
        let has_readers = || self.inodes.readers_of(session).0;
        if state.is_unlinked() && has_readers() && !session.has_ended() {
            // An unlinked file stays alive while it has open handles.
            return;
        }
        // A session that was never opened must not be committed, because that could truncate the file.
        if state.check().is_ok()
            && session.was_opened()
            && let Err(error) = state.commit(0).await
        {
            self.record_lost_file(session.key(), error);
        }
        // Stale pages are dropped when a reader next requests the attributes.
        self.publish(session, &mut state, None);
        if has_readers() {
            self.pin_commit_for_readers(session, &mut state).await;
        }
        if !session.end_if_unused() && !session.has_ended() {
            // The file was opened again in the meantime.
            return;
        }
        let older = end_session(&self.sessions, &self.inodes, session, &mut state).await;
        drop(state);
        self.budget.notify_idle();
        for inode in older {
            self.invalidate(Invalidation::Attributes(inode)).await;
        }
    }

    pub(super) fn record_lost_file(&self, key: Key, error: FsError) {
        tracing::error!(%key, %error, errno = %error.errno(), "cannot commit a file; data written since its last commit is lost");
        let mut lost = self.lost_files.lock();
        if lost.len() == LOST_FILE_LIMIT {
            lost.remove(0);
        }
        lost.push(LostFile { key, error });
    }
}

/// Removes a session that has ended, so that its inode shows the last commit. Returns the file's inodes that show
/// another version.
///
/// Runs under the session's lock, so that a task waiting for that lock finds the name free.
pub(super) async fn end_session<S: BlobStore>(
    sessions: &SessionTable<S>,
    inodes: &InodeTable<S>,
    session: &WriteSession<S>,
    state: &mut SessionGuard<'_, S>,
) -> Vec<Inode> {
    let left = state.final_entry();
    state.release_buffers().await;
    sessions.remove(session);
    inodes.end_session(session, left)
}
