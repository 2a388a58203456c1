use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};

use super::durable_files::{create_dir, create_dirs, empty_dir, rename_dir};

/// Advice appended to errors about a missing or damaged part of the data directory.
pub(crate) const IF_LOST: &str = "If it is lost, remove this master (`cairn master remove`) and add a replacement \
                                  with a new id and an empty directory";

/// A master's data directory, locked against other processes.
///
/// - `identity.toml`: the master's identity.
/// - `log/`: the Raft log.
/// - `state/<number>/`: the state; the highest number is current.
/// - `snapshots/`, `incoming/`: outgoing and incoming snapshots, emptied at startup.
/// - `reserve`: space reserved for starting on a nearly full disk.
/// - The [`Marker`](super::marker::Marker) files.
#[derive(Debug)]
pub(crate) struct StoreDirectory {
    root: PathBuf,
    _lock: File,
}

/// Error opening a master's data directory.
#[derive(Debug, thiserror::Error)]
pub enum DirectoryError {
    /// Another process holds the directory lock.
    #[error("{} is in use by another process: stop it first", dir.display())]
    InUse {
        /// The directory.
        dir: PathBuf,
    },
    /// The directory cannot be created or read.
    #[error("cannot use {}: {source}", dir.display())]
    Unusable {
        /// The directory.
        dir: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
}

impl StoreDirectory {
    /// Locks the directory, creating it and its subdirectories if necessary.
    pub(crate) fn lock(root: &Path) -> Result<Self, DirectoryError> {
        let unusable = |source| DirectoryError::Unusable { dir: root.to_owned(), source };
        create_dirs(root).map_err(unusable)?;
        let lock = File::create(root.join("lock")).map_err(unusable)?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => return Err(DirectoryError::InUse { dir: root.to_owned() }),
            Err(TryLockError::Error(source)) => return Err(unusable(source)),
        }
        let directory = Self { root: root.to_owned(), _lock: lock };
        directory.prepare().map_err(unusable)?;
        Ok(directory)
    }

    /// Wraps an I/O error as [`DirectoryError::Unusable`].
    pub(crate) fn unusable(&self, source: io::Error) -> DirectoryError {
        DirectoryError::Unusable { dir: self.root.clone(), source }
    }

    /// Replaces the closed log with the complete, synced directory `rebuilt`. A crash leaves the old log or the new one.
    pub(crate) fn replace_log(&self, rebuilt: &Path) -> io::Result<()> {
        rename_dir(&self.log(), &self.replaced_log())?;
        rename_dir(rebuilt, &self.log())?;
        self.finish_log_replacement()
    }

    /// Deletes a replaced log, or restores it if its successor is not in place.
    fn finish_log_replacement(&self) -> io::Result<()> {
        if !self.replaced_log().try_exists()? {
            Ok(())
        } else if self.log().join("CURRENT").try_exists()? {
            fs::remove_dir_all(self.replaced_log())
        } else {
            rename_dir(&self.replaced_log(), &self.log())
        }
    }

    fn replaced_log(&self) -> PathBuf {
        self.root.join("log.replaced")
    }

    fn prepare(&self) -> io::Result<()> {
        self.finish_log_replacement()?;
        for dir in [self.log(), self.state(), self.snapshots(), self.incoming()] {
            create_dir(&dir)?;
        }
        empty_dir(&self.snapshots())?;
        empty_dir(&self.incoming())
    }

    pub(crate) fn root(&self) -> &Path {
        &self.root
    }

    pub(crate) fn log(&self) -> PathBuf {
        self.root.join("log")
    }

    pub(crate) fn state(&self) -> PathBuf {
        self.root.join("state")
    }

    pub(crate) fn snapshots(&self) -> PathBuf {
        self.root.join("snapshots")
    }

    pub(crate) fn incoming(&self) -> PathBuf {
        self.root.join("incoming")
    }
}

#[cfg(test)]
mod tests {
    use super::{DirectoryError, StoreDirectory};

    #[test]
    fn directory_lock_is_exclusive_until_dropped() {
        let dir = tempfile::tempdir().unwrap();
        let taken = StoreDirectory::lock(dir.path()).unwrap();
        assert!(matches!(StoreDirectory::lock(dir.path()), Err(DirectoryError::InUse { .. })));
        drop(taken);
        StoreDirectory::lock(dir.path()).unwrap();
    }

    #[test]
    fn interrupted_log_replacement_leaves_one_log() {
        for logs in [&["log.replaced"][..], &["log", "log.replaced"]] {
            let dir = tempfile::tempdir().unwrap();
            for log in logs {
                std::fs::create_dir(dir.path().join(log)).unwrap();
                std::fs::write(dir.path().join(log).join("CURRENT"), log).unwrap();
            }
            let taken = StoreDirectory::lock(dir.path()).unwrap();
            assert_eq!(std::fs::read_to_string(taken.log().join("CURRENT")).unwrap(), logs[0]);
            assert!(!taken.replaced_log().exists());
        }
    }

    #[test]
    fn partial_snapshots_are_deleted_at_startup() {
        let dir = tempfile::tempdir().unwrap();
        drop(StoreDirectory::lock(dir.path()).unwrap());
        std::fs::create_dir(dir.path().join("incoming/half")).unwrap();
        std::fs::write(dir.path().join("incoming/half/CURRENT"), b"x").unwrap();
        let taken = StoreDirectory::lock(dir.path()).unwrap();
        assert_eq!(std::fs::read_dir(taken.incoming()).unwrap().count(), 0);
    }
}
