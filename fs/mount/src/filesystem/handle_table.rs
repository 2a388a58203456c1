//! The table of open file and directory handles.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::RwLock;
use tokio::sync::Notify;

use super::blob_store::BlobStore;
use super::directory_reader::DirectoryReader;
use super::kernel_pages::WriterRecord;
use super::reader::Reader;
use super::session::{HandleRole, WriteSession};
use super::{FsError, Inode};

/// An open file or directory.
pub(super) enum Handle<S: BlobStore> {
    /// A read-only file handle.
    Reader {
        /// The inode through which the file was opened.
        inode: Inode,
        /// The reader's state, shared with the inode table.
        reader: Arc<Reader<S::Blob>>,
        /// The write session that was active when the handle was opened, if any.
        session: Option<Arc<WriteSession<S>>>,
    },
    /// A writable file handle.
    Writer(Writer<S>),
    /// A directory handle.
    Directory(Box<DirectoryReader<S>>),
}

/// A writable handle.
pub(super) struct Writer<S: BlobStore> {
    pub(super) session: Arc<WriteSession<S>>,
    /// The inode through which the file was opened. The session may later move to another inode.
    pub(super) inode: Inode,
    pub(super) usage: WriterRecord,
    pub(super) role: HandleRole,
    /// The lack of space that ended this handle's changes but left the session intact.
    pub(super) refusal: OnceLock<FsError>,
}

impl<S: BlobStore> Writer<S> {
    /// Fails if a change through this handle was refused. A later change would leave a gap in the program's output.
    pub(super) fn check_refusal(&self) -> Result<(), FsError> {
        self.refusal.get().cloned().map_or(Ok(()), Err)
    }

    /// Makes `error` permanent: for this handle if the session has appends that outlive it, and otherwise for the session.
    pub(super) fn fail(&self, error: &FsError) {
        if error.is_no_space() && self.session.has_appends_to_keep() {
            self.refusal.get_or_init(|| error.clone());
        } else if self.refusal.get() != Some(error) {
            self.session.fail(error);
        }
    }
}

/// The open handles, indexed by handle number.
pub(super) struct HandleTable<S: BlobStore> {
    next: AtomicU64,
    handles: RwLock<HashMap<u64, Arc<Handle<S>>>>,
    /// Notified when the last handle is closed.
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

    /// Waits until no handle is open.
    pub(super) async fn all_closed(&self) {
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
