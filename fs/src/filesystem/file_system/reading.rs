//! Reads through handles.

use std::sync::Arc;

use bytes::Bytes;

use super::FileSystem;
use crate::filesystem::blob_store::{BlobStore, OpenBlob};
use crate::filesystem::handle_table::Handle;
use crate::filesystem::inode_table::{Cause, InodeFile, ReadSource, VersionSwitch};
use crate::filesystem::reader::Reader;
use crate::filesystem::session::WriteSession;
use crate::filesystem::{FsError, Inode};

/// Attempts of one read. Each repetition needs a session to begin, end or move during the read.
const READ_ATTEMPTS: usize = 16;

impl<S: BlobStore> FileSystem<S> {
    /// Returns the bytes `[offset, offset + length)` of an open file, or fewer at its end.
    pub async fn read(&self, handle: u64, offset: u64, length: usize) -> Result<Bytes, FsError> {
        match self.handles.get(handle)?.as_ref() {
            // The reader may have seen bytes that were never committed, so the failure is its own too.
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
                self.budget.at_rest();
                read
            }
            Handle::Directory(_) => Err(FsError::IsDirectory),
        }
    }

    /// Reads the version that `inode` shows. The result goes into pages that all its handles share.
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

    /// Returns `None` if the read must be repeated, because `inode` no longer shows the session's bytes.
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
        self.budget.at_rest();
        match read {
            // The session has lost its sealed rows to another mount. A pinned reader still has its own.
            Err(FsError::Replaced { .. }) if self.separate(session) => Ok(None),
            read => Ok(Some(read?).filter(|_| is_still_shown)),
        }
    }

    /// Opens the current version for an inode whose readers follow the file and have no blob.
    async fn open_current_version(&self, inode: Inode) -> Result<(), FsError> {
        let node = self.inodes.get(inode).ok_or(FsError::LookAgain)?;
        let key = node.key();
        let is_of_file = |blob: &S::Blob| Inode::of_file(blob.entry().file).is_ok_and(|home| node.is_of(home));
        let replaced = || FsError::Replaced { key: key.to_string() };
        let blob = Arc::new(self.store.open(&key).await?.filter(is_of_file).ok_or_else(replaced)?);
        let is_occupied =
            self.inodes.show(inode, &key, blob.entry(), Some(&blob), Cause::Access) == VersionSwitch::Occupied;
        // A new session is read in the next attempt. A failed one keeps the inode until its writers close it.
        match self.inodes.get(inode) {
            Some(InodeFile::Session(session)) if is_occupied && session.has_failed() => Err(replaced()),
            _ => Ok(()),
        }
    }
}
