//! Moves a session onto a version that another mount has committed.

use std::sync::Arc;

use super::{BlobStore, ContentChange, FsError, Precondition, SessionState};
use crate::filesystem::blob_store::OpenBlob;
use crate::filesystem::contents::Contents;

impl<S: BlobStore> SessionState<S> {
    /// Continues with the current version of the file, unless the session has uncommitted changes.
    pub(crate) async fn reload(&mut self) -> Result<(), FsError> {
        let Some(stored) = self.stored.filter(|_| self.is_settled()) else { return Ok(()) };
        let current = self.store.open(&self.target.key).await?;
        if let Some(blob) = current.filter(|blob| blob.entry().file == stored.file && blob.entry().blob != stored.blob)
        {
            self.begin_with(Arc::new(blob));
        }
        Ok(())
    }

    /// Replaces the contents with those of `blob`, which becomes the last commit. Returns the old contents.
    fn begin_with(&mut self, blob: Arc<S::Blob>) -> Contents<S> {
        let entry = blob.entry();
        let kept = self.stored.filter(|old| self.committed == Some(old.blob) && entry.begins_with(old));
        self.add_change(ContentChange {
            from: kept.map_or(0, |old| old.size_bytes),
            size_before: self.contents.size_bytes(),
            overwrites: kept.is_none(),
        });
        self.has_overwritten |= kept.is_none();
        (self.stored, self.committed) = (Some(entry), Some(entry.blob));
        self.target.precondition = Precondition::Blob(entry.blob);
        (self.attributes, self.unchanged_bytes, self.shadows) = (entry.attributes, entry.size_bytes, false);
        let contents = self.contents.with_blob(blob);
        std::mem::replace(&mut self.contents, contents)
    }
}
