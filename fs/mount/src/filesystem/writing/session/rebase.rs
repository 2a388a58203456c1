//! Moves a session onto a version that another mount has committed.

use std::sync::Arc;

use bytes::Bytes;
use cairn_client::{ClientError, Precondition};

use super::{ContentChange, SessionState};
use crate::filesystem::posix::FsError;
use crate::filesystem::store::{BlobStore, OpenBlob};
use crate::filesystem::writing::contents::{CommitTarget, Contents};

/// The maximum number of times that one commit reapplies its appends. Each conflict means that another writer has
/// committed.
const REAPPLY_LIMIT: u64 = 1000;
/// The limit on the bytes that all attempts of one commit copy. Large appends are therefore reapplied less often.
const REAPPLY_LIMIT_BYTES: u64 = 4 << 30;
/// The number of attempts that are allowed regardless of [`REAPPLY_LIMIT_BYTES`].
const REAPPLY_MINIMUM: u64 = 3;

impl<S: BlobStore> SessionState<S> {
    /// Commits the session. If it has only emptied the file or appended to it, and another writer committed first,
    /// repeats that on the other writer's version and retries.
    pub(super) async fn commit_or_reapply(&mut self, killed_by: u32) -> Result<(), FsError> {
        let appended_bytes = self.contents.size_bytes() - self.unchanged_bytes;
        for _ in 0..(REAPPLY_LIMIT_BYTES / appended_bytes.max(1)).clamp(REAPPLY_MINIMUM, REAPPLY_LIMIT) {
            let is_new = self.commit_precondition() == Precondition::Absent;
            let can_reapply = self.target.only_appends || self.pending.empties_file;
            let error = match self.try_commit(killed_by).await {
                Err(error) if can_reapply && self.contents.can_read_uncommitted() => error,
                committed => return committed,
            };
            match error {
                FsError::Replaced { .. }
                | FsError::Store(ClientError::KeyChanged { .. } | ClientError::KeyNotFound { .. }) => {}
                FsError::Store(ClientError::KeyExists { .. }) if is_new => {}
                error => return Err(error),
            }
            // The writer may have been sent a timeout in the meantime.
            self.failure.get().cloned().map_or(Ok(()), Err)?;
            if self.pending.empties_file {
                Box::pin(self.reapply_truncation()).await?;
            } else {
                self.reapply_appends().await?;
            }
        }
        self.try_commit(killed_by).await
    }

    /// Returns the precondition of the next commit. Appends to a new file must not replace one that another mount has
    /// created in the meantime.
    pub(super) fn commit_precondition(&self) -> Precondition {
        match self.target.precondition {
            Precondition::None if self.target.only_appends => Precondition::Absent,
            precondition => precondition,
        }
    }

    /// Reapplies the uncommitted appends on the current version, and appends `data`.
    pub(super) async fn append_on_current_version(&mut self, data: Bytes) -> Result<(), FsError> {
        self.reapply_appends().await?;
        self.contents.write(&self.target, self.contents.size_bytes(), data).await
    }

    /// Replaces the contents with the file that the key has now, followed by the uncommitted appends. If there is no such
    /// regular file, they go to a successor.
    async fn reapply_appends(&mut self) -> Result<(), FsError> {
        let current = self.target.open(&*self.store).await?.filter(|_| !self.is_unlinked);
        let current = match current.filter(|blob| blob.entry().attributes.is_regular()) {
            None if !self.is_unlinked => Box::pin(self.open_successor()).await?,
            current => current,
        };
        let blob = current.ok_or_else(|| FsError::Replaced { key: self.target.key.to_string() })?;
        let from = self.unchanged_bytes;
        let mut old = self.reset_to_blob(Arc::new(blob));
        self.contents.append_from(&self.target, &mut old, from).await
    }

    /// Empties the current version of the file, and appends the bytes that were appended since the truncation.
    async fn reapply_truncation(&mut self) -> Result<(), FsError> {
        let current = self.target.open(&*self.store).await?;
        let current = current.filter(|blob| self.stored.is_some_and(|stored| stored.file == blob.entry().file));
        let blob = current.ok_or_else(|| FsError::Replaced { key: self.target.key.to_string() })?;
        let mut old = self.reset_to_blob(Arc::new(blob));
        self.note_change(0);
        self.pending.empties_file = true;
        self.contents = old.new_empty();
        let target = CommitTarget { only_appends: true, ..self.target.clone() };
        self.contents.append_from(&target, &mut old, 0).await
    }

    /// Continues with the current version of the file, unless the session has uncommitted changes.
    pub(crate) async fn reload(&mut self) -> Result<(), FsError> {
        let Some(stored) = self.stored.filter(|_| self.is_clean()) else { return Ok(()) };
        let current = self.target.open(&*self.store).await?;
        if let Some(blob) = current.filter(|blob| blob.entry().file == stored.file && blob.entry().blob != stored.blob)
        {
            self.reset_to_blob(Arc::new(blob));
        }
        Ok(())
    }

    /// Replaces the contents with those of `blob`, which becomes the last commit. Returns the old contents.
    pub(super) fn reset_to_blob(&mut self, blob: Arc<S::Blob>) -> Contents<S> {
        let entry = blob.entry();
        let kept = self.stored.filter(|old| self.committed == Some(old.blob) && entry.begins_with(old));
        self.add_change(ContentChange {
            from: kept.map_or(0, |old| old.size_bytes),
            size_before: self.contents.size_bytes(),
            overwrites: kept.is_none(),
        });
        self.has_overwritten |= kept.is_none();
        self.set_stored(blob.stamped_entry());
        self.committed = Some(entry.blob);
        (self.target.precondition, self.target.only_appends) = (Precondition::Blob(entry.blob), true);
        self.attributes = self.own_attributes.apply(entry.attributes, self.attributes);
        (self.unchanged_bytes, self.shadows) = (entry.size_bytes, false);
        let contents = self.contents.with_blob(blob);
        std::mem::replace(&mut self.contents, contents)
    }
}
