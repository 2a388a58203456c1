//! Reads from the version that an inode shows.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use super::OpenFiles;
use super::shared_logs::provisional_from;
use crate::filesystem::inodes::{InodeFile, ReadSource, Reader, SwitchCause, VersionSwitch};
use crate::filesystem::posix::{FsError, Inode};
use crate::filesystem::store::Blob;
use crate::filesystem::writing::WriteSession;

/// The maximum number of attempts for one read. A retry happens only if a session starts, ends or moves during the
/// read.
const READ_ATTEMPTS: usize = 16;

impl OpenFiles {
    /// Reads from the version that `inode` shows. The kernel caches the result in pages that all handles of the inode
    /// share.
    pub(crate) async fn read_inode(
        &self,
        inode: Inode,
        reader: &Reader,
        offset: u64,
        length: usize,
    ) -> Result<Vec<Bytes>, FsError> {
        for _ in 0..READ_ATTEMPTS {
            match self.inodes.read_source(inode, reader, offset.saturating_add(length as u64)) {
                ReadSource::Blob(blob) => return Ok(blob.read_pieces(offset, length).await?),
                // The other futures are large, and every read of a blob would copy them.
                ReadSource::Session(session) => {
                    let reading = self.read_shown_session((inode, reader), &session, offset, length);
                    if let Some(bytes) = Box::pin(reading).await? {
                        return Ok(vec![bytes]);
                    }
                }
                ReadSource::Unopened => Box::pin(self.open_current_version(inode)).await?,
                ReadSource::Stale(key) => return Err(FsError::Replaced { key: key.to_string() }),
            }
        }
        Err(FsError::LookAgain)
    }

    /// Reads the byte at `offset` for the mount itself, so that it does not count as a random read of a handle.
    /// Returns `None` for a byte that may move.
    pub(super) async fn peek_inode(&self, inode: Inode, offset: u64) -> Result<Option<u8>, FsError> {
        let reader = Reader::following(None, 0);
        let pieces = match self.inodes.read_source(inode, &reader, offset + 1) {
            ReadSource::Blob(blob) => vec![blob.peek(offset, 1).await?],
            ReadSource::Session(session) if provisional_from(&session).is_some() => return Ok(None),
            _ => self.read_inode(inode, &reader, offset, 1).await?,
        };
        Ok(pieces.concat().first().copied())
    }

    /// Reads from `session`. Returns `None` if the read must be retried because `inode` no longer shows the session.
    async fn read_shown_session(
        &self,
        (inode, reader): (Inode, &Reader),
        session: &Arc<WriteSession>,
        offset: u64,
        length: usize,
    ) -> Result<Option<Bytes>, FsError> {
        let mut state = self.lock_for_read(session, offset.saturating_add(length as u64)).await;
        let is_shown = || self.inodes.shows(inode, session);
        if !is_shown() || state.check().is_err() || reader.is_stale() {
            return Ok(None);
        }
        let read = state.read(offset, length).await;
        let end = read.as_ref().ok().filter(|bytes| !bytes.is_empty()).map_or(0, |bytes| offset + bytes.len() as u64);
        if let Some(from) = provisional_from(session).filter(|from| *from < end && state.has_uncommitted_data()) {
            self.inodes.record_provisional_read(inode, reader, from..end);
        }
        let is_still_shown = is_shown();
        drop(state);
        self.budget.notify_idle();
        match read {
            // Another mount replaced the session's sealed rows. A pinned reader still has its own blob.
            Err(FsError::Replaced { .. }) if self.inodes.separate(session) => {
                self.names.expire_name(&session.key());
                Ok(None)
            }
            read => Ok(is_still_shown.then_some(read?)),
        }
    }

    /// Returns the size of the version that `inode` shows, and its first range of data that ends after `offset`.
    pub(crate) async fn next_data_of_inode(
        &self,
        inode: Inode,
        reader: &Reader,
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
                    let is_shown = self.inodes.shows(inode, &session);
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

    /// Opens the current version for an inode whose readers follow the file and have no blob.
    async fn open_current_version(&self, inode: Inode) -> Result<(), FsError> {
        let node = self.inodes.get(inode).ok_or(FsError::LookAgain)?;
        let key = node.key();
        let is_of_file = |blob: &Arc<dyn Blob>| Inode::of_file(blob.entry().file).is_ok_and(|home| node.is_of(home));
        let replaced = || FsError::Replaced { key: key.to_string() };
        let blob = self.store.open(&key).await?.filter(is_of_file).ok_or_else(replaced)?;
        let is_occupied =
            self.inodes.show(inode, &key, blob.entry(), Some(&blob), SwitchCause::Access) == VersionSwitch::Occupied;
        // The next attempt reads from a new session. A failed session keeps the inode until its writers close it.
        match self.inodes.get(inode) {
            Some(InodeFile::Session(session)) if is_occupied && session.has_failed() => Err(replaced()),
            _ => Ok(()),
        }
    }
}
