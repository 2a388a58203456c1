//! Moves a session to another client's version between its commits.

use std::sync::Arc;

use cairn_client::{Anchor, Precondition};
use cairn_proto::records::{AttributeMask, StampedEntry};

use super::handle_counts::HandleRole;
use super::{SessionState, WriteSession};
use crate::filesystem::kernel::ChangeStamp;
use crate::filesystem::posix::{FsError, OpenMode};
use crate::filesystem::store::{BlobStore, OpenBlob};
use crate::filesystem::writing::contents::CommitTarget;

impl<S: BlobStore> WriteSession<S> {
    /// Records a writable handle that has been opened.
    pub(crate) fn add_handle(&self, mode: OpenMode) -> HandleRole {
        self.handles.lock().add_handle(mode)
    }

    /// Returns true if the handle was the last to be opened with `O_TRUNC`.
    pub(crate) fn was_last_truncated_by(&self, role: HandleRole) -> bool {
        self.handles.lock().has_truncated_last(role)
    }

    pub(crate) fn remove_handle(&self, role: HandleRole) {
        self.handles.lock().remove_handle(role);
    }

    pub(crate) fn has_appending_handles(&self) -> bool {
        self.handles.lock().appending > 0
    }

    pub(crate) fn has_positional_handles(&self) -> bool {
        self.handles.lock().positional > 0
    }

    /// Fails if a change through the handle could overwrite data of another client that its program has not seen.
    pub(crate) fn check_handle(&self, role: HandleRole) -> Result<(), FsError> {
        let is_outdated = self.handles.lock().is_outdated(role);
        if is_outdated { Err(FsError::Replaced { key: self.key().to_string() }) } else { Ok(()) }
    }

    /// Makes [`Self::check_handle`] fail for the open handles without `O_APPEND`.
    pub(crate) fn outdate_handles(&self) {
        self.handles.lock().moves += 1;
    }

    /// Records that a lock has moved all handles to the session's version.
    pub(crate) fn renew_handles(&self) {
        let mut handles = self.handles.lock();
        handles.moves_at_lock = handles.moves;
    }

    pub(crate) fn compared_at(&self) -> Option<ChangeStamp> {
        *self.compared_at.lock()
    }

    pub(crate) fn set_compared_at(&self, stamp: ChangeStamp) {
        *self.compared_at.lock() = Some(stamp);
    }

    /// Returns true if the uncommitted changes can be reapplied on another version.
    pub(crate) fn only_appends(&self) -> bool {
        self.snapshot.lock().only_appends
    }

    /// Returns true if the session knows the attributes and the change time of `current`.
    pub(crate) fn knows_attributes_of(&self, current: &StampedEntry) -> bool {
        let snapshot = self.snapshot.lock();
        snapshot.stored.is_none_or(|stored| {
            stored.attributes == current.entry.attributes && snapshot.stored_changed >= current.changed
        })
    }

    /// Returns true if the session has no uncommitted data: it is clean, or an empty file that has no key yet.
    pub(crate) fn is_idle(&self) -> bool {
        self.clean_commit().is_some() || (self.stored().is_none() && self.file_attributes().size_bytes == 0)
    }
}

impl<S: BlobStore> SessionState<S> {
    /// Continues with `blob`, followed by the uncommitted appends, which must be the only changes. If they cannot be
    /// copied, the session keeps its version.
    pub(crate) async fn move_to(&mut self, blob: Arc<S::Blob>) -> Result<(), FsError> {
        let (entry, mut moved) = (blob.entry(), self.contents.with_blob(Arc::clone(&blob)));
        if self.contents.size_bytes() > self.unchanged_bytes {
            let (anchor, precondition) = (Some(Anchor::File(entry.file)), Precondition::Blob(entry.blob));
            let target = CommitTarget { anchor, precondition, ..self.target.clone() };
            // A failed eviction fails the session, so the step that an outage refuses comes first.
            if !self.contents.has_segment() {
                self.contents.adopt(target.begin(&*self.store, Some(self.contents.layout()), true).await?);
            }
            self.evict_row().await?;
            moved.append_from(&target, &mut self.contents, self.unchanged_bytes).await?;
        } else {
            self.is_dirty &= self.own_attributes != AttributeMask::NONE || self.user_attributes.is_some();
        }
        self.reset_to_blob(blob);
        self.contents = moved;
        Ok(())
    }
}
