//! The attributes that `stat` reports, and changes to them.

use std::time::{SystemTime, UNIX_EPOCH};

use cairn_proto::records::{AttributeMask, Attributes, ChangeTime, StampedEntry};

use super::error::FsError;
use super::inode_number::Inode;

/// The permission bits of a mode.
pub(crate) const PERMISSION_BITS: u32 = 0o7777;

/// The attributes of an inode, as reported by `stat`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FileAttributes {
    /// The kernel inode.
    pub(crate) inode: Inode,
    /// The inode number that `stat` reports. It identifies the file, and differs from `inode` if the file has several
    /// kernel inodes.
    pub(crate) shown_inode: Inode,
    /// The file size in bytes.
    pub(crate) size_bytes: u64,
    /// The part of the size that is in holes, or 0 if that is not known.
    pub(crate) hole_bytes: u64,
    /// Permissions, owner, group and modification time.
    pub(crate) attributes: Attributes,
    /// The time of the last change to the file's data, attributes or name (`ctime`).
    pub(crate) changed: ChangeTime,
    /// Whether the file still has a directory entry.
    pub(crate) has_name: bool,
    /// Whether these attributes describe a committed version, which the kernel may cache.
    pub(crate) is_committed: bool,
    /// Whether the watch will report changes to this file, which allows a long cache timeout.
    pub(crate) is_watched: bool,
}

impl FileAttributes {
    /// Returns the attributes of a committed file.
    pub(crate) fn from_stamped(
        StampedEntry { entry, changed, hole_bytes, .. }: &StampedEntry,
    ) -> Result<Self, FsError> {
        let inode = Inode::of_file(entry.file)?;
        Ok(Self {
            inode,
            shown_inode: inode,
            size_bytes: entry.size_bytes,
            hole_bytes: *hole_bytes,
            attributes: entry.attributes,
            changed: *changed,
            has_name: true,
            is_committed: true,
            is_watched: false,
        })
    }
}

/// The changes requested by `chmod`, `chown`, `utimens` or `truncate`. Access times are not stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct AttributeChange {
    /// The new permission bits.
    pub(crate) mode: Option<u32>,
    /// The new owner's user ID.
    pub(crate) uid: Option<u32>,
    /// The new group ID.
    pub(crate) gid: Option<u32>,
    /// The new modification time.
    pub(crate) mtime: Option<SystemTime>,
    /// The new file size in bytes.
    pub(crate) size_bytes: Option<u64>,
    /// The handle that `ftruncate` was called on.
    pub(crate) handle: Option<u64>,
}

impl AttributeChange {
    /// Returns true if anything other than the file size changes.
    pub(crate) const fn changes_attributes(&self) -> bool {
        self.mode.is_some() || self.uid.is_some() || self.gid.is_some() || self.mtime.is_some()
    }

    /// Returns the attributes that this change sets.
    pub(crate) fn mask(&self) -> AttributeMask {
        let parts = [
            self.mode.map(|_| AttributeMask::MODE),
            self.uid.map(|_| AttributeMask::UID.with(AttributeMask::PRIVILEGES)),
            self.gid.map(|_| AttributeMask::GID.with(AttributeMask::PRIVILEGES)),
            self.mtime.map(|_| AttributeMask::MTIME),
        ];
        parts.into_iter().flatten().fold(AttributeMask::NONE, AttributeMask::with)
    }

    /// Returns `attributes` with this change applied. The file type never changes.
    pub(crate) fn apply_to(&self, attributes: Attributes) -> Attributes {
        let changes_owner = self.uid.is_some() || self.gid.is_some();
        let kept = if changes_owner { without_privileges(attributes) } else { attributes };
        let changed = Attributes {
            mode: self.mode.map_or(kept.mode, |mode| mode & PERMISSION_BITS),
            uid: self.uid.unwrap_or(attributes.uid),
            gid: self.gid.unwrap_or(attributes.gid),
            ..attributes
        };
        self.mtime.map_or(changed, |time| with_mtime(changed, time)).with_type_of(&attributes)
    }
}

/// Returns the attributes for a new file.
pub(crate) fn new_attributes(mode: u32, uid: u32, gid: u32) -> Attributes {
    with_current_mtime(Attributes { mode: mode & PERMISSION_BITS, uid, gid, ..Attributes::default() })
}

/// Returns `attributes` with the modification time set to now.
pub(crate) fn with_current_mtime(attributes: Attributes) -> Attributes {
    with_mtime(attributes, SystemTime::now())
}

/// Returns the change time for a change that happens now, to a file that last changed at `previous`.
pub(crate) fn next_change_time(previous: ChangeTime) -> ChangeTime {
    let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    ChangeTime::at(u64::try_from(since_1970.as_millis()).unwrap_or(u64::MAX)).after(previous)
}

/// Returns `attributes` with the set-user-ID and set-group-ID bits cleared.
pub(crate) fn without_privileges(attributes: Attributes) -> Attributes {
    AttributeMask::PRIVILEGES.apply(attributes, attributes)
}

pub(crate) fn with_mtime(attributes: Attributes, time: SystemTime) -> Attributes {
    let (seconds, nanoseconds) = match time.duration_since(UNIX_EPOCH) {
        Ok(since) => (i64::try_from(since.as_secs()).unwrap_or(i64::MAX), since.subsec_nanos()),
        // Before 1970 the seconds are negative, but the nanoseconds are still positive.
        Err(before) => {
            let before = before.duration();
            let seconds = i64::try_from(before.as_secs()).unwrap_or(i64::MAX);
            match before.subsec_nanos() {
                0 => (-seconds, 0),
                nanoseconds => (-seconds - 1, 1_000_000_000 - nanoseconds),
            }
        }
    };
    Attributes { mtime_seconds: seconds, mtime_nanoseconds: nanoseconds, ..attributes }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    use super::{Attributes, with_mtime};

    #[test]
    fn times_before_1970_have_positive_nanoseconds() {
        let time = UNIX_EPOCH - Duration::from_millis(1_250);
        let attributes = with_mtime(Attributes::default(), time);
        assert_eq!((attributes.mtime_seconds, attributes.mtime_nanoseconds), (-2, 750_000_000));
    }
}
