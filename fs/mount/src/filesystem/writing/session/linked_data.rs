//! Replaces the data of a session with that of a file that `link` has copied.

use std::sync::Arc;

use cairn_proto::records::AttributeMask;

use super::{SessionState, WriteSession};
use crate::filesystem::posix::FsError;
use crate::filesystem::store::Blob;

/// The size of one read from an unlinked file.
const PIECE_BYTES: usize = 256 << 10;

/// The data that a program has written under another name of a file.
pub(crate) enum LinkedData<'a> {
    Committed(Arc<dyn Blob>),
    /// A session without a name has no commit to share. Its bytes before `from` have been copied already.
    Unlinked {
        session: &'a WriteSession,
        from: u64,
    },
}

impl SessionState {
    /// Returns the offset from which the links of an unlinked file lack its data, and counts that as copied.
    pub(crate) fn take_uncopied(&mut self, links_have_last_commit: bool) -> Option<u64> {
        self.uncopied_from.take().filter(|_| self.is_dirty || !links_have_last_commit)
    }

    /// Commits `data` with its attributes. An error fails the session, so that no part is committed later.
    pub(crate) async fn commit_copy_of(&mut self, data: &LinkedData<'_>) -> Result<(), FsError> {
        let copied = self.copy(data).await;
        self.finish_operation(copied).await?;
        self.commit(0).await
    }

    async fn copy(&mut self, data: &LinkedData<'_>) -> Result<(), FsError> {
        let attributes = match data {
            LinkedData::Committed(blob) => {
                self.resize(0).await?;
                if blob.entry().size_bytes > 0 {
                    self.share(Arc::clone(blob), 0..u64::MAX, false).await?;
                }
                blob.entry().attributes
            }
            LinkedData::Unlinked { session, from } => {
                // No rename locks a session without a name, so the order of the two locks does not matter.
                let mut source = session.lock().await;
                self.copy_from(&mut source, *from).await?;
                source.attributes
            }
        };
        let owner = AttributeMask::UID.with(AttributeMask::GID);
        self.own_attributes = owner.with(AttributeMask::MODE).with(AttributeMask::MTIME);
        self.attributes = attributes;
        Ok(())
    }

    async fn copy_from(&mut self, source: &mut Self, mut offset: u64) -> Result<(), FsError> {
        // A writer that waits for row memory must hold none.
        source.evict_rows(usize::MAX).await?;
        self.resize(offset).await?;
        let size_bytes = source.contents.size_bytes();
        while let Some(range) = source.contents.next_data(offset).filter(|_| offset < size_bytes) {
            let start = range.start.max(offset);
            let length = usize::try_from(range.end - start).map_or(PIECE_BYTES, |rest| rest.min(PIECE_BYTES));
            self.write(Some(start), &source.read(start, length).await?.into(), false).await?;
            offset = start + length as u64;
        }
        self.resize(size_bytes).await
    }
}
