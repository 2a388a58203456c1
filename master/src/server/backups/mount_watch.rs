//! Detects that the file system of the backup directory was unmounted. Backups beneath its mount point would be on the
//! wrong disk, and the next mount would hide them.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use cairn_disk::if_exists;
use parking_lot::Mutex;

/// The mount point that last held the directory. A device number would change with each mount of a share.
#[derive(Debug, Default)]
pub(super) struct MountWatch {
    last: Mutex<Option<PathBuf>>,
}

impl MountWatch {
    /// Fails if the file system that held `dir` at an earlier call is unmounted. Blocks on disk I/O.
    pub(super) fn check(&self, dir: &Path) -> io::Result<()> {
        let mut last = self.last.lock();
        if let Some(point) = last.as_ref()
            && mount_point(point)? != *point
        {
            return Err(io::Error::other(format!(
                "{} is no longer mounted; mount it, or restart this master to use the disk beneath it",
                point.display()
            )));
        }
        *last = Some(mount_point(dir)?);
        Ok(())
    }
}

/// Returns the mount point of the file system on which `dir` is, or would be created.
fn mount_point(dir: &Path) -> io::Result<PathBuf> {
    let existing = std::path::absolute(dir)?.ancestors().find_map(|above| if_exists(above.canonicalize()).transpose());
    let mut point = existing.ok_or(io::ErrorKind::NotFound)??;
    let device = fs::metadata(&point)?.dev();
    while let Some(parent) = point.parent()
        && fs::metadata(parent)?.dev() == device
    {
        point.pop();
    }
    Ok(point)
}
