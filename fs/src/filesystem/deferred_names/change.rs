use cairn_proto::records::{AttributeMask, ChangeTime, Key, KeyEntry, StampedEntry};

use crate::client::{ClientError, NameChange, NameChangeKind, StampedChange};

/// The state of a key after a deferred change is applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DeferredState {
    /// The key has this entry.
    Entry(StampedEntry),
    /// The key does not exist.
    Removed,
}

impl DeferredState {
    /// Returns the key's entry, or `None` if the key does not exist.
    pub(super) fn entry(self) -> Option<StampedEntry> {
        match self {
            Self::Entry(entry) => Some(entry),
            Self::Removed => None,
        }
    }
}

/// A deletion or attribute change that was acknowledged before the masters applied it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct DeferredChange {
    pub(super) key: Key,
    /// The entry that the caller saw. The change is never applied to a different file under the same key.
    pub(super) target: KeyEntry,
    /// The state of the key after the change.
    pub(super) result: DeferredState,
    /// The attributes that the change sets. A deletion has all.
    pub(super) mask: AttributeMask,
}

/// The conclusion drawn from a file's current entry about an attribute change whose outcome is unknown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ChangeEvidence {
    /// The file has the new attributes.
    Applied,
    /// The change was not applied and can be sent again.
    NotApplied,
    /// Another client changed the file, and resending the change could undo that client's change.
    Inconclusive,
}

impl DeferredChange {
    pub(super) fn is_deletion(&self) -> bool {
        self.result == DeferredState::Removed
    }

    pub(super) fn to_request(&self) -> (StampedChange, AttributeMask) {
        let (key, file) = (self.key.clone(), self.target.file);
        // A deletion spares a file that was overwritten since. Attributes apply to every version of the file.
        let (kind, serial, changed) = match self.result {
            DeferredState::Removed => (NameChangeKind::Delete(key), self.target.serial, ChangeTime::default()),
            DeferredState::Entry(new) => (NameChangeKind::Attributes(key, new.entry.attributes), 0, new.changed),
        };
        (StampedChange { change: NameChange { kind, file, serial }, changed }, self.mask)
    }

    /// Returns the attributes that this change sets and none of the `later` ones overrides.
    pub(super) fn mask_after(&self, later: &[Self]) -> AttributeMask {
        let of_file = later.iter().filter(|later| later.key == self.key && later.target.file == self.target.file);
        of_file.fold(self.mask, |mask, later| mask.without(later.mask))
    }

    /// Returns an error that names the operation.
    pub(super) fn describe_failure(&self, why: String) -> ClientError {
        let what = if self.is_deletion() { "delete the file" } else { "change the file's attributes" };
        ClientError::Refused { what, why }
    }
}

impl ChangeEvidence {
    /// Compares the `wanted` entry with the `current` one. Applying a change raises the file's change time to at least
    /// the wanted time, and nothing lowers it, so the result does not depend on accurate clocks.
    pub(super) fn of(wanted: &StampedEntry, mask: AttributeMask, current: Option<&StampedEntry>) -> Self {
        let has_effect = |attributes| mask.apply(attributes, wanted.entry.attributes) != attributes;
        match current.filter(|current| current.entry.file == wanted.entry.file) {
            Some(current) if current.changed < wanted.changed => Self::NotApplied,
            Some(current) if !has_effect(current.entry.attributes) => Self::Applied,
            _ => Self::Inconclusive,
        }
    }
}

#[cfg(test)]
mod tests {
    use cairn_proto::ids::BlobId;
    use cairn_proto::records::{Attributes, ChangeTime, KeyEntry, StampedEntry};

    use super::{AttributeMask, ChangeEvidence};

    fn stamped(file: u64, mode: u32, changed: u64) -> StampedEntry {
        let (blob, attributes) = (BlobId::generate(), Attributes { mode, ..Attributes::default() });
        let entry = KeyEntry { blob, serial: 1, size_bytes: 0, attributes, file, grown_since: 1 };
        StampedEntry { changed: ChangeTime(changed), ..entry.into() }
    }

    #[test]
    fn only_an_older_change_time_proves_that_a_change_was_not_applied() {
        let wanted = stamped(1, 0o600, 10);
        for (current, expected) in [
            (Some(stamped(1, 0o644, 9)), ChangeEvidence::NotApplied),
            (Some(stamped(1, 0o600, 10)), ChangeEvidence::Applied),
            (Some(stamped(1, 0o600, 11)), ChangeEvidence::Applied),
            (Some(stamped(1, 0o644, 11)), ChangeEvidence::Inconclusive),
            (Some(stamped(2, 0o644, 9)), ChangeEvidence::Inconclusive),
            (None, ChangeEvidence::Inconclusive),
        ] {
            assert_eq!(ChangeEvidence::of(&wanted, AttributeMask::MODE, current.as_ref()), expected, "{current:?}");
        }
    }
}
