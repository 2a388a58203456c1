use std::fs;

use super::system_error::SystemError;

/// The kernel's control file for dropping caches. Writing to it requires root.
const DROP_CACHES: &str = "/proc/sys/vm/drop_caches";
/// The value that drops the page cache, dentries and inodes.
const DROP_ALL: &str = "3";

/// Flushes dirty pages and drops the kernel's file system caches.
pub(super) fn drop_page_cache() -> Result<(), SystemError> {
    nix::unistd::sync();
    fs::write(DROP_CACHES, DROP_ALL).map_err(|source| SystemError::PageCache { file: DROP_CACHES, source })
}
