//! Changes that set only some attributes of a file.

use super::{Attributes, UserAttributes};
use crate::{Refusal, wire};

/// The set-user-ID and set-group-ID bits of a mode.
const PRIVILEGE_BITS: u32 = 0o6000;
/// The file number of a merge that applies to any file.
const ANY_FILE: u64 = 0;
/// The attributes that writing a file changes.
const WRITE_MASK: AttributeMask = AttributeMask::MTIME.with(AttributeMask::PRIVILEGES);

/// The attributes that a change sets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AttributeMask(u32);

impl AttributeMask {
    /// No attribute.
    pub const NONE: Self = Self(0);
    /// The permission bits. Includes [`Self::PRIVILEGES`].
    pub const MODE: Self = Self(1).with(Self::PRIVILEGES);
    /// The owner.
    pub const UID: Self = Self(2);
    /// The group.
    pub const GID: Self = Self(4);
    /// The modification time.
    pub const MTIME: Self = Self(8);
    /// The set-user-ID and set-group-ID bits, which are cleared unless the whole mode is set.
    pub const PRIVILEGES: Self = Self(16);
    /// All attributes.
    pub const ALL: Self = Self(31);

    /// Returns the union of both masks.
    #[must_use]
    pub const fn with(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    /// Returns the attributes that `other` does not set.
    #[must_use]
    pub const fn without(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }

    /// Returns `current` with the selected attributes of `new`. The file type never changes.
    #[must_use]
    pub fn apply(self, current: Attributes, new: Attributes) -> Attributes {
        let has = |part: Self| self.0 & part.0 != 0;
        let source = |part| if has(part) { new } else { current };
        let cleared = if has(Self::PRIVILEGES) { PRIVILEGE_BITS } else { 0 };
        let mode = if has(Self::MODE.without(Self::PRIVILEGES)) { new.mode } else { current.mode & !cleared };
        Attributes { mode, uid: source(Self::UID).uid, gid: source(Self::GID).gid, ..source(Self::MTIME) }
            .with_type_of(&current)
    }

    /// Returns the wire form.
    #[must_use]
    pub const fn to_wire(self) -> u32 {
        self.0
    }

    /// Validates the wire form. A request without a mask sets all attributes.
    pub fn from_wire(bits: Option<u32>) -> Result<Self, Refusal> {
        match bits.map_or(Self::ALL, Self) {
            mask if mask.without(Self::ALL) == Self::NONE => Ok(mask),
            Self(bits) => Err(Refusal::invalid(format!("the attribute mask {bits:#x} has unknown bits"))),
        }
    }
}

/// Makes a commit keep the attributes that its writer did not change.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct AttributeMerge {
    /// The writer's file. A commit that replaces another file sets all attributes.
    pub file: u64,
    /// The attributes that the writer has set.
    pub mask: AttributeMask,
    /// The extended attributes from which the writer derived the commit's.
    pub user_attributes_base: Option<UserAttributes>,
    /// Whether the file loses the permissions that the commit's mode lacks.
    pub narrows_mode: bool,
}

impl AttributeMerge {
    /// Makes any replaced file keep its mode and owner, as `cp` does.
    pub const KEEP_ACCESS: Self = Self::new(ANY_FILE, WRITE_MASK, None);
    /// Like [`Self::KEEP_ACCESS`], for a command that copies modes: the result is no more open than either file.
    pub const NARROW_ACCESS: Self =
        Self { file: ANY_FILE, mask: WRITE_MASK, user_attributes_base: None, narrows_mode: true };

    /// Creates a merge from its fields.
    #[must_use]
    pub const fn new(file: u64, mask: AttributeMask, user_attributes_base: Option<UserAttributes>) -> Self {
        Self { file, mask, user_attributes_base, narrows_mode: false }
    }

    /// Returns whether the merge applies if the commit replaces the file with the number `file`.
    #[must_use]
    pub const fn applies_to(&self, file: u64) -> bool {
        self.file == ANY_FILE || self.file == file
    }

    /// Returns the attributes of a file that had `old`, after a commit with `new`.
    #[must_use]
    pub fn apply(&self, old: Attributes, new: Attributes) -> Attributes {
        self.mask.apply(if self.narrows_mode { old.narrowed_to(new.mode) } else { old }, new)
    }

    /// Like [`Self::apply`], for the marker of a directory, whose set-group-ID bit is no privilege.
    #[must_use]
    pub fn apply_to_marker(&self, old: Attributes, new: Attributes) -> Attributes {
        Self { mask: self.mask.without(AttributeMask::PRIVILEGES), ..self.clone() }.apply(old, new)
    }
}

impl TryFrom<wire::AttributeMerge> for AttributeMerge {
    type Error = Refusal;

    fn try_from(merge: wire::AttributeMerge) -> Result<Self, Refusal> {
        let base = merge.user_attributes_base.map(UserAttributes::try_from).transpose()?;
        let mask = AttributeMask::from_wire(Some(merge.mask))?;
        Ok(Self { narrows_mode: merge.narrows_mode, ..Self::new(merge.file, mask, base) })
    }
}

impl From<&AttributeMerge> for wire::AttributeMerge {
    fn from(merge: &AttributeMerge) -> Self {
        let user_attributes_base = merge.user_attributes_base.as_ref().map(Into::into);
        Self { file: merge.file, mask: merge.mask.to_wire(), user_attributes_base, narrows_mode: merge.narrows_mode }
    }
}

#[cfg(test)]
mod tests {
    use super::{AttributeMask, Attributes};

    #[test]
    fn mask_selects_attributes() {
        let current = Attributes { mode: 0o6755, uid: 1, gid: 1, mtime_seconds: 1, mtime_nanoseconds: 1 };
        let new = Attributes { mode: 0o4600, uid: 2, gid: 2, mtime_seconds: 2, mtime_nanoseconds: 2 };
        for (mask, expected) in [
            (AttributeMask::NONE, current),
            (AttributeMask::ALL, new),
            (AttributeMask::MODE, Attributes { mode: 0o4600, ..current }),
            (AttributeMask::UID.with(AttributeMask::PRIVILEGES), Attributes { mode: 0o755, uid: 2, ..current }),
            (AttributeMask::MTIME, Attributes { mtime_seconds: 2, mtime_nanoseconds: 2, ..current }),
        ] {
            assert_eq!(mask.apply(current, new), expected, "{mask:?}");
        }
        assert!(AttributeMask::from_wire(Some(32)).is_err());
    }
}
