//! The free inodes of a file system. Without one, no file can be created, however many bytes are free.

use nix::sys::statvfs::Statvfs;

/// The reserve of a file system with few inodes is scaled down, as if it had this many.
const SMALL_TOTAL: u64 = 1024;

/// The numbers of free and of all inodes of a file system.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Inodes {
    free: u64,
    /// 0 if the file system has no limit, as Btrfs and many network file systems report.
    total: u64,
}

impl Inodes {
    /// The counts of a file system without a limit.
    pub const UNLIMITED: Self = Self { free: 0, total: 0 };

    /// Takes the counts from the statistics of a file system.
    #[allow(clippy::useless_conversion, reason = "the fields' widths differ between platforms")]
    pub fn of(statistics: &Statvfs) -> Self {
        Self { free: statistics.files_available().into(), total: statistics.files().into() }
    }

    /// Returns true if fewer than `reserve` inodes are free. A file system without a limit never lacks any.
    pub fn are_below(self, reserve: u64) -> bool {
        self.free < (reserve * self.total.min(SMALL_TOTAL)).div_ceil(SMALL_TOTAL)
    }
}

#[test]
fn reserve_shrinks_with_a_small_limit_and_vanishes_without_one() {
    let lacks = |free, total| Inodes { free, total }.are_below(256);
    assert_eq!([lacks(255, u64::MAX), lacks(24, 100), lacks(0, 1)], [true; 3]);
    assert_eq!([lacks(256, u64::MAX), lacks(25, 100), lacks(0, 0), lacks(u64::MAX, 7)], [false; 4]);
}
