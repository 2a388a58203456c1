//! Locks on a backup directory. Each is held until its file is dropped.
//!
//! One writer (`create`, `prune`) runs at a time. Readers (`restore`, `verify`) run beside it, except while it deletes.

use std::fs::{File, TryLockError};
use std::io;
use std::os::unix::fs::OpenOptionsExt;

use super::directory::BackupDirectory;
use crate::cli::output::{Failure, console};

/// Locked exclusively by the writer, also by one of an earlier version.
const WRITER: &str = "lock";
/// Locked shared by readers, and exclusively by a writer that deletes.
const READERS: &str = "readers";

/// Locks out other writers. Fails if one is running.
pub(super) fn lock_for_writing(directory: &BackupDirectory) -> Result<File, Failure> {
    let busy = || directory.failure("another backup command is using it; try again when that has finished");
    let lock = try_lock(directory, WRITER)?.ok_or_else(busy)?;
    open_or_create(directory, READERS)?;
    Ok(lock)
}

/// Locks out readers. Returns `None` if one is running.
pub(super) fn try_lock_for_deleting(directory: &BackupDirectory) -> Result<Option<File>, Failure> {
    try_lock(directory, READERS)
}

/// Locks out deletions, and waits for one in progress. Needs no write access.
///
/// Only warns if the lock is unavailable: a reader that loses a blob to a deletion fails, and destroys nothing.
pub(super) fn lock_for_reading(directory: &BackupDirectory) -> Option<File> {
    let root = directory.root();
    let lock = || -> io::Result<Option<File>> {
        // A directory that only earlier versions have written has no lock for readers.
        let Some(path) = [READERS, WRITER].map(|name| root.join(name)).into_iter().find(|path| path.exists()) else {
            return Ok(None);
        };
        let file = File::open(path)?;
        match file.try_lock_shared() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => {
                console::message(format_args!("cairn: backup: waiting for another command in {}", root.display()));
                file.lock_shared()?;
            }
            Err(TryLockError::Error(error)) => return Err(error),
        }
        Ok(Some(file))
    };
    lock().unwrap_or_else(|error| {
        console::message(format_args!("cairn: backup: cannot lock {}: {error}; continuing", root.display()));
        None
    })
}

fn open_or_create(directory: &BackupDirectory, name: &str) -> Result<File, Failure> {
    let path = directory.root().join(name);
    File::options()
        .write(true)
        .create(true)
        .truncate(false)
        .mode(0o600)
        .open(&path)
        .map_err(Failure::file("open", path))
}

fn try_lock(directory: &BackupDirectory, name: &str) -> Result<Option<File>, Failure> {
    let file = open_or_create(directory, name)?;
    match file.try_lock() {
        Ok(()) => Ok(Some(file)),
        Err(TryLockError::WouldBlock) => Ok(None),
        Err(TryLockError::Error(error)) => Err(Failure::file("lock", directory.root().join(name))(error)),
    }
}

#[cfg(test)]
mod tests {
    use super::{BackupDirectory, lock_for_reading, lock_for_writing, try_lock_for_deleting};

    #[test]
    fn a_writer_excludes_writers_and_a_reader_excludes_only_deletions() {
        let root = tempfile::tempdir().unwrap();
        let directory = BackupDirectory::new(root.path());
        let _writer = lock_for_writing(&directory).unwrap();
        assert!(lock_for_writing(&directory).unwrap_err().to_string().contains("another backup"));
        assert!(try_lock_for_deleting(&directory).unwrap().is_some());
        let _readers = [lock_for_reading(&directory).unwrap(), lock_for_reading(&directory).unwrap()];
        assert!(try_lock_for_deleting(&directory).unwrap().is_none());
    }
}
