//! Undoes a failed commit of changes that are all in the buffered row.

use cairn_codec::Digest;

use super::Contents;
use super::row_map::RowMap;
use crate::filesystem::store::BlobStore;

/// The parts of [`Contents`] that a commit changes.
pub(crate) struct Checkpoint {
    rows: RowMap,
    digest: Digest,
}

impl<S: BlobStore> Contents<S> {
    /// Returns true if the open segment has rows of the file.
    pub(crate) fn has_sent_rows(&self) -> bool {
        self.rows.uses_open_segment()
    }

    /// Returns the state before a commit, or `None` if the file has changes outside the buffered row.
    pub(crate) fn checkpoint(&self) -> Option<Checkpoint> {
        let is_in_memory = !self.has_sent_rows() && self.filled_bytes == self.size_bytes;
        is_in_memory.then(|| Checkpoint { rows: self.rows.clone(), digest: self.digest })
    }

    /// Returns to `checkpoint` after a commit that was not applied. Returns false if no row is buffered.
    pub(crate) fn roll_back(&mut self, checkpoint: Checkpoint) -> bool {
        let Some(current) = &mut self.current else { return false };
        current.mark_unsent();
        (self.rows, self.digest, self.filled_bytes) = (checkpoint.rows, checkpoint.digest, self.size_bytes);
        // Dropping the segment aborts it in the background.
        (self.segment, self.next_open_row, self.partial) = (None, 0, None);
        true
    }
}
