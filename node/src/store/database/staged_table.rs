use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use cairn_disk::if_exists;
use parking_lot::Mutex;

use crate::fatal::FatalSignal;
use crate::store::error::StoreError;
use crate::store::format::key::Position;

/// The name of a table in a directory of its own.
const TABLE_NAME: &str = "table.sst";

/// The place of a table in the staging directory.
pub(crate) enum TablePath {
    File(PathBuf),
    /// A directory that contains only the table.
    Directory(PathBuf),
}

/// The file of a bulk table, from its creation to its ingestion. Dropping it deletes the file, unless it is kept.
pub(crate) struct StagedTable {
    pub(crate) path: TablePath,
    pub(crate) family: u32,
    /// The table's first row. It has no meaning for a pack.
    pub(crate) first: Position,
    pub(crate) fatal: FatalSignal,
    /// Changes only under the lock of the ingestion queue.
    pub(super) state: Mutex<TableState>,
    size_bytes: AtomicU64,
    /// The sum of `size_bytes` over the store's staged tables.
    staged_bytes: Arc<AtomicU64>,
    is_kept: AtomicBool,
}

#[derive(Clone)]
pub(super) enum TableState {
    New,
    /// A thread waits for the table's ingestion, which may be running.
    Queued,
    /// The last ingestion failed, and can be repeated.
    Failed(StoreError),
    /// The table was ingested or discarded.
    Ended,
}

impl TablePath {
    pub(crate) fn file(&self) -> PathBuf {
        match self {
            Self::File(file) => file.clone(),
            Self::Directory(dir) => dir.join(TABLE_NAME),
        }
    }

    pub(crate) fn directory(&self) -> Option<&Path> {
        match self {
            Self::File(_) => None,
            Self::Directory(dir) => Some(dir),
        }
    }

    /// Deletes what is left of the table. An ingestion has already moved the file.
    pub(crate) fn remove(&self) -> io::Result<()> {
        if_exists(std::fs::remove_file(self.file()))?;
        self.directory().map_or(Ok(()), |dir| if_exists(std::fs::remove_dir(dir)).map(drop))
    }
}

impl StagedTable {
    pub(crate) fn new(
        path: TablePath,
        family: u32,
        first: Position,
        staged_bytes: Arc<AtomicU64>,
        fatal: FatalSignal,
    ) -> Self {
        let (state, size_bytes, is_kept) = (Mutex::new(TableState::New), AtomicU64::new(0), AtomicBool::new(false));
        Self { path, family, first, fatal, state, size_bytes, staged_bytes, is_kept }
    }

    pub(crate) fn size_bytes(&self) -> u64 {
        self.size_bytes.load(Ordering::Relaxed)
    }

    /// Counts `bytes` as used space until the table is ingested or deleted.
    pub(crate) fn grow(&self, bytes: u64) {
        self.size_bytes.fetch_add(bytes, Ordering::Relaxed);
        self.staged_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Leaves the file to the next start if this value is dropped, because a chunk record may reference it.
    pub(super) fn keep(&self) {
        self.is_kept.store(true, Ordering::Relaxed);
    }

    pub(super) fn is_queued(&self) -> bool {
        matches!(*self.state.lock(), TableState::Queued)
    }

    pub(super) fn has_failed(&self) -> bool {
        matches!(*self.state.lock(), TableState::Failed(_))
    }

    pub(super) fn has_ended(&self) -> bool {
        matches!(*self.state.lock(), TableState::Ended)
    }

    /// Deletes what is left of the table, and releases its space.
    pub(super) fn remove(&self) {
        self.staged_bytes.fetch_sub(self.size_bytes.swap(0, Ordering::Relaxed), Ordering::Relaxed);
        if let Err(error) = self.path.remove() {
            tracing::warn!(path = %self.path.file().display(), %error, "cannot delete a staging file until restart");
        }
    }
}

impl Drop for StagedTable {
    fn drop(&mut self) {
        if !self.has_ended() && !*self.is_kept.get_mut() {
            self.remove();
        }
    }
}
