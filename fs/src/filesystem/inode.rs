//! Inode numbers. The directory, stored files and mount-local inodes use disjoint ranges.

use std::fmt;

use super::FsError;

/// The bit that marks an inode number as local to this mount.
const MOUNT_LOCAL_BIT: u64 = 1 << 63;
/// The offset added to a file number, so that no file gets inode 0 (invalid) or 1 (the directory).
const FILE_OFFSET: u64 = 16;

/// An inode number.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Inode(u64);

impl Inode {
    /// The inode of the root directory.
    pub const ROOT: Self = Self(1);

    /// Wraps an inode number received from the kernel.
    pub const fn from_raw(raw: u64) -> Self {
        Self(raw)
    }

    /// Returns the inode number to send to the kernel.
    pub const fn raw(self) -> u64 {
        self.0
    }

    /// Returns the inode for a file number assigned by the masters. It is the same on every mount and for every version
    /// of the file.
    pub fn of_file(number: u64) -> Result<Self, FsError> {
        number
            .checked_add(FILE_OFFSET)
            .filter(|inode| inode & MOUNT_LOCAL_BIT == 0)
            .map(Self)
            .ok_or_else(|| FsError::Internal { why: format!("file number {number} is too large for an inode number") })
    }

    /// Returns an inode that is local to this mount.
    pub const fn mount_local(number: u64) -> Self {
        Self(number | MOUNT_LOCAL_BIT)
    }
}

impl fmt::Display for Inode {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0 & MOUNT_LOCAL_BIT == 0 {
            self.0.fmt(formatter)
        } else {
            write!(formatter, "w{}", self.0 & !MOUNT_LOCAL_BIT)
        }
    }
}

impl fmt::Debug for Inode {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, formatter)
    }
}

#[cfg(test)]
mod tests {
    use super::Inode;

    #[test]
    fn inode_ranges_do_not_overlap() {
        let smallest = Inode::of_file(0).unwrap();
        let largest = Inode::of_file((1 << 63) - 17).unwrap();
        assert!(Inode::ROOT < smallest);
        assert!(largest < Inode::mount_local(0));
        assert!(Inode::of_file((1 << 63) - 16).is_err());
    }
}
