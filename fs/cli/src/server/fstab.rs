//! Detection of a disk that `/etc/fstab` lists but that is not mounted.

use std::path::{Path, PathBuf};
use std::{fs, io};

/// Returns the mount point at or above `path` whose file system is configured but not mounted, if any.
pub(super) fn missing_mount(path: &Path) -> io::Result<Option<PathBuf>> {
    let configured = match fs::read("/etc/fstab") {
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::PermissionDenied) => {
            return Ok(None);
        }
        configured => configured?,
    };
    let mounted = mount_points(&fs::read("/proc/self/mounts")?);
    // The kernel lists mount points with symbolic links resolved.
    let is_mounted = |point: &Path| point.canonicalize().is_ok_and(|point| mounted.contains(&point));
    let above =
        mount_points(&configured).into_iter().filter(|point| point.parent().is_some() && path.starts_with(point));
    Ok(above.max().filter(|point| !is_mounted(point)))
}

fn mount_points(table: &[u8]) -> Vec<PathBuf> {
    let table = String::from_utf8_lossy(table);
    let entries = table.lines().filter(|line| !line.trim_start().starts_with('#'));
    entries.filter_map(|line| line.split_whitespace().nth(1)).map(|point| point.replace("\\040", " ").into()).collect()
}
