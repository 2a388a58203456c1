//! Extended attributes that wait for a session's next commit.

use cairn_proto::records::{StampedEntry, UserAttributes};

use super::{BlobStore, SessionState, next_change_time};

impl<S: BlobStore> SessionState<S> {
    /// Returns the extended attributes that the next commit will store, if they were changed.
    pub(crate) const fn pending_user_attributes(&self) -> Option<&UserAttributes> {
        self.user_attributes.as_ref()
    }

    /// Makes the next commit replace the extended attributes. The session must not be clean, because a clean session
    /// does not commit.
    pub(crate) fn set_pending_user_attributes(&mut self, user_attributes: UserAttributes) {
        debug_assert!(!self.is_clean(), "a clean session would lose the attributes");
        self.user_attributes = Some(user_attributes);
        self.changed = next_change_time(self.stored_changed);
        self.commits_if_empty = true;
    }

    /// Takes the change time from `changed`, the file's entry after its stored attributes were changed.
    pub(crate) fn note_user_attribute_change(&mut self, changed: &StampedEntry) {
        self.stored_changed = self.stored_changed.max(changed.changed);
        self.changed = self.changed.max(changed.changed);
    }
}
