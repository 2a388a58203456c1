//! Disk usage of a directory tree, as `du` measures it.

use std::collections::HashSet;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// The unit of `st_blocks`, which is independent of the file system's block size.
const STAT_BLOCK_BYTES: u64 = 512;

/// Returns the bytes allocated to a file or directory tree. Files that disappear during the walk are skipped, and
/// hard-linked files are counted once.
///
/// # Panics
/// Panics if the tree cannot be read for any other reason.
#[must_use]
pub fn allocated_bytes(path: &Path) -> u64 {
    walk(path, &mut HashSet::new()).unwrap_or_else(|error| panic!("cannot measure {}: {error}", path.display()))
}

/// Sums the allocated bytes below `path`. `seen` holds the hard-linked files that have already been counted.
fn walk(path: &Path, seen: &mut HashSet<(u64, u64)>) -> io::Result<u64> {
    let Some(metadata) = ignore_not_found(fs::symlink_metadata(path))? else { return Ok(0) };
    if !metadata.is_dir() && metadata.nlink() > 1 && !seen.insert((metadata.dev(), metadata.ino())) {
        return Ok(0);
    }
    let mut bytes = metadata.blocks() * STAT_BLOCK_BYTES;
    if metadata.is_dir() {
        let Some(entries) = ignore_not_found(fs::read_dir(path))? else { return Ok(0) };
        for entry in entries {
            bytes += walk(&entry?.path(), seen)?;
        }
    }
    Ok(bytes)
}

fn ignore_not_found<T>(found: io::Result<T>) -> io::Result<Option<T>> {
    match found {
        Ok(found) => Ok(Some(found)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::allocated_bytes;
    use std::fs::{self, File};

    #[test]
    fn counts_allocated_blocks_but_not_holes() {
        let directory = tempfile::tempdir().unwrap();
        let before = allocated_bytes(directory.path());
        File::create(directory.path().join("hole")).unwrap().set_len(1 << 30).unwrap();
        fs::create_dir(directory.path().join("inner")).unwrap();
        let full = directory.path().join("inner/full");
        fs::write(&full, vec![7; 1 << 20]).unwrap();
        File::open(&full).unwrap().sync_all().unwrap();
        let grown = allocated_bytes(directory.path()) - before;
        assert!((1 << 20..2 << 20).contains(&grown), "grew by {grown}");
    }

    #[test]
    fn hard_links_are_counted_once() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("file");
        fs::write(&file, vec![7; 1 << 20]).unwrap();
        File::open(&file).unwrap().sync_all().unwrap();
        let before = allocated_bytes(directory.path());
        fs::hard_link(&file, directory.path().join("other")).unwrap();
        let grown = allocated_bytes(directory.path()) - before;
        assert!(grown < 1 << 20, "grew by {grown}");
    }

    #[test]
    fn missing_path_uses_zero_bytes() {
        let directory = tempfile::tempdir().unwrap();
        assert_eq!(allocated_bytes(&directory.path().join("gone")), 0);
    }
}
