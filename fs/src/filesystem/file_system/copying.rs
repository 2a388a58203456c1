//! Copying a file within the directory.

use std::sync::Arc;

use super::FileSystem;
use crate::filesystem::FsError;
use crate::filesystem::blob_store::{BlobStore, OpenBlob};
use crate::filesystem::handle_table::{Handle, Writer};
use crate::filesystem::inode_table::InodeFile;

/// Bytes of two open files.
#[derive(Debug, Clone, Copy)]
pub struct CopyRange {
    /// Handle of the file to read.
    pub from: u64,
    /// First byte there.
    pub from_offset: u64,
    /// Handle of the file to write.
    pub to: u64,
    /// First byte there.
    pub to_offset: u64,
    /// Bytes to copy; fewer, if the file ends before.
    pub length: u64,
}

impl<S: BlobStore> FileSystem<S> {
    /// Copies a whole committed file into an empty one, which shares its rows, and answers how many bytes that makes.
    /// `None` where that cannot be: whoever asks reads and writes the bytes then.
    pub async fn copy(&self, range: CopyRange, drops_privileges: bool) -> Result<Option<u64>, FsError> {
        let Some(blob) = self.committed_whole(range.from).await? else { return Ok(None) };
        let size_bytes = blob.entry().size_bytes;
        if size_bytes == 0 {
            return Ok(Some(0));
        }
        let target = self.handles.get(range.to)?;
        let Handle::Writer(Writer { session, inode, .. }) = target.as_ref() else { return Err(FsError::BadHandle) };
        let is_whole = range.from_offset == 0 && range.to_offset == 0 && range.length >= size_bytes;
        // The kernel would give the copy's length to an inode that shows an older version.
        if !is_whole || !self.inodes.get(*inode).is_some_and(|node| node.is_session(session)) {
            return Ok(None);
        }
        let mut state = session.lock().await;
        let is_shared = state.share(blob, drops_privileges).await;
        self.unlock(session, state, None).await;
        Ok(is_shared?.then_some(size_bytes))
    }

    /// The blob that has all bytes of an open file; `None` while there are others in memory.
    async fn committed_whole(&self, handle: u64) -> Result<Option<Arc<S::Blob>>, FsError> {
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
        if state.is_settled() { state.hold_committed().await } else { Ok(None) }
    }
}
