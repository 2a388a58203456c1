//! The attributes and extended attributes that a session has set, on top of the stored ones.

use cairn_client::{ClientError, CommitAttributes, RequestContext, UserAttributeError};
use cairn_proto::records::{
    AttributeMask, AttributeMerge, KeyEntry, StampedEntry, UserAttributeChange, UserAttributes,
};

use super::SessionState;
use crate::filesystem::posix::{
    AttributeChange, FsError, PERMISSION_BITS, next_change_time, while_caller_waits, with_current_mtime,
    without_privileges,
};

/// The maximum number of attempts to send an attribute change. An attempt fails if another client commits during it.
const SEND_ATTEMPTS: usize = 1000;

/// The extended attributes before a session's first uncommitted change of them, and after its last.
#[derive(Clone)]
pub(super) struct PendingUserAttributes {
    pub(super) base: UserAttributes,
    pub(super) new: UserAttributes,
}

impl SessionState {
    /// Changes the file's attributes. They wait for the next commit if that creates or overwrites the file, and are
    /// otherwise sent to the store immediately. So is the mode or owner from another command, which the history must
    /// not attribute to the writer.
    pub(crate) async fn change_attributes(&mut self, change: &AttributeChange) -> Result<(), FsError> {
        self.check()?;
        let is_appending = self.target.only_appends && !self.is_displaced;
        let may_wait = self.is_dirty && !is_appending;
        let is_sent = self.committed.is_some() && !self.is_unlinked() && (!may_wait || self.is_foreign_access(change));
        let sent = match self.stored.filter(|_| is_sent) {
            Some(stored) => match self.send_attributes(stored, change).await {
                // The commit decides what happens to a file that another client has replaced or deleted.
                Err(FsError::Store(ClientError::KeyChanged { .. } | ClientError::KeyNotFound { .. })) if may_wait => {
                    None
                }
                sent => Some(sent?),
            },
            None => None,
        };
        if let Some(new) = sent {
            self.own_attributes = self.own_attributes.without(change.mask());
            self.adopt_attributes(&new);
        } else {
            self.own_attributes = self.own_attributes.with(change.mask());
            self.attributes = change.apply_to(self.attributes);
            self.saves.note_change();
            self.changed = next_change_time(self.stored_changed);
        }
        self.commits_if_empty = true;
        Ok(())
    }

    /// Takes from the stored file the permissions that an uncommitted `chmod` has removed, so that a crash does not bring
    /// them back. Added permissions wait for the commit, because they are meant for the new contents.
    pub(crate) async fn restrict_stored_mode(&mut self) -> Result<(), FsError> {
        let sets_mode = self.own_attributes.without(AttributeMask::MODE) != self.own_attributes;
        let Some(stored) = self.stored.filter(|_| sets_mode && !self.is_unlinked() && !self.is_displaced) else {
            return Ok(());
        };
        let (old, kept) = (stored.attributes.mode & PERMISSION_BITS, self.attributes.mode);
        if old & kept == old {
            return Ok(());
        }
        let change = AttributeChange { mode: Some(old & kept), ..AttributeChange::default() };
        match self.send_attributes(stored, &change).await {
            Ok(new) => self.adopt_attributes(&new),
            Err(error) if error.is_temporary() => return Err(error),
            Err(error) => tracing::info!(key = %self.target.key, %error, "a new mode waits for the commit"),
        }
        Ok(())
    }

    /// Returns whether `change` sets only the mode or owner, and comes from another command than the uncommitted data.
    fn is_foreign_access(&self, change: &AttributeChange) -> bool {
        let (caller, writer) = (RequestContext::origin(), self.origin.as_ref());
        let is_foreign = caller.zip(writer).is_some_and(|(one, other)| one.fields().command != other.fields().command);
        is_foreign && !self.is_displaced && change.size_bytes.is_none() && change.mtime.is_none()
    }

    /// Applies `change` to the current version of the file, which may be newer than `stored`.
    async fn send_attributes(&mut self, stored: KeyEntry, change: &AttributeChange) -> Result<StampedEntry, FsError> {
        let own = StampedEntry { changed: self.stored_changed, hole_bytes: self.hole_bytes(), ..stored.into() };
        let (store, key) = (&self.store, &self.target.key);
        let mut known = store.known_stamped_entry(key);
        for _ in 0..SEND_ATTEMPTS {
            let found =
                if known.is_some() { known.take() } else { while_caller_waits(store.stamped_entry(key)).await? };
            let found = found.filter(|found| found.entry.file == stored.file);
            let current = found.unwrap_or(own);
            let attributes = change.apply_to(current.entry.attributes);
            match while_caller_waits(store.set_masked_attributes(key, &current, attributes, change.mask())).await {
                Err(FsError::Store(ClientError::KeyChanged { .. })) if found.is_some() => {}
                sent => return sent,
            }
        }
        Err(FsError::LookAgain)
    }

    /// Shows the attributes of `current`, a version of the session's file, except for those that the session has set.
    pub(crate) fn adopt_attributes(&mut self, current: &StampedEntry) {
        if let Some(stored) = &mut self.stored {
            stored.attributes = current.entry.attributes;
            self.attributes = self.own_attributes.apply(stored.attributes, self.attributes);
            self.note_user_attribute_change(current);
        }
    }

    /// Returns the effect of the next commit on the stored attributes.
    pub(super) fn commit_attributes(&self) -> CommitAttributes {
        let (base, user_attributes) = self.user_attributes.clone().map(|pending| (pending.base, pending.new)).unzip();
        let merge = self.stored.map(|stored| AttributeMerge::new(stored.file, self.own_attributes, base));
        let mut attributes = user_attributes.map_or_default(CommitAttributes::from);
        (attributes.merge, attributes.replaces_unfinished) = (merge, self.saves.version());
        (attributes.was_accepted, attributes.stays_open) = (true, self.stays_open());
        attributes
    }

    /// Sets the modification time and the change time, as a write does.
    pub(super) fn touch(&mut self) {
        self.own_attributes = self.own_attributes.with(AttributeMask::MTIME);
        self.attributes = with_current_mtime(self.attributes);
        self.changed = next_change_time(self.stored_changed);
    }

    /// Clears the set-user-ID and set-group-ID bits, even if another client sets them before the commit.
    pub(super) fn drop_privileges(&mut self) {
        self.own_attributes = self.own_attributes.with(AttributeMask::PRIVILEGES);
        self.attributes = without_privileges(self.attributes);
    }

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
        self.saves.note_change();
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
