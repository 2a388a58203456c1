use std::sync::Arc;

use super::file_kind::FileKind;
use crate::ids::BlobId;
use crate::{Refusal, wire};

/// Maximum key length in bytes.
pub const KEY_LIMIT_BYTES: usize = 1024;
/// Maximum length of the target of a symbolic link, as on Linux.
pub const LINK_TARGET_LIMIT_BYTES: usize = 4095;
/// The user and group ID of a file that leaves its owner to each mount. No user or group can have it.
pub const DEFAULT_OWNER: u32 = u32::MAX;

/// The permission bits of a mode.
const PERMISSION_BITS: u32 = 0o7777;

/// Error returned for a string that is not a valid key.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidKey {
    /// The key is empty.
    #[error("the key must not be empty")]
    Empty,
    /// The key is longer than [`KEY_LIMIT_BYTES`].
    #[error("the key is {0} bytes long; the maximum is {KEY_LIMIT_BYTES}")]
    TooLong(usize),
    /// The key contains a NUL byte.
    #[error("the key must not contain a NUL byte")]
    Nul,
}

/// The name of a blob: 1 to 1,024 bytes of UTF-8 without NUL. Cloning is cheap.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Key(Arc<str>);

impl Key {
    /// Checks that `text` is a valid key.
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

    /// Returns the key as a string slice.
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

/// File attributes, which can be changed without writing a new blob.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Attributes {
    /// Permission bits (the low 12 bits of the mode), with the bits of the [`FileKind`].
    pub mode: u32,
    /// User id of the owner.
    pub uid: u32,
    /// Group id of the owner.
    pub gid: u32,
    /// Modification time, seconds since 1970.
    pub mtime_seconds: i64,
    /// Nanosecond part of the modification time, below 10^9.
    pub mtime_nanoseconds: u32,
}

impl Attributes {
    /// Returns the type of the file.
    #[must_use]
    pub const fn kind(&self) -> FileKind {
        FileKind::of_mode(self.mode)
    }

    /// Returns whether the file is neither a symbolic link nor a special file.
    #[must_use]
    pub const fn is_regular(&self) -> bool {
        matches!(self.kind(), FileKind::Regular)
    }

    /// Returns these attributes for a file of another type. Only a commit stores the type.
    #[must_use]
    pub const fn with_kind(self, kind: FileKind) -> Self {
        Self { mode: self.permissions() | kind as u32, ..self }
    }

    /// Returns these attributes for a symbolic link. A blob that is committed with them is a link to its contents.
    #[must_use]
    pub const fn into_symlink(self) -> Self {
        Self { mode: 0o777, ..self }.with_kind(FileKind::Symlink)
    }

    /// Returns whether the blob is a symbolic link.
    #[must_use]
    pub const fn is_symlink(&self) -> bool {
        matches!(self.kind(), FileKind::Symlink)
    }

    /// Returns the mode without the file type.
    #[must_use]
    pub const fn permissions(&self) -> u32 {
        self.mode & PERMISSION_BITS
    }

    /// Returns these attributes without the rights to read, write and execute that `mode` lacks.
    #[must_use]
    pub const fn narrowed_to(self, mode: u32) -> Self {
        Self { mode: self.mode & (mode | !0o777), ..self }
    }

    /// Returns whether a directory with this mode keeps some users from listing or entering it.
    #[must_use]
    pub const fn is_private(self) -> bool {
        self.mode & OPEN_BITS != OPEN_BITS
    }

    /// Returns these attributes with the mode and owner of a directory that has no marker.
    #[must_use]
    #[doc(hidden)]
    pub const fn without_marker(self) -> Self {
        Self { mode: 0o755, uid: DEFAULT_OWNER, gid: DEFAULT_OWNER, ..self }
    }

    /// Returns these attributes with the file type of `other`. The type belongs to the blob, so changes must keep it.
    #[must_use]
    pub const fn with_type_of(self, other: &Self) -> Self {
        self.with_kind(other.kind())
    }
}

impl TryFrom<wire::Attributes> for Attributes {
    type Error = Refusal;

    fn try_from(attributes: wire::Attributes) -> Result<Self, Refusal> {
        if attributes.mtime_nanoseconds >= 1_000_000_000 {
            return Err(Refusal::invalid("the nanosecond part of mtime must be below 1000000000"));
        }
        let unchecked = Self {
            mode: attributes.mode,
            uid: attributes.uid,
            gid: attributes.gid,
            mtime_seconds: attributes.mtime_seconds,
            mtime_nanoseconds: attributes.mtime_nanoseconds,
        };
        // Drops a file type that cannot be stored.
        Ok(unchecked.with_type_of(&unchecked))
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

/// The value of a key: its blob and the metadata needed for a listing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KeyEntry {
    /// The blob that the key points at.
    pub blob: BlobId,
    /// The blob's serial number.
    pub serial: u64,
    /// The blob's size in bytes.
    pub size_bytes: u64,
    /// Attributes of the file.
    pub attributes: Attributes,
    /// The file number, which stays the same across overwrites and renames.
    pub file: u64,
    /// Serial of the earliest blob since which the file has only been appended to.
    pub grown_since: u64,
}

impl KeyEntry {
    /// Returns whether the metadata shows that the contents of `earlier` are a prefix of this entry's contents.
    #[must_use]
    pub fn begins_with(&self, earlier: &Self) -> bool {
        self.file == earlier.file && (self.grown_since..=self.serial).contains(&earlier.serial)
    }

    /// Returns true if this version has the bytes of `earlier` in another blob, as after a change of the layout.
    #[must_use]
    pub fn is_recoding_of(&self, earlier: &Self) -> bool {
        self.blob != earlier.blob && self.size_bytes == earlier.size_bytes && self.begins_with(earlier)
    }

    /// Returns the newer of two entries. `other` must be a prefix of `self`, or the same blob with newer attributes.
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
            attributes: entry.attributes.ok_or_else(|| super::missing("key entry attributes"))?.try_into()?,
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
            hole_bytes: 0,
            etag: None,
            has_user_attributes: false,
            user_attributes: bytes::Bytes::new(),
        }
    }
}

/// Returns the literal prefix of a glob pattern, which every matching key starts with.
#[must_use]
pub fn literal_start(pattern: &str) -> &str {
    pattern.find(['*', '?', '[', '{', '\\']).map_or(pattern, |end| &pattern[..end])
}

/// Returns the glob pattern that matches only `text`.
#[must_use]
pub fn escape_pattern(text: &str) -> String {
    let mut pattern = String::with_capacity(text.len());
    for character in text.chars() {
        pattern.extend("*?[]{}\\".contains(character).then_some('\\'));
        pattern.push(character);
    }
    pattern
}

/// Returns the glob pattern that matches the keys under `prefix`. It is empty if the prefix is.
#[must_use]
pub fn prefix_pattern(prefix: &str) -> String {
    if prefix.is_empty() { String::new() } else { escape_pattern(prefix) + "*" }
}

/// Returns the longest common prefix of two keys that is empty or ends with a slash.
pub fn common_directory<'a>(one: &'a str, other: &str) -> &'a str {
    let shared = one.bytes().zip(other.bytes()).take_while(|(left, right)| left == right).count();
    &one[..one.as_bytes()[..shared].iter().rposition(|byte| *byte == b'/').map_or(0, |slash| slash + 1)]
}

/// Returns the markers of the directories above `key`, outermost first.
pub fn parent_markers(key: &str) -> impl Iterator<Item = &str> {
    key.match_indices('/').map(move |(slash, _)| &key[..=slash]).filter(move |marker| *marker != key)
}

/// The mode of a restored directory whose own mode is unknown. Only its owner can use it.
pub const CLOSED_MODE: u32 = 0o700;
/// The permission bits with which the group and other users list and enter a directory. One without a marker has all.
pub const OPEN_BITS: u32 = 0o055;
/// The permissions of all users except the owner.
pub const SHARED_BITS: u32 = 0o077;

#[cfg(test)]
mod tests {
    use super::{Attributes, InvalidKey, KEY_LIMIT_BYTES, Key, KeyEntry};
    use crate::ids::BlobId;
    use crate::wire;

    #[test]
    fn invalid_keys_are_rejected() {
        assert!(Key::try_from("photo/2026.jpg").is_ok());
        assert_eq!(Key::try_from(""), Err(InvalidKey::Empty));
        assert_eq!(Key::try_from("a\0b"), Err(InvalidKey::Nul));
        assert!(Key::try_from("k".repeat(KEY_LIMIT_BYTES)).is_ok());
        assert_eq!(Key::try_from("k".repeat(KEY_LIMIT_BYTES + 1)), Err(InvalidKey::TooLong(KEY_LIMIT_BYTES + 1)));
    }

    #[test]
    fn only_the_file_type_of_a_link_is_kept() {
        let mode = |mode| Attributes::try_from(wire::Attributes { mode, ..Default::default() }).unwrap().mode;
        assert_eq!([0o120_777, 0o100_644, 0o040_755, 0o160_600].map(mode), [0o120_777, 0o644, 0o755, 0o600]);
    }

    fn entry(serial: u64, file: u64, grown_since: u64) -> KeyEntry {
        let (blob, attributes) = (BlobId::generate(), Attributes::default());
        KeyEntry { blob, serial, size_bytes: 0, attributes, file, grown_since }
    }

    #[test]
    fn format_1_entry_uses_serial_as_file_number() {
        let attributes = Some(wire::Attributes::default());
        let blob = BlobId::generate().to_wire();
        let old = wire::KeyEntry { blob, serial: 7, attributes, ..wire::KeyEntry::default() };
        let read = KeyEntry::try_from(old.clone()).unwrap();
        assert_eq!((read.file, read.grown_since), (7, 7));
        assert_eq!(wire::KeyEntry::from(read), old, "the entry must round-trip unchanged");
        let other = entry(9, 7, 8);
        assert_eq!(KeyEntry::try_from(wire::KeyEntry::from(other)), Ok(other));
    }

    #[test]
    fn begins_with_holds_only_after_appends() {
        let grown = entry(9, 7, 8);
        assert!(grown.begins_with(&entry(8, 7, 8)) && grown.begins_with(&grown));
        assert!(!grown.begins_with(&entry(7, 7, 7)), "the file was overwritten in between");
        assert!(!grown.begins_with(&entry(8, 8, 8)), "the file number differs");
        assert!(!entry(8, 7, 8).begins_with(&grown));
    }

    #[test]
    fn literal_start_stops_at_first_wildcard() {
        for (pattern, start) in
            [("", ""), ("photos/*", "photos/"), ("a?b", "a"), ("{a,b}", ""), ("a\\*", "a"), ("k", "k")]
        {
            assert_eq!(super::literal_start(pattern), start, "{pattern}");
        }
    }
}
