//! The thread that makes all changes to the cache directory.

use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;

use super::cell_address::{CellAddress, FileId};
use super::directory::Directory;
use super::index::Index;
use super::metrics::METRICS;

/// Minimum time between two warnings about failed operations.
const WARNING_INTERVAL: Duration = Duration::from_mins(10);

/// A request to the writer.
#[derive(Debug)]
pub(super) enum Job {
    Store(CellAddress, Vec<u8>),
    MarkUsed(FileId),
}

impl Job {
    pub(super) fn memory_bytes(&self) -> usize {
        match self {
            Self::Store(cell, _) => size_of::<Self>() + cell.length,
            Self::MarkUsed(_) => size_of::<Self>(),
        }
    }
}

/// State that the writer shares with readers.
#[derive(Debug)]
pub(super) struct SharedState {
    /// The configured directory.
    pub(super) parent: PathBuf,
    pub(super) directory: ArcSwapOption<Directory>,
    /// Whether the writer has locked and scanned the directory.
    pub(super) is_indexed: AtomicBool,
    /// Memory of the unfinished jobs.
    pub(super) queued_bytes: watch::Sender<usize>,
    last_warning: Mutex<Option<Instant>>,
}

impl SharedState {
    pub(super) fn new(parent: PathBuf) -> Self {
        Self {
            parent,
            directory: ArcSwapOption::empty(),
            is_indexed: AtomicBool::new(false),
            queued_bytes: watch::Sender::new(0),
            last_warning: Mutex::new(None),
        }
    }

    /// Counts a failed operation, and logs it unless another was logged recently.
    pub(super) fn report(&self, action: &str, error: &io::Error) {
        METRICS.errors.inc();
        let mut last = self.last_warning.lock();
        if last.is_none_or(|last| last.elapsed() >= WARNING_INTERVAL) {
            *last = Some(Instant::now());
            drop(last);
            let directory = self.parent.display();
            tracing::warn!(%directory, %error, "cannot {action} the disk cache; missing data is read from the nodes");
        }
    }
}

pub(super) struct Writer {
    shared: Arc<SharedState>,
    limit_bytes: u64,
    /// `None` while the directory is unusable. Each cell to store then causes one attempt to open it.
    index: Option<Index>,
}

impl Writer {
    pub(super) fn new(shared: Arc<SharedState>, limit_bytes: u64) -> Self {
        METRICS.limit_bytes.set(i64::try_from(limit_bytes).unwrap_or(i64::MAX));
        Self { shared, limit_bytes, index: None }
    }

    /// Sends the result of opening the directory, and runs jobs until the cache is dropped.
    pub(super) fn run(mut self, opened: oneshot::Sender<io::Result<()>>, jobs: &mpsc::Receiver<Job>) {
        let result = self.open();
        let directory = result.as_ref().ok().cloned();
        // Further attempts on this process's own mount would keep it busy.
        let is_supported = !result.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::Unsupported);
        let unreported = opened.send(result.map(drop)).err().unwrap_or(Ok(()));
        let loaded = directory.map_or(unreported, |directory| self.load(directory));
        self.record(loaded);
        for job in jobs {
            let bytes = job.memory_bytes();
            if is_supported {
                let result = self.execute(job);
                self.record(result);
            }
            self.shared.queued_bytes.send_modify(|queued| *queued -= bytes);
        }
    }

    /// Opens the directory for readers, and then locks it.
    fn open(&self) -> io::Result<Arc<Directory>> {
        let directory = Arc::new(Directory::open(&self.shared.parent)?);
        self.shared.directory.store(Some(Arc::clone(&directory)));
        directory.lock()?;
        Ok(directory)
    }

    fn load(&mut self, directory: Arc<Directory>) -> io::Result<()> {
        self.index.insert(Index::load(directory, self.limit_bytes)?).free_space(0)
    }

    fn execute(&mut self, job: Job) -> io::Result<()> {
        if self.index.is_none() && matches!(job, Job::Store(..)) {
            let directory = self.open()?;
            self.load(directory)?;
        }
        match (&mut self.index, job) {
            (Some(index), Job::Store(cell, payload)) => index.store(&cell, payload),
            (Some(index), Job::MarkUsed(file)) => index.mark_used(file),
            (None, _) => Ok(()),
        }
    }

    /// Publishes the state after a job.
    fn record(&mut self, result: io::Result<()>) {
        if let Err(error) = result {
            self.shared.report("write to", &error);
            // The directory was deleted.
            if error.kind() == io::ErrorKind::NotFound {
                self.index = None;
            }
        }
        self.shared.is_indexed.store(self.index.is_some(), Ordering::Relaxed);
        METRICS.used_bytes.set(self.index.as_ref().map_or(0, Index::used_bytes).cast_signed());
    }
}
