//! The data of open files: `read`, `write`, `copy_file_range`, `fallocate` and `lseek`.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use cairn_client::ClientError;
use cairn_proto::records::{Usage, saturated};

use super::FileSystem;
use crate::filesystem::inodes::{InodeFile, Pages};
use crate::filesystem::open_files::{Handle, Writer};
use crate::filesystem::posix::{FsError, writes_lost};
use crate::filesystem::store::Blob;
use crate::filesystem::writing::{Payload, SessionGuard};

/// The arguments of `copy_file_range`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct CopyRange {
    /// The source handle.
    pub(crate) from: u64,
    /// The offset in the source file.
    pub(crate) from_offset: u64,
    /// The destination handle.
    pub(crate) to: u64,
    /// The offset in the destination file.
    pub(crate) to_offset: u64,
    /// The maximum number of bytes to copy.
    pub(crate) length: u64,
}

/// The kind of position that `lseek` searches for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SeekTarget {
    /// The next byte that is not in a hole (`SEEK_DATA`).
    Data,
    /// The next hole, or the end of the file (`SEEK_HOLE`).
    Hole,
}

impl FileSystem {
    /// Reads bytes for the page cache, which all handles of the inode share.
    pub(crate) async fn read_for_pages(&self, handle: u64, offset: u64, length: usize) -> Result<Vec<Bytes>, FsError> {
        match self.handles.get(handle)?.as_ref() {
            Handle::Reader { inode, reader, .. } if reader.is_guest() || self.inodes.is_emptied(*inode) => {
                Err(FsError::Replaced { key: self.inodes.key(*inode).ok_or(FsError::LookAgain)?.to_string() })
            }
            Handle::Writer(writer) => {
                let end = offset.saturating_add(length as u64);
                let mut state = Box::pin(self.files.lock_for_read(&writer.session, end)).await;
                self.claim_pages(writer, &state)?;
                let read = Box::pin(state.read(offset, length)).await;
                drop(state);
                self.files.budget.notify_idle();
                Ok(vec![read?])
            }
            _ => self.read_pieces(handle, offset, length).await,
        }
    }

    /// Fails unless the pages of the inode of `writer` belong to its session, which is locked as `state`.
    fn claim_pages(&self, writer: &Writer, state: &SessionGuard<'_>) -> Result<(), FsError> {
        state.check()?;
        let is_claimed = !writer.usage.is_guest && self.inodes.claim_pages(writer.inode, &writer.session);
        if is_claimed { Ok(()) } else { Err(FsError::Replaced { key: writer.session.key().to_string() }) }
    }

    /// Reads bytes that bypass the page cache. The kernel then does not request the length, so a read at the end looks
    /// for a newer version itself.
    pub(crate) async fn read_directly(&self, handle: u64, offset: u64, length: usize) -> Result<Vec<Bytes>, FsError> {
        let pieces = self.read_pieces(handle, offset, length).await?;
        if pieces.iter().any(|piece| !piece.is_empty()) {
            return Ok(pieces);
        }
        let inode = match self.handles.get(handle)?.as_ref() {
            Handle::Reader { inode, .. } => *inode,
            other => other.writer()?.inode,
        };
        Box::pin(self.update_for_read(inode)).await?;
        self.read_pieces(handle, offset, length).await
    }

    /// Reads `length` bytes at `offset`, or fewer at the end of the file.
    pub(crate) async fn read_pieces(&self, handle: u64, offset: u64, length: usize) -> Result<Vec<Bytes>, FsError> {
        match self.handles.get(handle)?.as_ref() {
            // The reader may have seen bytes that were never committed, so it receives the session's error too.
            Handle::Reader { session: Some(session), .. } if session.has_failed() => {
                Ok(vec![Box::pin(session.lock().await.read(offset, length)).await?])
            }
            Handle::Reader { inode, reader, .. } => {
                self.prefetcher.record_read(*inode, offset, length);
                let pieces = self.files.read_inode(*inode, reader, offset, length).await?;
                reader.note_read(offset, length, pieces.iter().map(Bytes::len).sum());
                Ok(pieces)
            }
            Handle::Writer(writer) => {
                let locking = self.files.lock_for_read(&writer.session, offset.saturating_add(length as u64));
                let read = Box::pin(Box::pin(locking).await.read(offset, length)).await;
                self.files.budget.notify_idle();
                Ok(vec![read?])
            }
            Handle::Directory(_) => Err(FsError::IsDirectory),
        }
    }

    /// Writes `data` at `offset`, or appends it if `offset` is `None`. `drops_privileges` clears the file's set-user-ID
    /// and set-group-ID bits.
    pub(crate) async fn write(
        &self,
        handle: u64,
        offset: Option<u64>,
        data: Payload,
        drops_privileges: bool,
    ) -> Result<(), FsError> {
        let handle = self.handles.get(handle)?;
        let writer = handle.writer()?;
        let end = offset.map(|offset| offset.saturating_add(data.len() as u64));
        writer.session.record_write(&self.store);
        self.files.restore_length(writer).await;
        let mut state = writer.session.lock().await;
        if offset.is_some() {
            writer.session.check_handle(writer.role)?;
        }
        let written = state.write(offset, &data, drops_privileges).await;
        // The kernel keeps the written pages locked until it has the reply, so they cannot be dropped here.
        let cached = (writer.usage.pages == Pages::Kept).then_some(writer.inode);
        self.files.unlock(&writer.session, state, cached).await;
        if written.is_ok() && cached.is_none() && self.inodes.note_foreign_write(writer.inode, &writer.session, end) {
            self.files.drop_stale_pages_in_use(writer.inode).await;
        }
        written
    }

    /// Writes pages that a program changed in a mapping. They are cached even if the handle bypasses the cache, and
    /// dropping them would wait for this request. The change may be older than an outage, so it is not the last write.
    pub(crate) async fn write_mapped(&self, handle: u64, offset: u64, data: Payload) -> Result<(), FsError> {
        let handle = self.handles.get(handle)?;
        let writer = handle.writer()?;
        let mut state = writer.session.lock().await;
        writer.session.check_handle(writer.role)?;
        self.claim_pages(writer, &state)?;
        self.inodes.note_mapped_write(writer.inode);
        // Thousands of requests can wait for the lock, so their futures must be small.
        let written = Box::pin(state.write_mapped(offset, &data)).await;
        Box::pin(self.files.unlock(&writer.session, state, Some(writer.inode))).await;
        written
    }

    /// Fails the write session of `handle`, whose program is about to get `error`. The program cannot know which of its
    /// bytes were written, so none may be committed. Does not wait for the operation that failed, which may still be
    /// running. A refusal, and the report of an earlier loss, leave the session intact.
    pub(crate) fn fail_writer(&self, handle: u64, error: &FsError) {
        if let Ok(handle) = self.handles.get(handle)
            && let Handle::Writer(writer) = handle.as_ref()
            && !error.is_refusal()
            && *error != writes_lost()
        {
            writer.session.fail(error);
        }
    }

    /// Copies the next range of a committed file to the same offset by sharing its rows. Returns the number of bytes
    /// copied, which may be less than requested. Returns `None` for any other copy, which the caller must perform by
    /// reading and writing.
    pub(crate) async fn copy(&self, range: CopyRange, drops_privileges: bool) -> Result<Option<u64>, FsError> {
        let Some(blob) = self.committed_blob(range.from).await? else { return Ok(None) };
        if blob.entry().size_bytes == 0 {
            return Ok(Some(0));
        }
        let target = self.handles.get(range.to)?;
        let Writer { session, inode, role, .. } = target.writer()?;
        // The kernel would give the copy's length to an inode that shows an older version.
        if range.from_offset != range.to_offset || !self.inodes.shows(*inode, session) {
            return Ok(None);
        }
        let source = match self.handles.get(range.from)?.as_ref() {
            Handle::Reader { inode, .. } => self.inodes.key(*inode),
            other => Some(other.writer()?.session.key()),
        };
        if !source.map_or(Ok(false), |source| self.store.may_share(&source, &session.key()))? {
            return Ok(None);
        }
        let mut state = session.lock().await;
        // An overwrite would leave the inode to its pinned readers, with the same effect.
        if range.to_offset < session.file_attributes().size_bytes && self.inodes.readers_of(session).1 {
            return Ok(None);
        }
        session.check_handle(*role)?;
        let offsets = range.to_offset..range.to_offset.saturating_add(range.length);
        let shared = state.share(blob, offsets, drops_privileges).await;
        self.files.unlock(session, state, None).await;
        shared
    }

    /// Returns the blob that contains all data of an open file, or `None` if the file has uncommitted changes.
    async fn committed_blob(&self, handle: u64) -> Result<Option<Arc<dyn Blob>>, FsError> {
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
    pub(crate) async fn reserve(&self, handle: u64, offset: u64, length: u64, keeps_size: bool) -> Result<(), FsError> {
        let handle = self.handles.get(handle)?;
        let Writer { session, inode, .. } = handle.writer()?;
        let end = offset.saturating_add(length);
        let missing = end.saturating_sub(session.file_attributes().size_bytes);
        if missing > 0
            && let Err(error) = self.check_free_space(missing).await
        {
            return session.lock().await.note_refusal(Err(error));
        }
        if keeps_size {
            return Ok(());
        }
        let mut state = session.lock().await;
        let reserved = state.extend_to(end).await;
        self.files.unlock(session, state, Some(*inode)).await;
        if reserved.is_ok() && self.inodes.note_foreign_write(*inode, session, Some(end)) {
            self.files.drop_stale_pages_in_use(*inode).await;
        }
        reserved
    }

    async fn check_free_space(&self, missing: u64) -> Result<(), FsError> {
        let growth = Usage { bytes: saturated(missing), keys: 0 };
        for quota in self.store.quotas().await? {
            quota.check(growth).map_err(|refusal| ClientError::from_refusal("reserve space", refusal))?;
        }
        let free = self.capacity().await?.free_bytes;
        if missing > free {
            let why = format!("the file must grow by {missing} B, but the cluster has only {free} B of free space");
            return Err(ClientError::NoSpace { why }.into());
        }
        Ok(())
    }

    /// Returns the first position of `target` at or after `offset`, or `None` if the file has none.
    pub(crate) async fn seek(&self, handle: u64, offset: u64, target: SeekTarget) -> Result<Option<u64>, FsError> {
        let (size_bytes, data) = match self.handles.get(handle)?.as_ref() {
            Handle::Reader { session: Some(session), .. } if session.has_failed() => {
                session.lock().await.next_data(offset)?
            }
            Handle::Reader { inode, reader, .. } => self.files.next_data_of_inode(*inode, reader, offset).await?,
            Handle::Writer(writer) => writer.session.lock().await.next_data(offset)?,
            Handle::Directory(_) => return Err(FsError::IsDirectory),
        };
        let position = match target {
            SeekTarget::Data => data.map(|data| data.start.max(offset)),
            SeekTarget::Hole => Some(data.filter(|data| data.start <= offset).map_or(offset, |data| data.end)),
        };
        Ok(position.filter(|_| offset < size_bytes))
    }

    /// Turns `range` into zeros, and its whole rows into a hole. Extends the file to cover the range unless
    /// `keeps_size` is set. Returns false, and changes nothing, if the caller must write the zeros instead.
    pub(crate) async fn punch(&self, handle: u64, range: Range<u64>, keeps_size: bool) -> Result<bool, FsError> {
        let handle = self.handles.get(handle)?;
        let Writer { session, inode, role, .. } = handle.writer()?;
        let mut state = session.lock().await;
        // The kernel zeroes the range in the cached pages of `inode`, so no reader may have another version there.
        let is_shown = self.inodes.shows(*inode, session);
        if !is_shown || self.inodes.readers_of(session).1 {
            return Ok(false);
        }
        session.check_handle(*role)?;
        let mut punched = state.punch(range.clone()).await;
        if punched.is_ok() && !keeps_size {
            punched = state.extend_to(range.end).await;
        }
        self.files.unlock(session, state, Some(*inode)).await;
        punched.map(|()| true)
    }
}
