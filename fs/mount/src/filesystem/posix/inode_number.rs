//! Inode numbers. Directories, stored files and mount-local inodes use disjoint ranges.

use std::fmt;

use super::error::FsError;

/// The bit that marks an inode number as local to this mount.
const MOUNT_LOCAL_BIT: u64 = 1 << 63;
/// The bit that marks an inode number as that of a subdirectory.
const DIRECTORY_BIT: u64 = 1 << 62;
/// The bit that marks a subdirectory's inode number as derived from its path.
const PATH_BIT: u64 = 1 << 61;
/// The offset added to a file number, so that no file gets inode 0 (invalid) or 1 (the root directory).
const FILE_OFFSET: u64 = 16;

/// An inode number.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Inode(u64);

impl Inode {
    /// The inode of the root directory.
    pub(crate) const ROOT: Self = Self(1);

    /// Wraps an inode number received from the kernel.
    pub(crate) const fn from_raw(raw: u64) -> Self {
        Self(raw)
    }

    /// Returns the inode number to send to the kernel.
    pub(crate) const fn raw(self) -> u64 {
        self.0
    }

    /// Returns the inode for a file number assigned by the masters. It is the same on every mount and for every version
    /// of the file.
    pub(crate) fn of_file(number: u64) -> Result<Self, FsError> {
        number
            .checked_add(FILE_OFFSET)
            .filter(|inode| *inode < PATH_BIT)
            .map(Self)
            .ok_or_else(|| FsError::Internal { why: format!("file number {number} is too large for an inode number") })
    }

    /// Returns the inode of the directory whose marker has this file number.
    pub(crate) const fn of_marker(number: u64) -> Self {
        Self(DIRECTORY_BIT | (number % PATH_BIT))
    }

    /// Returns the inode of a directory without a marker, from a hash of its path.
    pub(crate) const fn of_path_hash(hash: u64) -> Self {
        Self(DIRECTORY_BIT | PATH_BIT | (hash % PATH_BIT))
    }

    /// Returns a further node id for a directory. Only the kernel and the FUSE adapter use these.
    pub(crate) const fn directory_alias(number: u64) -> Self {
        Self::mount_local(DIRECTORY_BIT | number)
    }

    pub(crate) const fn is_directory_alias(self) -> bool {
        self.0 & MOUNT_LOCAL_BIT != 0 && self.is_directory()
    }

    /// Returns true for the root directory and its subdirectories.
    pub(crate) const fn is_directory(self) -> bool {
        self.0 == Self::ROOT.0 || self.0 & DIRECTORY_BIT != 0
    }

    /// Returns an inode that is local to this mount.
    pub(crate) const fn mount_local(number: u64) -> Self {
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
        let largest = Inode::of_file((1 << 61) - 17).unwrap();
        assert!(Inode::ROOT < smallest);
        assert!(largest < Inode::of_marker(0) && Inode::of_marker(u64::MAX) < Inode::of_path_hash(0));
        assert!(Inode::of_path_hash(u64::MAX) < Inode::mount_local(0));
        assert!(Inode::of_marker(7).is_directory() && !largest.is_directory() && !Inode::mount_local(7).is_directory());
        assert!(Inode::of_file((1 << 61) - 16).is_err());
    }
}
