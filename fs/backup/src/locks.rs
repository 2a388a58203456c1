//! File locks on a backup directory. A lock is held until its `File` is dropped.
//!
//! One writer (`create`, `prune`) runs at a time. Readers (`restore`, `verify`) run concurrently with the writer,
//! except while it deletes.

use std::fs::{File, TryLockError};
use std::io;
use std::os::unix::fs::OpenOptionsExt;

use crate::directory::BackupDirectory;
use crate::error::BackupError;

/// Lock file that the writer holds exclusively.
const WRITER_LOCK_FILE: &str = "lock";
/// Lock file that readers hold shared, and that the writer holds exclusively while it deletes.
const READERS_LOCK_FILE: &str = "readers";

/// Acquires the writer lock. Fails if another writer holds it.
pub(crate) fn lock_for_writing(directory: &BackupDirectory) -> Result<File, BackupError> {
    let busy = || directory.error("another backup command is using the directory; retry when it has finished");
    let lock = try_lock(directory, WRITER_LOCK_FILE)?.ok_or_else(busy)?;
    open_or_create(directory, READERS_LOCK_FILE)?;
    Ok(lock)
}

/// Acquires the readers' lock exclusively. Returns `None` if a reader holds it.
pub(crate) fn try_lock_for_deleting(directory: &BackupDirectory) -> Result<Option<File>, BackupError> {
    try_lock(directory, READERS_LOCK_FILE)
}

/// Acquires a shared lock that blocks deletions, waiting for any deletion in progress. Needs no write access.
///
/// A failure to lock is only a warning: a reader whose blob is deleted fails, but destroys nothing.
pub(crate) fn lock_for_reading(directory: &BackupDirectory) -> Option<File> {
    let root = directory.root();
    let lock = || -> io::Result<Option<File>> {
        // A directory with only format 1 backups has no readers' lock file, so fall back to the writer lock.
        let Some(path) =
            [READERS_LOCK_FILE, WRITER_LOCK_FILE].map(|name| root.join(name)).into_iter().find(|path| path.exists())
        else {
            return Ok(None);
        };
        let file = File::open(path)?;
        match file.try_lock_shared() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => {
                directory
                    .notify(format_args!("backup: waiting for another backup command to unlock {}", root.display()));
                file.lock_shared()?;
            }
            Err(TryLockError::Error(error)) => return Err(error),
        }
        Ok(Some(file))
    };
    lock().unwrap_or_else(|error| {
        directory.notify(format_args!("backup: cannot lock {}: {error}; continuing", root.display()));
        None
    })
}

fn open_or_create(directory: &BackupDirectory, name: &str) -> Result<File, BackupError> {
    let path = directory.root().join(name);
    File::options()
        .write(true)
        .create(true)
        .truncate(false)
        .mode(0o600)
        .open(&path)
        .map_err(BackupError::file("open", path))
}

fn try_lock(directory: &BackupDirectory, name: &str) -> Result<Option<File>, BackupError> {
    let file = open_or_create(directory, name)?;
    match file.try_lock() {
        Ok(()) => Ok(Some(file)),
        Err(TryLockError::WouldBlock) => Ok(None),
        Err(TryLockError::Error(error)) => Err(BackupError::file("lock", directory.root().join(name))(error)),
    }
}

#[cfg(test)]
mod tests {
    use super::{BackupDirectory, lock_for_reading, lock_for_writing, try_lock_for_deleting};

    #[test]
    fn writer_lock_is_exclusive_and_readers_block_deletion() {
        let root = tempfile::tempdir().unwrap();
        let directory = BackupDirectory::new(root.path(), |_| ());
        let _writer = lock_for_writing(&directory).unwrap();
        assert!(lock_for_writing(&directory).unwrap_err().to_string().contains("another backup"));
        assert!(try_lock_for_deleting(&directory).unwrap().is_some());
        let _readers = [lock_for_reading(&directory).unwrap(), lock_for_reading(&directory).unwrap()];
        assert!(try_lock_for_deleting(&directory).unwrap().is_none());
    }
}
