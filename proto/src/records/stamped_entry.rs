use super::{ChangeTime, ETag, KeyEntry};
use crate::{Refusal, wire};

/// The entry of a key together with the file's change time and the size of its holes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StampedEntry {
    /// The key's entry.
    pub entry: KeyEntry,
    /// The time of the file's last change.
    pub changed: ChangeTime,
    /// The part of the file's size that is in holes.
    pub hole_bytes: u64,
    /// Whether the file has extended attributes.
    pub has_user_attributes: bool,
    /// The ETag that was committed with the contents, if any.
    pub etag: Option<ETag>,
}

impl StampedEntry {
    /// Creates the entry for a new commit without holes or extended attributes. `previous` is the change time of the
    /// entry that it replaces.
    #[must_use]
    pub fn committed(entry: KeyEntry, previous: Option<ChangeTime>) -> Self {
        let changed = ChangeTime::of_blob(entry.blob).after(previous.unwrap_or_default());
        Self { entry, changed, hole_bytes: 0, has_user_attributes: false, etag: None }
    }

    /// Returns the size of the file without its holes.
    #[must_use]
    pub const fn stored_bytes(&self) -> u64 {
        self.entry.size_bytes.saturating_sub(self.hole_bytes)
    }
}

/// Uses the blob's commit time as the change time.
impl From<KeyEntry> for StampedEntry {
    fn from(entry: KeyEntry) -> Self {
        Self::committed(entry, None)
    }
}

impl TryFrom<wire::KeyEntry> for StampedEntry {
    type Error = Refusal;

    fn try_from(mut entry: wire::KeyEntry) -> Result<Self, Refusal> {
        let etag = entry.etag.take().map(ETag::try_from).transpose()?;
        let wire::KeyEntry { changed_at_ns, hole_bytes, has_user_attributes, .. } = entry;
        let implied = Self::from(KeyEntry::try_from(entry)?);
        let changed = if changed_at_ns == 0 { implied.changed } else { ChangeTime(changed_at_ns) };
        Ok(Self { changed, hole_bytes, has_user_attributes, etag, ..implied })
    }
}

impl From<StampedEntry> for wire::KeyEntry {
    fn from(stamped: StampedEntry) -> Self {
        let is_implied = stamped.changed == StampedEntry::from(stamped.entry).changed;
        let changed_at_ns = if is_implied { 0 } else { stamped.changed.0 };
        let StampedEntry { hole_bytes, has_user_attributes, etag, .. } = stamped;
        Self { changed_at_ns, hole_bytes, has_user_attributes, etag: etag.map(Into::into), ..stamped.entry.into() }
    }
}

#[cfg(test)]
mod tests {
    use super::{ChangeTime, KeyEntry, StampedEntry};
    use crate::ids::BlobId;
    use crate::records::Attributes;
    use crate::wire;

    #[test]
    fn only_a_change_after_the_commit_is_recorded() {
        let (blob, attributes) = (BlobId::generate(), Attributes::default());
        let entry = KeyEntry { blob, serial: 7, size_bytes: 0, attributes, file: 7, grown_since: 7 };
        let unstamped = wire::KeyEntry::from(entry);
        let read = StampedEntry::try_from(unstamped.clone()).unwrap();
        assert_eq!(read.changed, ChangeTime::of_blob(blob));
        assert_eq!(wire::KeyEntry::from(read), unstamped);
        let later = StampedEntry::committed(entry, Some(read.changed));
        assert!(later.changed > read.changed);
        assert_eq!(StampedEntry::try_from(wire::KeyEntry::from(later)), Ok(later));
    }
}
