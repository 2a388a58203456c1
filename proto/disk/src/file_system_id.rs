//! Identifies a file system across the processes and containers of all hosts.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::{fs, io};

const BOOT_ID_FILE: &str = "/proc/sys/kernel/random/boot_id";

/// Returns a text that is equal only for paths on one file system of one running kernel.
pub fn file_system_id(path: &Path) -> io::Result<String> {
    Ok(format!("{}/{}", fs::read_to_string(BOOT_ID_FILE)?.trim(), fs::metadata(path)?.dev()))
}
