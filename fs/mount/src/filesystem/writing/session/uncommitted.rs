//! Describes the changes that their writer has not committed, so that `cairn undo` can list them.

use cairn_proto::{Origin, wire};

use super::{SessionState, UncommittedChanges, WriteSession};

impl WriteSession {
    /// Describes the file if it has uncommitted changes. It has the key with which it was opened, because its writer may
    /// not be allowed to know a later one.
    pub(crate) fn as_open_file(&self) -> Option<wire::OpenFile> {
        let is_usable = self.was_opened() && !self.has_ended() && self.life.check().is_ok();
        let (snapshot, (key, at)) = (self.snapshot.lock(), &self.opened);
        (is_usable && snapshot.has_name && snapshot.uncommitted != UncommittedChanges::Nothing).then(|| {
            wire::OpenFile {
                key: key.to_string(),
                origin: snapshot.origin.as_ref().map(|origin| origin.fields().clone()),
                opened_ms: at
                    .duration_since(std::time::UNIX_EPOCH)
                    .map_or(0, |since| since.as_millis().try_into().unwrap_or(0)),
                is_destructive: snapshot.stored.is_some() && snapshot.uncommitted == UncommittedChanges::Overwrites,
            }
        })
    }
}

impl SessionState {
    /// Sets whether the history records the next commits as saves, which their writer has not requested.
    pub(crate) fn set_saving(&mut self, is_save: bool) {
        self.origin = self.origin.take().map(|origin| Origin::new(wire::Origin { is_save, ..origin.fields().clone() }));
    }
}
