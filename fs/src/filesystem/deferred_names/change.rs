use cairn_proto::records::{ChangeTime, Key, KeyEntry, StampedEntry};

use super::queue::Shown;
use crate::client::{ClientError, NameChange, NameChangeKind, StampedChange};

/// A deletion or attribute change that was acknowledged before the masters applied it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct DeferredChange {
    pub(super) key: Key,
    /// The entry that the caller changed. The change never applies to another file under the same key.
    pub(super) target: KeyEntry,
    /// The state of the key afterwards.
    pub(super) result: Shown,
}

/// What a file's entry proves about an attribute change whose outcome is unknown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Evidence {
    /// The file has the new attributes.
    Applied,
    /// The change was not applied and can be sent again.
    NotApplied,
    /// Another client changed the file. Sending the change again could undo that.
    Inconclusive,
}

impl DeferredChange {
    pub(super) fn is_deletion(&self) -> bool {
        self.result == Shown::Removed
    }

    pub(super) fn to_request(&self) -> StampedChange {
        let (key, file) = (self.key.clone(), self.target.file);
        // A deletion spares a file that was overwritten since. Attributes apply to every version of the file.
        let (kind, serial, changed) = match self.result {
            Shown::Removed => (NameChangeKind::Delete(key), self.target.serial, ChangeTime::default()),
            Shown::Entry(new) => (NameChangeKind::Attributes(key, new.entry.attributes), 0, new.changed),
        };
        StampedChange { change: NameChange { kind, file, serial }, changed }
    }

    /// Returns true if this change leaves no effect of an `earlier` one. An attribute change sets all attributes.
    pub(super) fn supersedes(&self, earlier: &Self) -> bool {
        self.key == earlier.key && self.target.file == earlier.target.file
    }

    /// Returns an error that names the operation.
    pub(super) fn describe_failure(&self, why: String) -> ClientError {
        let what = if self.is_deletion() { "delete the file" } else { "change the file's attributes" };
        ClientError::Refused { what, why }
    }
}

impl Evidence {
    /// Compares the `wanted` entry with the `current` one. Applying a change raises the file's change time to at least the
    /// wanted one and nothing lowers it, so the result does not depend on any clock being right.
    pub(super) fn of(wanted: &StampedEntry, current: Option<&StampedEntry>) -> Self {
        match current.filter(|current| current.entry.file == wanted.entry.file) {
            Some(current) if current.changed < wanted.changed => Self::NotApplied,
            Some(current) if current.entry.attributes == wanted.entry.attributes => Self::Applied,
            _ => Self::Inconclusive,
        }
    }
}

#[cfg(test)]
mod tests {
    use cairn_proto::ids::BlobId;
    use cairn_proto::records::{Attributes, ChangeTime, KeyEntry, StampedEntry};

    use super::Evidence;

    fn stamped(file: u64, mode: u32, changed: u64) -> StampedEntry {
        let (blob, attributes) = (BlobId::generate(), Attributes { mode, ..Attributes::default() });
        let entry = KeyEntry { blob, serial: 1, size_bytes: 0, attributes, file, grown_since: 1 };
        StampedEntry { entry, changed: ChangeTime(changed) }
    }

    #[test]
    fn only_an_older_change_time_proves_that_a_change_was_not_applied() {
        let wanted = stamped(1, 0o600, 10);
        for (current, expected) in [
            (Some(stamped(1, 0o644, 9)), Evidence::NotApplied),
            (Some(stamped(1, 0o600, 10)), Evidence::Applied),
            (Some(stamped(1, 0o600, 11)), Evidence::Applied),
            (Some(stamped(1, 0o644, 11)), Evidence::Inconclusive),
            (Some(stamped(2, 0o644, 9)), Evidence::Inconclusive),
            (None, Evidence::Inconclusive),
        ] {
            assert_eq!(Evidence::of(&wanted, current.as_ref()), expected, "{current:?}");
        }
    }
}
