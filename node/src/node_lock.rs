use std::fs::File;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use cairn_disk::create_data_dir;
use parking_lot::Mutex;

use crate::devices::{NODE_LOCK, lock};
use crate::identity::{IDENTITY_FILE, IdentityError, io_error};

/// The lock on the node directory. It is released while the directory's disk is offline, because an open file would
/// prevent the unmount. The locks of the online devices exclude a second process meanwhile.
#[derive(Debug)]
pub(crate) struct NodeLock {
    dir: PathBuf,
    state: Mutex<LockState>,
}

#[derive(Debug)]
enum LockState {
    Held {
        _file: File,
        file_system: u64,
    },
    /// Holds the index of the offline device that shares the directory's disk.
    AwaitsDevice(usize),
    Released,
}

// Each change of the state is one assignment, which a panic cannot interrupt. The public `NodeDirectory` needs this.
impl std::panic::RefUnwindSafe for NodeLock {}

impl NodeLock {
    /// Creates the directory if necessary, and locks it.
    pub(crate) fn acquire(dir: &Path) -> Result<Self, IdentityError> {
        create_data_dir(dir).map_err(io_error(dir))?;
        Ok(Self { dir: dir.to_owned(), state: Mutex::new(lock_dir(dir)?) })
    }

    /// Releases the lock until `device` returns, if the directory is on the file system `failed`.
    pub(crate) fn release_if_on(&self, failed: u64, device: usize) {
        let mut state = self.state.lock();
        if matches!(*state, LockState::Held { file_system, .. } if file_system == failed) {
            *state = LockState::AwaitsDevice(device);
        }
    }

    /// Locks the directory again if it was released for `device`. Blocks on disk I/O.
    pub(crate) fn reacquire(&self, device: usize) -> Result<(), IdentityError> {
        if matches!(*self.state.lock(), LockState::AwaitsDevice(awaited) if awaited == device) {
            // No lock file may be created beneath a mount point.
            let identity = self.dir.join(IDENTITY_FILE);
            identity.metadata().map_err(io_error(&identity))?;
            let held = lock_dir(&self.dir)?;
            *self.state.lock() = held;
        }
        Ok(())
    }

    pub(crate) fn release(&self) {
        *self.state.lock() = LockState::Released;
    }
}

fn lock_dir(dir: &Path) -> Result<LockState, IdentityError> {
    let path = dir.join(NODE_LOCK);
    let file = lock(&path).map_err(io_error(&path))?.ok_or_else(|| IdentityError::Locked(dir.to_owned()))?;
    Ok(LockState::Held { file_system: file.metadata().map_err(io_error(&path))?.dev(), _file: file })
}
