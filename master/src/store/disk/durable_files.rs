//! File system helpers for the data directory: durable directory changes, removal and free space.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use cairn_disk::{DATA_DIR_MODE, Inodes, parent_of, sync_dir};
use nix::sys::statvfs::statvfs;

/// Creates an owner-only directory and syncs its parent. Does nothing if the directory exists.
pub(crate) fn create_dir(dir: &Path) -> io::Result<()> {
    match DirBuilder::new().mode(DATA_DIR_MODE).create(dir) {
        Ok(()) => sync_dir(parent_of(dir)),
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        Err(error) => Err(error),
    }
}

/// Like [`create_dir`], but also creates missing parent directories.
pub(crate) fn create_dirs(dir: &Path) -> io::Result<()> {
    let missing: Vec<_> = dir.ancestors().take_while(|dir| !dir.as_os_str().is_empty() && !dir.exists()).collect();
    missing.into_iter().rev().try_for_each(create_dir)
}

/// Renames a directory atomically within its parent, and syncs the parent.
pub(crate) fn rename_dir(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    sync_dir(parent_of(to))
}

/// Returns the free space of the file system that contains `dir`.
pub(crate) fn free_bytes(dir: &Path) -> io::Result<u64> {
    disk_space(dir).map(|(free_bytes, ..)| free_bytes)
}

/// Returns the free bytes, the total bytes and the inodes of the file system that contains `dir`.
#[allow(clippy::useless_conversion, reason = "the fields' widths differ between platforms")]
pub(crate) fn disk_space(dir: &Path) -> io::Result<(u64, u64, Inodes)> {
    let disk = statvfs(dir)?;
    let unit_bytes = u64::from(disk.fragment_size());
    Ok((u64::from(disk.blocks_available()) * unit_bytes, u64::from(disk.blocks()) * unit_bytes, Inodes::of(&disk)))
}

/// Removes a file if it exists. The removal is not synced.
pub(crate) fn remove_if_present(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Removes everything in a directory.
pub(crate) fn empty_dir(dir: &Path) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            fs::remove_dir_all(entry.path())?;
        } else {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;
    use std::path::Path;

    use super::{create_dirs, parent_of};

    #[test]
    fn create_dirs_creates_missing_parents() {
        let root = tempfile::tempdir().unwrap();
        let dir = root.path().join("a/b/c");
        create_dirs(&dir).unwrap();
        create_dirs(&dir).unwrap();
        assert_eq!(dir.metadata().unwrap().permissions().mode() & 0o777, 0o700);
        assert_eq!(parent_of(Path::new("data")), Path::new("."));
        assert_eq!(parent_of(Path::new("data/master-1")), Path::new("data"));
    }
}
