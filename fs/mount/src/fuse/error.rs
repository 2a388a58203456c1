use std::io;
use std::path::PathBuf;

use crate::filesystem::FsError;

/// An error from mounting or unmounting.
#[derive(Debug, thiserror::Error)]
pub enum MountError {
    /// The path is not a usable mount point.
    #[error("cannot mount at {path}: {why}")]
    BadPath {
        /// The mount point.
        path: PathBuf,
        /// The reason why the path is not usable.
        why: String,
    },
    /// The kernel or `fusermount3` refused to mount.
    #[error("cannot mount at {path}: {source}; mounting needs root or fusermount3, and /dev/fuse")]
    Mount {
        /// The mount point.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
    /// The directory's attributes could not be loaded from the store.
    #[error("cannot mount at {path}: {source}")]
    Store {
        /// The mount point.
        path: PathBuf,
        /// The error from the store.
        source: FsError,
    },
    /// Unmounting failed, and the directory is still mounted.
    #[error("cannot unmount {path}: {source}")]
    Unmount {
        /// The mount point.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
}
