//! Reserving room for a file.

use super::FileSystem;
use crate::client::ClientError;
use crate::filesystem::FsError;
use crate::filesystem::blob_store::BlobStore;
use crate::filesystem::handle_table::{Handle, Writer};

impl<S: BlobStore> FileSystem<S> {
    /// Sees to it that the file has room for `[offset, offset + length)`, and that it is so long unless it `keeps_size`.
    ///
    /// Nodes reserve nothing before bytes come: what is missing must be free now, and what is not written by the next commit
    /// is committed as zeros.
    pub async fn reserve(&self, handle: u64, offset: u64, length: u64, keeps_size: bool) -> Result<(), FsError> {
        let handle = self.handles.get(handle)?;
        let Handle::Writer(Writer { session, inode, .. }) = handle.as_ref() else { return Err(FsError::BadHandle) };
        let end = offset.saturating_add(length);
        let missing = end.saturating_sub(session.file_attributes().size_bytes);
        if missing > 0 {
            let free = self.capacity().await?.free_bytes;
            if missing > free {
                let why = format!("{missing} bytes are to be reserved, and {free} are free");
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
}
