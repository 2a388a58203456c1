//! Finds the block device that stores a path.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// Returns the entry in sysfs for the file system of `path`. It exists only if that is on one block device.
pub(crate) fn sysfs_entry(path: &Path) -> io::Result<PathBuf> {
    let number = fs::metadata(path)?.dev();
    Ok(PathBuf::from(format!("/sys/dev/block/{}:{}", libc::major(number), libc::minor(number))))
}

/// Returns a value that is equal for paths on one file system, or on partitions of one block device.
pub(crate) fn device_of(path: &Path) -> io::Result<PathBuf> {
    let device = sysfs_entry(path)?;
    if device.join("partition").exists() { device.join("..").canonicalize() } else { Ok(device) }
}
