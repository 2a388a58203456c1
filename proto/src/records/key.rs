use std::sync::Arc;

use crate::ids::BlobId;
use crate::{Refusal, wire};

/// Longest key in bytes.
pub const KEY_LIMIT_BYTES: usize = 1024;

/// Why a text is no key.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidKey {
    /// Keys have at least one byte.
    #[error("a key may not be empty")]
    Empty,
    /// Longer than [`KEY_LIMIT_BYTES`].
    #[error("a key has at most {KEY_LIMIT_BYTES} bytes, this one {0}")]
    TooLong(usize),
    /// Contains a NUL byte.
    #[error("a key may not contain a NUL byte")]
    Nul,
}

/// Name of a blob: UTF-8, 1 to 1,024 bytes, no NUL. Clones share the text.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Key(Arc<str>);

impl Key {
    /// Refuses a text that is no key.
    pub fn check(text: &str) -> Result<(), InvalidKey> {
        if text.is_empty() {
            return Err(InvalidKey::Empty);
        }
        if text.len() > KEY_LIMIT_BYTES {
            return Err(InvalidKey::TooLong(text.len()));
        }
        if text.contains('\0') {
            return Err(InvalidKey::Nul);
        }
        Ok(())
    }

    /// The text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl std::fmt::Display for Key {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(f)
    }
}

impl TryFrom<String> for Key {
    type Error = InvalidKey;

    fn try_from(text: String) -> Result<Self, InvalidKey> {
        text.as_str().try_into()
    }
}

impl TryFrom<&str> for Key {
    type Error = InvalidKey;

    fn try_from(text: &str) -> Result<Self, InvalidKey> {
        Self::check(text).map(|()| Self(text.into()))
    }
}

impl From<InvalidKey> for Refusal {
    fn from(error: InvalidKey) -> Self {
        Self::InvalidKey { why: error.to_string() }
    }
}

/// What may change of a committed file without a new blob.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Attributes {
    /// Permission bits, 12 at most.
    pub mode: u32,
    /// Owner.
    pub uid: u32,
    /// Group.
    pub gid: u32,
    /// Modification time, seconds since 1970.
    pub mtime_seconds: i64,
    /// And nanoseconds, below 10^9.
    pub mtime_nanoseconds: u32,
}

impl TryFrom<wire::Attributes> for Attributes {
    type Error = Refusal;

    fn try_from(attributes: wire::Attributes) -> Result<Self, Refusal> {
        if attributes.mtime_nanoseconds >= 1_000_000_000 {
            return Err(Refusal::InvalidRequest { why: "mtime with a second or more of nanoseconds".to_owned() });
        }
        Ok(Self {
            mode: attributes.mode & 0o7777,
            uid: attributes.uid,
            gid: attributes.gid,
            mtime_seconds: attributes.mtime_seconds,
            mtime_nanoseconds: attributes.mtime_nanoseconds,
        })
    }
}

impl From<Attributes> for wire::Attributes {
    fn from(attributes: Attributes) -> Self {
        Self {
            mode: attributes.mode,
            uid: attributes.uid,
            gid: attributes.gid,
            mtime_seconds: attributes.mtime_seconds,
            mtime_nanoseconds: attributes.mtime_nanoseconds,
        }
    }
}

/// What a key points at, with all that a listing needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KeyEntry {
    /// The blob.
    pub blob: BlobId,
    /// Its serial.
    pub serial: u64,
    /// Its length.
    pub size_bytes: u64,
    /// Attributes of the file.
    pub attributes: Attributes,
    /// Number of the file: the same whatever was written under the key, and under whichever key it is now.
    pub file: u64,
    /// From the blob with this serial on, each began with the bytes of the one before.
    pub grown_since: u64,
}

impl KeyEntry {
    /// Whether the bytes of `earlier` are the first ones of this, as far as the masters know.
    #[must_use]
    pub fn begins_with(&self, earlier: &Self) -> bool {
        self.file == earlier.file && (self.grown_since..=self.serial).contains(&earlier.serial)
    }

    /// Of this and an entry that it begins with, or the same with other attributes: the later one.
    #[must_use]
    pub fn later(self, other: Self) -> Self {
        if other.serial == self.serial { other } else { self }
    }
}

impl TryFrom<wire::KeyEntry> for KeyEntry {
    type Error = Refusal;

    fn try_from(entry: wire::KeyEntry) -> Result<Self, Refusal> {
        Ok(Self {
            blob: BlobId::from_wire(&entry.blob)?,
            serial: entry.serial,
            size_bytes: entry.size_bytes,
            attributes: entry.attributes.ok_or_else(|| super::missing("attributes of an entry"))?.try_into()?,
            file: if entry.file == 0 { entry.serial } else { entry.file },
            grown_since: if entry.grown_since == 0 { entry.serial } else { entry.grown_since },
        })
    }
}

impl From<KeyEntry> for wire::KeyEntry {
    fn from(entry: KeyEntry) -> Self {
        Self {
            blob: entry.blob.to_wire(),
            serial: entry.serial,
            size_bytes: entry.size_bytes,
            attributes: Some(entry.attributes.into()),
            file: if entry.file == entry.serial { 0 } else { entry.file },
            grown_since: if entry.grown_since == entry.serial { 0 } else { entry.grown_since },
            changed_at_ns: 0,
        }
    }
}

/// What every key begins with that a shell pattern matches.
#[must_use]
pub fn literal_start(pattern: &str) -> &str {
    pattern.find(['*', '?', '[', '{', '\\']).map_or(pattern, |end| &pattern[..end])
}

#[cfg(test)]
mod tests {
    use super::{Attributes, InvalidKey, KEY_LIMIT_BYTES, Key, KeyEntry};
    use crate::ids::BlobId;
    use crate::wire;

    #[test]
    fn keys_are_checked() {
        assert!(Key::try_from("photo/2026.jpg").is_ok());
        assert_eq!(Key::try_from(""), Err(InvalidKey::Empty));
        assert_eq!(Key::try_from("a\0b"), Err(InvalidKey::Nul));
        assert!(Key::try_from("k".repeat(KEY_LIMIT_BYTES)).is_ok());
        assert_eq!(Key::try_from("k".repeat(KEY_LIMIT_BYTES + 1)), Err(InvalidKey::TooLong(KEY_LIMIT_BYTES + 1)));
    }

    fn entry(serial: u64, file: u64, grown_since: u64) -> KeyEntry {
        let (blob, attributes) = (BlobId::generate(), Attributes::default());
        KeyEntry { blob, serial, size_bytes: 0, attributes, file, grown_since }
    }

    #[test]
    fn an_entry_of_an_earlier_build_is_a_file_of_its_own() {
        let attributes = Some(wire::Attributes::default());
        let blob = BlobId::generate().to_wire();
        let old = wire::KeyEntry { blob, serial: 7, attributes, ..wire::KeyEntry::default() };
        let read = KeyEntry::try_from(old.clone()).unwrap();
        assert_eq!((read.file, read.grown_since), (7, 7));
        assert_eq!(wire::KeyEntry::from(read), old, "and stays as it is");
        let other = entry(9, 7, 8);
        assert_eq!(KeyEntry::try_from(wire::KeyEntry::from(other)), Ok(other));
    }

    #[test]
    fn only_a_file_that_grew_begins_with_its_earlier_bytes() {
        let grown = entry(9, 7, 8);
        assert!(grown.begins_with(&entry(8, 7, 8)) && grown.begins_with(&grown));
        assert!(!grown.begins_with(&entry(7, 7, 7)), "it was written anew in between");
        assert!(!grown.begins_with(&entry(8, 8, 8)), "another file");
        assert!(!entry(8, 7, 8).begins_with(&grown));
    }

    #[test]
    fn a_pattern_is_literal_up_to_its_first_special_character() {
        for (pattern, start) in
            [("", ""), ("photos/*", "photos/"), ("a?b", "a"), ("{a,b}", ""), ("a\\*", "a"), ("k", "k")]
        {
            assert_eq!(super::literal_start(pattern), start, "{pattern}");
        }
    }
}
