use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

use nix::sys::stat::{major, minor};

use super::error::{DeviceError, io_error};

/// Position of the number of completed writes in a block device's `stat` file.
const COMPLETED_WRITES_FIELD: usize = 4;

/// A check that a device is still mounted and can sync. It rewrites one byte of the device's lock file.
pub(crate) struct Probe {
    dir: PathBuf,
    /// The file system and inode of `dir` when the device was opened.
    file_system: u64,
    inode: u64,
    file: File,
}

impl Probe {
    pub(super) fn open(dir: &Path, lock_file: &Path) -> Result<Self, DeviceError> {
        let metadata = fs::metadata(dir).map_err(io_error(dir))?;
        let file = File::options().write(true).open(lock_file).map_err(io_error(lock_file))?;
        Ok(Self { dir: dir.to_owned(), file_system: metadata.dev(), inode: metadata.ino(), file })
    }

    /// Fails if the path leads to another directory, or if a write or sync fails. Blocks on disk I/O.
    pub(crate) fn check(&self) -> Result<(), DeviceError> {
        self.check_directory().and_then(|()| self.check_sync()).map_err(io_error(&self.dir))
    }

    /// Fails if the path leads to another directory. The kernel has cached the path, so this wakes no disk.
    pub(crate) fn check_mount(&self) -> Result<(), DeviceError> {
        self.check_directory().map_err(io_error(&self.dir))
    }

    pub(crate) fn file_system(&self) -> u64 {
        self.file_system
    }

    /// Returns the number of writes that the disk has completed for any process, or `None` if the file system is not
    /// on a single block device. Does not access the disk.
    pub(crate) fn completed_writes(&self) -> Option<u64> {
        let path = format!("/sys/dev/block/{}:{}/stat", major(self.file_system), minor(self.file_system));
        fs::read_to_string(path).ok()?.split_whitespace().nth(COMPLETED_WRITES_FIELD)?.parse().ok()
    }

    fn check_directory(&self) -> io::Result<()> {
        match fs::metadata(&self.dir) {
            Ok(found) if (found.dev(), found.ino()) == (self.file_system, self.inode) => Ok(()),
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
            _ => Err(io::Error::other("the directory was unmounted, moved or deleted")),
        }
    }

    fn check_sync(&self) -> io::Result<()> {
        match self.file.write_all_at(b"\n", 0).and_then(|()| self.file.sync_data()) {
            // A full disk still serves reads and deletions.
            Err(error) if matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded) => Ok(()),
            synced => synced,
        }
    }
}
