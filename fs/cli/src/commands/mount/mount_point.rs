use std::path::{Path, PathBuf};

use cairn_mount::fuse::{is_disconnected, mounted_at};

use super::failure::MountFailure;

/// Returns the canonical path of a mount point, as in the mount table. For a stale mount, resolves only the parent
/// directory.
pub(crate) fn mount_point(path: &Path) -> Result<PathBuf, MountFailure> {
    let path = std::path::absolute(path).map_err(MountFailure::file("resolve", path))?;
    match path.canonicalize() {
        Ok(real) => Ok(real),
        Err(error) if is_disconnected(&error) => match (path.parent(), path.file_name()) {
            (Some(directory), Some(name)) => {
                Ok(directory.canonicalize().map_err(MountFailure::file("resolve", directory))?.join(name))
            }
            _ => Ok(path),
        },
        Err(error) => Err(MountFailure::file("resolve", path)(error)),
    }
}

/// Returns true if `path` is a stale FUSE mount whose process has exited.
pub(crate) fn is_stale_mount(path: &Path) -> bool {
    std::fs::metadata(path).is_err_and(|error| is_disconnected(&error))
}

/// Returns true if Cairn is mounted at the canonical `path`, even if the mount is stale.
pub(crate) fn is_mounted(path: &Path) -> Result<bool, MountFailure> {
    Ok(mounted_at(path).map_err(MountFailure::MountTable)?.is_some_and(|entry| entry.is_cairn()))
}

#[cfg(test)]
mod tests {
    use super::{is_stale_mount, mount_point};
    use std::path::Path;

    #[test]
    fn mount_point_is_canonicalized() {
        let directory = tempfile::tempdir().unwrap();
        let real = directory.path().canonicalize().unwrap().join("real");
        std::fs::create_dir(&real).unwrap();
        std::os::unix::fs::symlink(&real, directory.path().join("link")).unwrap();
        assert_eq!(mount_point(&directory.path().join("link/../link/.")).unwrap(), real);
        assert!(!is_stale_mount(&real));
    }

    #[test]
    fn missing_directory_is_reported_by_name() {
        let failure = mount_point(Path::new("/no/such/directory")).unwrap_err();
        assert!(failure.to_string().contains("/no/such/directory"), "{failure}");
    }
}
