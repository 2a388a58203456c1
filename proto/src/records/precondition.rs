use super::{Key, KeyEntry};
use crate::ids::BlobId;
use crate::{Refusal, wire};

/// A condition that a key must meet for a mutation to apply.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Precondition {
    /// No condition.
    None,
    /// The key must not exist.
    Absent,
    /// The key must point at this blob.
    Blob(BlobId),
}

impl Precondition {
    /// Checks the precondition against the key's current `entry`, and returns the matching refusal if it fails.
    pub fn check(self, key: &Key, entry: Option<&KeyEntry>) -> Result<(), Refusal> {
        let key = || key.to_string();
        match (self, entry) {
            (Self::Absent, Some(_)) => Err(Refusal::KeyExists { key: key() }),
            (Self::Blob(_), None) => Err(Refusal::KeyNotFound { key: key() }),
            (Self::Blob(blob), Some(entry)) if entry.blob != blob => Err(Refusal::KeyChanged { key: key() }),
            _ => Ok(()),
        }
    }

    /// Converts the precondition to its wire form.
    pub fn to_wire(self) -> Option<wire::Precondition> {
        let condition = match self {
            Self::None => return None,
            Self::Absent => wire::precondition::Condition::Absent(wire::Absent {}),
            Self::Blob(blob) => wire::precondition::Condition::Blob(blob.to_wire()),
        };
        Some(wire::Precondition { condition: Some(condition) })
    }
}

impl TryFrom<Option<wire::Precondition>> for Precondition {
    type Error = Refusal;

    fn try_from(precondition: Option<wire::Precondition>) -> Result<Self, Refusal> {
        match precondition.and_then(|precondition| precondition.condition) {
            None => Ok(Self::None),
            Some(wire::precondition::Condition::Absent(wire::Absent {})) => Ok(Self::Absent),
            Some(wire::precondition::Condition::Blob(id)) => Ok(Self::Blob(BlobId::from_wire(&id)?)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Precondition;
    use crate::Refusal;
    use crate::ids::BlobId;
    use crate::records::{Attributes, Key, KeyEntry};

    #[test]
    fn preconditions_round_trip() {
        for sent in [Precondition::None, Precondition::Absent, Precondition::Blob(BlobId::generate())] {
            assert_eq!(Precondition::try_from(sent.to_wire()), Ok(sent));
        }
    }

    #[test]
    fn each_precondition_has_its_own_refusal() {
        let key = Key::try_from("a").unwrap();
        let blob = BlobId::generate();
        let entry =
            KeyEntry { blob, serial: 1, size_bytes: 0, attributes: Attributes::default(), file: 1, grown_since: 1 };
        let name = || "a".to_owned();
        assert_eq!(Precondition::Absent.check(&key, Some(&entry)), Err(Refusal::KeyExists { key: name() }));
        assert_eq!(Precondition::Blob(blob).check(&key, None), Err(Refusal::KeyNotFound { key: name() }));
        let other = Precondition::Blob(BlobId::generate());
        assert_eq!(other.check(&key, Some(&entry)), Err(Refusal::KeyChanged { key: name() }));
        assert_eq!(Precondition::Blob(blob).check(&key, Some(&entry)), Ok(()));
        assert_eq!(Precondition::Absent.check(&key, None), Ok(()));
        assert_eq!(Precondition::None.check(&key, None), Ok(()));
    }
}
