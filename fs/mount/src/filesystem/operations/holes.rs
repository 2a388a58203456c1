//! Operations on the holes of open files: seeking and punching.

use std::ops::Range;

use super::FileSystem;
use super::file_io::READ_ATTEMPTS;
use crate::filesystem::inodes::{ReadSource, Reader};
use crate::filesystem::open_files::{Handle, Writer};
use crate::filesystem::posix::{FsError, Inode};
use crate::filesystem::store::{BlobStore, OpenBlob};

/// The kind of position that `lseek` searches for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SeekTarget {
    /// The next byte that is not in a hole (`SEEK_DATA`).
    Data,
    /// The next hole, or the end of the file (`SEEK_HOLE`).
    Hole,
}

impl<S: BlobStore> FileSystem<S> {
    /// Returns the first position of `target` at or after `offset`, or `None` if the file has none.
    pub async fn seek(&self, handle: u64, offset: u64, target: SeekTarget) -> Result<Option<u64>, FsError> {
        let (size_bytes, data) = match self.handles.get(handle)?.as_ref() {
            Handle::Reader { session: Some(session), .. } if session.has_failed() => {
                session.lock().await.next_data(offset)?
            }
            Handle::Reader { inode, reader, .. } => self.next_data_of_inode(*inode, reader, offset).await?,
            Handle::Writer(writer) => writer.session.lock().await.next_data(offset)?,
            Handle::Directory(_) => return Err(FsError::IsDirectory),
        };
        let position = match target {
            SeekTarget::Data => data.map(|data| data.start.max(offset)),
            SeekTarget::Hole => Some(data.filter(|data| data.start <= offset).map_or(offset, |data| data.end)),
        };
        Ok(position.filter(|_| offset < size_bytes))
    }

    /// Returns the size of the version that `inode` shows, and its first range of data that ends after `offset`.
    async fn next_data_of_inode(
        &self,
        inode: Inode,
        reader: &Reader<S::Blob>,
        offset: u64,
    ) -> Result<(u64, Option<Range<u64>>), FsError> {
        for _ in 0..READ_ATTEMPTS {
            let source = match self.inodes.read_source(inode, reader, u64::MAX) {
                // The kernel's length belongs to a newer version, but the reader can still read its own.
                ReadSource::Stale(_) => self.inodes.read_source(inode, reader, 0),
                source => source,
            };
            match source {
                ReadSource::Blob(blob) => return Ok((blob.entry().size_bytes, blob.next_data(offset))),
                ReadSource::Session(session) => {
                    let state = session.lock().await;
                    let is_shown = self.inodes.get(inode).is_some_and(|node| node.is_session(&session));
                    if let (true, Ok(found)) = (is_shown, state.next_data(offset)) {
                        return Ok(found);
                    }
                }
                ReadSource::Unopened => self.open_current_version(inode).await?,
                ReadSource::Stale(key) => return Err(FsError::Replaced { key: key.to_string() }),
            }
        }
        Err(FsError::LookAgain)
    }

    /// Turns `range` into zeros, and its whole rows into a hole. Extends the file to cover the range unless
    /// `keeps_size` is set. Returns false, and changes nothing, if the caller must write the zeros instead.
    pub async fn punch(&self, handle: u64, range: Range<u64>, keeps_size: bool) -> Result<bool, FsError> {
        let handle = self.handles.get(handle)?;
        let Handle::Writer(writer @ Writer { session, inode, role, .. }) = handle.as_ref() else {
            return Err(FsError::BadHandle);
        };
        writer.check_refusal()?;
        let mut state = session.lock().await;
        // The kernel zeroes the range in the cached pages of `inode`, so no reader may have another version there.
        let is_shown = self.inodes.get(*inode).is_some_and(|node| node.is_session(session));
        if !is_shown || self.inodes.readers_of(session).1 || !self.store.allows_extent_pages() {
            return Ok(false);
        }
        session.check_handle(*role)?;
        let mut punched = state.punch(range.clone()).await;
        if punched.is_ok() && !keeps_size {
            punched = state.reserve(range.end).await;
        }
        self.unlock_after_resize(session, state, *inode).await;
        punched.map(|()| true)
    }
}
