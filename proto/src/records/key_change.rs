use super::{Key, KeyEntry, missing};
use crate::wire::ChangeKind;
use crate::{Refusal, wire};

/// A change that one command made to one key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyChange {
    /// Log index of the command.
    pub index: u64,
    /// The key that changed.
    pub key: Key,
    /// The kind of change, with the key's new entry.
    pub event: KeyEvent,
}

/// The kind of change made to a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyEvent {
    /// The key was created.
    Created(KeyEntry),
    /// The key now points at a different blob.
    Replaced(KeyEntry),
    /// Only the key's attributes changed.
    Attributes(KeyEntry),
    /// The key was removed.
    Removed,
}

impl KeyEvent {
    /// Returns the key's entry after the change, or `None` if the key was removed.
    #[must_use]
    pub const fn entry(&self) -> Option<&KeyEntry> {
        match self {
            Self::Created(entry) | Self::Replaced(entry) | Self::Attributes(entry) => Some(entry),
            Self::Removed => None,
        }
    }

    /// Returns whether the change affects which keys exist or which blobs they point at.
    #[must_use]
    pub const fn changes_listing(&self) -> bool {
        !matches!(self, Self::Attributes(_))
    }
}

impl TryFrom<wire::KeyChange> for KeyChange {
    type Error = Refusal;

    fn try_from(change: wire::KeyChange) -> Result<Self, Refusal> {
        let (kind, key) = (change.kind(), Key::try_from(change.key)?);
        let entry = || KeyEntry::try_from(change.entry.ok_or_else(|| missing("key change entry"))?);
        let event = match kind {
            ChangeKind::Created => KeyEvent::Created(entry()?),
            ChangeKind::Replaced => KeyEvent::Replaced(entry()?),
            ChangeKind::Attributes => KeyEvent::Attributes(entry()?),
            ChangeKind::Removed => KeyEvent::Removed,
            ChangeKind::Unspecified => return Err(missing("key change kind")),
        };
        Ok(Self { index: change.index, key, event })
    }
}

#[cfg(test)]
mod tests {
    use super::{KeyChange, KeyEvent};
    use crate::ids::BlobId;
    use crate::wire::{self, ChangeKind};

    fn change(kind: ChangeKind, entry: Option<wire::KeyEntry>) -> wire::KeyChange {
        wire::KeyChange { index: 7, key: "a".to_owned(), kind: kind.into(), entry }
    }

    fn entry() -> wire::KeyEntry {
        let attributes = Some(wire::Attributes::default());
        let blob = BlobId::generate().to_wire();
        wire::KeyEntry { blob, serial: 3, size_bytes: 5, attributes, ..wire::KeyEntry::default() }
    }

    #[test]
    fn key_change_is_validated() {
        for kind in [ChangeKind::Created, ChangeKind::Replaced, ChangeKind::Attributes] {
            let checked = KeyChange::try_from(change(kind, Some(entry()))).unwrap();
            assert_eq!((checked.index, checked.event.entry().unwrap().serial), (7, 3));
            assert_eq!(checked.event.changes_listing(), kind != ChangeKind::Attributes);
            assert!(KeyChange::try_from(change(kind, None)).is_err(), "{kind:?} without an entry");
        }
        let removed = KeyChange::try_from(change(ChangeKind::Removed, None)).unwrap();
        assert_eq!((removed.event, removed.event.changes_listing()), (KeyEvent::Removed, true));
        assert!(KeyChange::try_from(change(ChangeKind::Unspecified, Some(entry()))).is_err());
        let nameless = wire::KeyChange { key: String::new(), ..change(ChangeKind::Removed, None) };
        assert!(KeyChange::try_from(nameless).is_err());
    }
}
