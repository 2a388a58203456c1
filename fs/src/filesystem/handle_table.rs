//! Open handles.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::RwLock;
use tokio::sync::Notify;

use super::blob_store::BlobStore;
use super::directory_reader::DirectoryReader;
use super::kernel_pages::WriterUse;
use super::reader::Reader;
use super::session::WriteSession;
use super::{FsError, Inode};

/// An open file or directory.
pub(super) enum Handle<S: BlobStore> {
    /// It only reads.
    Reader {
        /// The inode that it was opened by.
        inode: Inode,
        /// What it reads.
        reader: Arc<Reader<S::Blob>>,
        /// The file as it is being written here, if it was when this was opened.
        session: Option<Arc<WriteSession<S>>>,
    },
    /// It writes.
    Writer(Writer<S>),
    /// The directory.
    Directory(DirectoryReader<S>),
}

/// A writable handle.
pub(super) struct Writer<S: BlobStore> {
    pub(super) session: Arc<WriteSession<S>>,
    /// The inode that it was opened by. The session may move to another.
    pub(super) inode: Inode,
    pub(super) usage: WriterUse,
}

/// Handles by number.
pub(super) struct HandleTable<S: BlobStore> {
    next: AtomicU64,
    handles: RwLock<HashMap<u64, Arc<Handle<S>>>>,
    /// Told when the last handle is closed.
    emptied: Notify,
}

impl<S: BlobStore> HandleTable<S> {
    pub(super) fn new() -> Self {
        Self { next: AtomicU64::new(1), handles: RwLock::new(HashMap::new()), emptied: Notify::new() }
    }

    pub(super) fn add(&self, handle: Handle<S>) -> u64 {
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        self.handles.write().insert(number, Arc::new(handle));
        number
    }

    pub(super) fn get(&self, number: u64) -> Result<Arc<Handle<S>>, FsError> {
        self.handles.read().get(&number).cloned().ok_or(FsError::BadHandle)
    }

    pub(super) fn remove(&self, number: u64) -> Result<Arc<Handle<S>>, FsError> {
        let mut handles = self.handles.write();
        let removed = handles.remove(&number);
        if handles.is_empty() {
            self.emptied.notify_waiters();
        }
        removed.ok_or(FsError::BadHandle)
    }

    pub(super) fn count(&self) -> usize {
        self.handles.read().len()
    }

    /// Returns when no handle is open.
    pub(super) async fn all_closed(&self) {
        loop {
            // Hears of what happens from here on, so that nothing is missed between look and wait.
            let emptied = self.emptied.notified();
            if self.count() == 0 {
                return;
            }
            emptied.await;
        }
    }
}
