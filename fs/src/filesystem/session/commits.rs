//! When a session commits, and under which key.

use std::sync::Arc;

use cairn_codec::Layout;
use cairn_proto::ids::BlobId;
use cairn_proto::records::{Key, KeyEntry, StampedEntry};

use super::{BlobCommit, BlobStore, FsError, Precondition, SessionState};
use crate::client::FileChange;
use crate::filesystem::OpenMode;
use crate::filesystem::caller::while_caller_waits;

impl<S: BlobStore> SessionState<S> {
    /// Commits what is new, except a file that nobody asked for by more than opening it. `killed_by` is the
    /// signal that ends the process that closes the file.
    ///
    /// Before it returns success, every byte written is durable on its nodes and the key on a majority of masters.
    pub(crate) async fn flush(&mut self, killed_by: u32) -> Result<(), FsError> {
        if self.contents.size_bytes() == 0 && !self.is_deliberate {
            return self.check();
        }
        self.commit(killed_by).await
    }

    /// As [`SessionState::flush`], for an empty file too.
    pub(crate) async fn sync(&mut self) -> Result<(), FsError> {
        self.is_deliberate = true;
        self.commit(0).await
    }

    /// Commits what is new.
    pub(crate) async fn commit(&mut self, killed_by: u32) -> Result<(), FsError> {
        self.check()?;
        if self.is_unlinked || !self.is_dirty {
            return Ok(());
        }
        self.is_changing = true;
        let committed = self.commit_or_reapply(killed_by).await;
        self.settle(committed).await
    }

    /// Makes one attempt to commit. After a refusal the contents are as before.
    pub(super) async fn commit_new(&mut self, killed_by: u32) -> Result<(), FsError> {
        let frozen = self.contents.freeze(&self.target).await?;
        let mut commit = BlobCommit {
            key: self.target.key.clone(),
            precondition: self.commit_precondition(),
            blob: BlobId::generate(),
            extents: frozen.extents,
            sealed: None,
            size_bytes: frozen.size_bytes,
            digest: frozen.digest,
            attributes: self.attributes,
            writer_killed_by_signal: killed_by,
        };
        commit.sealed = self.contents.seal(&self.target, &commit).await?;
        let (blob, sealed) = (commit.blob, commit.sealed.clone());
        let appends = self.only_grew();
        // What the key points at need not be named.
        let source = self.contents.source().filter(|blob| self.target.precondition != Precondition::Blob(*blob));
        let change = FileChange { number: self.new_file, appends, source };
        match self.store.commit(commit, change).await {
            Ok(entry) => self.set_stored(StampedEntry::committed(entry, Some(self.stored_changed))),
            Err(error) => {
                // A segment that stayed readable is aborted with the contents.
                if let Some(sealed) = sealed.as_ref().filter(|_| !self.contents.has_segment()) {
                    self.store.discard(sealed).await;
                }
                return Err(error.into());
            }
        }
        self.has_overwritten |= !appends;
        self.unchanged_bytes = self.contents.size_bytes();
        self.contents.committed(blob, sealed.as_ref());
        self.committed = Some(blob);
        (self.target.precondition, self.target.only_appends) = (Precondition::Blob(blob), true);
        self.shadows = false;
        self.is_dirty = false;
        Ok(())
    }

    /// Whether all that was done since the last commit is to add bytes.
    pub(super) fn only_grew(&self) -> bool {
        let committed = self.stored.filter(|entry| Some(entry.blob) == self.committed);
        committed.is_some_and(|entry| self.unchanged_bytes == entry.size_bytes)
    }

    /// What is left in the store, and whether the session only added bytes to what it was opened over.
    pub(crate) fn left(&self) -> Option<(KeyEntry, bool)> {
        let entry = self.stored.filter(|_| !self.is_unlinked)?;
        Some((entry, self.is_settled() && !self.has_overwritten))
    }

    /// Nobody writes any more: keeps what describes the last commit, gives memory and segment back.
    pub(crate) async fn release_buffers(&mut self) {
        if self.failure.get().is_some() || self.is_dirty {
            self.contents.abandon().await;
        } else {
            self.contents.abort_segment().await;
            self.contents.release_buffers();
        }
    }

    /// Whether the store has the file exactly as it is here.
    pub(crate) fn is_settled(&self) -> bool {
        self.check().is_ok() && !self.is_dirty && !self.is_unlinked && self.committed.is_some()
    }

    /// Opens a segment for what is written next, so that what stands against writing shows now. `layout`: of a
    /// file that has no bytes yet.
    pub(crate) async fn open_segment(&mut self, layout: Option<Layout>, mode: OpenMode) -> Result<(), FsError> {
        if !self.contents.has_segment() && !self.is_unlinked {
            let layout = self.contents.fixed_layout().or(layout);
            let accepts_any_version = mode.truncates || (mode.appends && self.target.only_appends);
            let begun = self.target.begin(&*self.store, layout, accepts_any_version);
            self.contents.adopt(while_caller_waits(begun).await?);
        }
        Ok(())
    }

    /// The file as the store has it, and the key that leads to it.
    pub(crate) fn last_commit(&self) -> Option<(Key, u64)> {
        self.stored.map(|entry| (self.target.key.clone(), entry.file))
    }

    /// The blob of the last commit, held open so that it outlives its key.
    pub(crate) async fn hold_committed(&mut self) -> Result<Option<Arc<S::Blob>>, FsError> {
        self.check()?;
        self.contents.hold_source(&self.target).await
    }

    /// Keeps what is committed readable for handles that are open, although its key is about to go.
    pub(crate) async fn outlive_name(&mut self) {
        if self.check().is_ok()
            && let Err(error) = self.contents.hold_source(&self.target).await
        {
            // Reads of sealed rows will fail on their own, and say why.
            tracing::debug!(key = %self.target.key, %error, "the blob of a file that loses its name cannot be kept");
        }
    }

    /// The name is gone: nothing of this file is ever committed again. What is written to it needs no key to be there.
    pub(crate) fn mark_unlinked(&mut self) {
        self.is_unlinked = true;
        self.target.precondition = Precondition::None;
    }

    /// Whether no name leads to the file.
    pub(crate) const fn is_unlinked(&self) -> bool {
        self.is_unlinked
    }

    /// Whether a rename or deletion of the key must be done in the store.
    pub(crate) fn is_in_store(&self) -> bool {
        self.committed.is_some() || self.shadows
    }

    /// Records the entry that the store has for the file now.
    pub(super) fn set_stored(&mut self, stored: StampedEntry) {
        (self.stored, self.stored_changed, self.changed) = (Some(stored.entry), stored.changed, stored.changed);
    }

    /// Takes the change time from `renamed`, the entry of the new key, if that is still the last commit.
    pub(crate) fn note_rename(&mut self, renamed: Option<StampedEntry>) {
        if let Some(renamed) = renamed.filter(|renamed| Some(renamed.entry.blob) == self.committed) {
            (self.stored_changed, self.changed) = (renamed.changed, renamed.changed);
        }
    }

    /// Makes later commits use `key`, to which the last commit was renamed.
    pub(crate) fn bind(&mut self, key: Key) {
        self.target.key = key;
    }
}
