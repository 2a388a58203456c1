//! The table of open file and directory handles.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::RwLock;
use tokio::sync::Notify;

use crate::filesystem::inodes::{Reader, WriterRecord};
use crate::filesystem::names::DirectoryReader;
use crate::filesystem::posix::{FsError, Inode};
use crate::filesystem::writing::{HandleRole, WriteSession};

/// An open file or directory.
pub(crate) enum Handle {
    /// A read-only file handle.
    Reader {
        /// The inode through which the file was opened.
        inode: Inode,
        /// The reader's state, shared with the inode table.
        reader: Arc<Reader>,
        /// The write session that was active when the handle was opened, if any.
        session: Option<Arc<WriteSession>>,
    },
    /// A writable file handle.
    Writer(Writer),
    /// A directory handle.
    Directory(Box<DirectoryReader>),
}

impl Handle {
    /// Returns the state of a writable handle. Fails for any other handle.
    pub(crate) const fn writer(&self) -> Result<&Writer, FsError> {
        if let Self::Writer(writer) = self { Ok(writer) } else { Err(FsError::BadHandle) }
    }
}

/// A writable handle.
pub(crate) struct Writer {
    pub(crate) session: Arc<WriteSession>,
    /// The inode through which the file was opened. The session may later move to another inode.
    pub(crate) inode: Inode,
    pub(crate) usage: WriterRecord,
    pub(crate) role: HandleRole,
}

/// The open handles, indexed by handle number.
pub(crate) struct HandleTable {
    next: AtomicU64,
    handles: RwLock<HashMap<u64, Arc<Handle>>>,
    /// Notified when the last handle is closed.
    emptied: Notify,
}

impl HandleTable {
    pub(crate) fn new() -> Self {
        Self { next: AtomicU64::new(1), handles: RwLock::new(HashMap::new()), emptied: Notify::new() }
    }

    pub(crate) fn add(&self, handle: Handle) -> u64 {
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        self.handles.write().insert(number, Arc::new(handle));
        number
    }

    /// Returns a number that is above those of all open handles.
    pub(crate) fn next_number(&self) -> u64 {
        self.next.load(Ordering::Relaxed)
    }

    pub(crate) fn get(&self, number: u64) -> Result<Arc<Handle>, FsError> {
        self.handles.read().get(&number).cloned().ok_or(FsError::BadHandle)
    }

    pub(crate) fn remove(&self, number: u64) -> Result<Arc<Handle>, FsError> {
        let mut handles = self.handles.write();
        let removed = handles.remove(&number);
        if handles.is_empty() {
            self.emptied.notify_waiters();
        }
        removed.ok_or(FsError::BadHandle)
    }

    pub(crate) fn count(&self) -> usize {
        self.handles.read().len()
    }

    /// Waits until no handle is open.
    pub(crate) async fn all_closed(&self) {
        loop {
            // Register before checking, so that no notification is missed.
            let emptied = self.emptied.notified();
            if self.count() == 0 {
                return;
            }
            emptied.await;
        }
    }
}
