//! Accounts for the space of cache files, and evicts the least recently used ones.

use std::fs::Metadata;
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::sync::Arc;

use tokio::time::Instant;

use super::cell_address::{CellAddress, FileId};
use super::directory::Directory;
use super::metrics::METRICS;
use crate::cache::WeightedLru;

/// Maximum number of files. Each takes about 100 bytes of memory.
const FILES_LIMIT: usize = 7_000_000;
/// Usual allocation unit of a file system.
const BLOCK_BYTES: u64 = 4096;
/// Space charged for a file's inode and directory entry.
const FILE_OVERHEAD_BYTES: u64 = 512;
/// The cache leaves 1/`RESERVE_SHARE` of its file system free, up to [`RESERVE_LIMIT_BYTES`].
const RESERVE_SHARE: u64 = 20;
const RESERVE_LIMIT_BYTES: u64 = 1 << 30;
/// Reads update the modification time of a file once per interval.
const TOUCH_INTERVAL_S: u64 = 60;

/// The files of a locked directory, in order of use.
pub(super) struct Index {
    directory: Arc<Directory>,
    files: WeightedLru<FileId, Entry>,
    limit_bytes: u64,
    loaded: Instant,
}

struct Entry {
    /// Seconds after [`Index::loaded`] from which a read updates the modification time.
    next_touch_s: u64,
}

impl Index {
    /// Lists the directory, and orders its files by modification time.
    pub(super) fn load(directory: Arc<Directory>, limit_bytes: u64) -> io::Result<Self> {
        let mut found = Vec::new();
        directory.scan(|id, file| found.push((file.mtime(), file.mtime_nsec(), id, allocated_bytes(file, 0))))?;
        found.sort_unstable();
        let mut index = Self { directory, files: WeightedLru::default(), limit_bytes, loaded: Instant::now() };
        for (_, _, id, bytes) in found {
            index.set_size(id, bytes);
        }
        Ok(index)
    }

    pub(super) fn used_bytes(&self) -> u64 {
        self.files.bytes() + self.files.len() as u64 * FILE_OVERHEAD_BYTES
    }

    pub(super) fn mark_used(&mut self, id: FileId) -> io::Result<()> {
        let now_s = self.loaded.elapsed().as_secs();
        let Some(entry) = self.files.promote(&id).filter(|entry| entry.next_touch_s <= now_s) else { return Ok(()) };
        entry.next_touch_s = now_s + TOUCH_INTERVAL_S;
        self.directory.touch(id)
    }

    /// Frees space for a cell and writes it. Fails with `NotFound` if the directory was deleted.
    pub(super) fn store(&mut self, cell: &CellAddress, payload: Vec<u8>) -> io::Result<()> {
        let length = cell.length as u64;
        self.files.promote(&cell.file);
        // A record may begin and end within a block.
        self.free_space(length + 2 * BLOCK_BYTES + FILE_OVERHEAD_BYTES)?;
        let expected = self.files.bytes_of(&cell.file) + length;
        match self.directory.write(cell, payload) {
            Ok(file) => {
                self.set_size(cell.file, allocated_bytes(&file, expected));
                METRICS.written_bytes.inc_by(length);
                Ok(())
            }
            Err(error) => {
                // The file may be unusable, or hold a part of the record.
                self.remove(cell.file)?;
                // A quota or a lack of inodes does not show in the free space.
                if matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded) {
                    self.evict()?;
                }
                Err(error)
            }
        }
    }

    /// Evicts files until `bytes` more fit within all limits.
    pub(super) fn free_space(&mut self, bytes: u64) -> io::Result<()> {
        let (available, total) = self.directory.space()?;
        let reserve = (total / RESERVE_SHARE).min(RESERVE_LIMIT_BYTES);
        let limit = self.used_bytes().saturating_add(available).saturating_sub(reserve).min(self.limit_bytes);
        while self.used_bytes() + bytes > limit || self.files.len() >= FILES_LIMIT {
            self.evict()?;
        }
        Ok(())
    }

    fn evict(&mut self) -> io::Result<()> {
        let oldest = self.files.iter().next().map(|(id, _)| *id);
        self.remove(oldest.ok_or_else(|| io::Error::other("its disk is nearly full, or its size is below one cell"))?)
    }

    fn remove(&mut self, id: FileId) -> io::Result<()> {
        // A file that cannot be removed keeps its space, but must not block the next eviction.
        self.files.promote(&id);
        self.directory.remove(id)?;
        self.files.pop(&id);
        Ok(())
    }

    fn set_size(&mut self, id: FileId, bytes: u64) {
        self.files.put(id, Entry { next_touch_s: 0 }, bytes);
    }
}

/// Returns the space of a file into which `written` bytes were stored. ZFS reports new blocks late, and XFS includes
/// temporary ones after the end.
fn allocated_bytes(file: &Metadata, written: u64) -> u64 {
    (file.blocks() * 512).max(written).min(file.len()).next_multiple_of(BLOCK_BYTES)
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};
    use std::path::{Path, PathBuf};
    use std::sync::Arc;
    use std::time::UNIX_EPOCH;

    use super::{CellAddress, Directory, FileId, Index};

    const LENGTH: usize = 64 << 10;
    /// Space for three cells, but not for four.
    const LIMIT_BYTES: u64 = 240 << 10;

    fn cell(file: FileId) -> CellAddress {
        CellAddress { file, offset: 0, length: LENGTH }
    }

    fn load(parent: &Path, limit_bytes: u64, new_files: &[FileId]) -> Index {
        let mut index = Index::load(Arc::new(Directory::open(parent).unwrap()), limit_bytes).unwrap();
        index.free_space(0).unwrap();
        for file in new_files {
            index.store(&cell(*file), vec![7; LENGTH]).unwrap();
        }
        index
    }

    fn path(parent: &Path, file: FileId) -> PathBuf {
        fs::read_dir(parent).unwrap().next().unwrap().unwrap().path().join(format!("{file:032x}"))
    }

    fn hits(index: &Index) -> Vec<FileId> {
        (1..=4).filter(|file| index.directory.read(&[cell(*file)]).is_ok_and(|cells| cells[0].is_some())).collect()
    }

    #[test]
    fn least_recently_used_files_are_evicted_also_after_a_restart() {
        let parent = tempfile::tempdir().unwrap();
        let mut index = load(parent.path(), LIMIT_BYTES, &[1, 2, 3]);
        index.mark_used(1).unwrap();
        index.store(&cell(4), vec![7; LENGTH]).unwrap();
        assert_eq!(hits(&index), [1, 3, 4]);
        for file in [1, 3, 4] {
            File::open(path(parent.path(), file)).unwrap().set_modified(UNIX_EPOCH).unwrap();
        }
        index.mark_used(3).unwrap();
        assert_eq!(hits(&load(parent.path(), LIMIT_BYTES / 3, &[])), [3]);
    }

    #[test]
    fn misplaced_and_torn_records_are_misses() {
        let parent = tempfile::tempdir().unwrap();
        let index = load(parent.path(), LIMIT_BYTES, &[1]);
        let record = fs::read(path(parent.path(), 1)).unwrap();
        fs::write(path(parent.path(), 1), record.repeat(2)).unwrap();
        fs::write(path(parent.path(), 2), &record).unwrap();
        assert_eq!(hits(&index), [1]);
        let second = CellAddress { offset: record.len() as u64, ..cell(1) };
        assert!(index.directory.read(&[cell(1), second]).unwrap()[1].is_none());
        fs::write(path(parent.path(), 1), &record[..LENGTH]).unwrap();
        assert!(hits(&index).is_empty());
    }
}
