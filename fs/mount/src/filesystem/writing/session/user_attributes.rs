//! Extended attributes that wait for a session's next commit.

use cairn_client::UserAttributeError;
use cairn_proto::records::{StampedEntry, UserAttributeChange, UserAttributes};

use super::SessionState;
use crate::filesystem::posix::{FsError, next_change_time};
use crate::filesystem::store::BlobStore;

/// The extended attributes before a session's first uncommitted change of them, and after its last.
#[derive(Clone)]
pub(super) struct PendingUserAttributes {
    pub(super) base: UserAttributes,
    pub(super) new: UserAttributes,
}

impl<S: BlobStore> SessionState<S> {
    /// Returns the extended attributes that the next commit will store, if they were changed.
    pub(crate) fn pending_user_attributes(&self) -> Option<&UserAttributes> {
        self.user_attributes.as_ref().map(|pending| &pending.new)
    }

    /// Makes the next commit change the extended attributes from `old` to `new`. The session must not be clean, because
    /// a clean session does not commit.
    pub(crate) fn set_pending_user_attributes(&mut self, old: UserAttributes, new: UserAttributes) {
        debug_assert!(!self.is_clean(), "a clean session would lose the attributes");
        let base = self.user_attributes.take().map_or(old, |pending| pending.base);
        self.user_attributes = Some(PendingUserAttributes { base, new });
        self.changed = next_change_time(self.stored_changed);
        self.commits_if_empty = true;
    }

    /// Stores the pending attributes of a session that became clean without a commit.
    pub(super) async fn store_pending_user_attributes(&mut self) -> Result<(), FsError> {
        let Some((pending, (key, file))) = self.user_attributes.take().zip(self.last_commit()) else { return Ok(()) };
        match self.store.change_user_attributes(&key, file, &UserAttributeChange::ReplaceAll(pending.new)).await {
            Ok(changed) => self.note_user_attribute_change(&changed),
            Err(UserAttributeError::Client(error)) => return Err(error.into()),
            Err(fault) => return Err(FsError::Internal { why: fault.to_string() }),
        }
        Ok(())
    }

    /// Takes the change time from `changed`, the file's entry after its stored attributes were changed.
    pub(crate) fn note_user_attribute_change(&mut self, changed: &StampedEntry) {
        self.stored_changed = self.stored_changed.max(changed.changed);
        self.changed = self.changed.max(changed.changed);
    }
}
