//! The cell cache on local disk. Only its own threads access the disk, and every failure is a miss.

mod cell_address;
mod directory;
mod index;
mod metrics;
mod writer;

use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;
use std::{io, thread};

use bytes::Bytes;
use futures_util::future::join_all;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use cell_address::CHECKSUM_BYTES;
pub(crate) use cell_address::CellAddress;
use metrics::METRICS;
use writer::{Job, SharedState, Writer};

/// Maximum number of concurrent reads of the disk. The client's read memory limits those that wait.
const READ_THREADS_LIMIT: usize = 16;
/// Length of the write queue above which fetches wait, so that one pass fills a disk that is slower than the network.
const THROTTLE_BYTES: usize = 8 << 20;
/// Memory limit of the write queue. Further cells are not cached.
const QUEUE_LIMIT_BYTES: usize = 80 << 20;
/// Maximum time that a caller waits for the disk.
const STALL_TIMEOUT: Duration = Duration::from_secs(2);
/// Time for which the disk stays unused after a stalled operation has finished.
const STALL_PAUSE: Duration = Duration::from_secs(10);

/// LRU cache of the data cells of sealed segments in a local directory.
#[derive(Debug)]
pub(crate) struct DiskCache {
    shared: Arc<SharedState>,
    jobs: mpsc::Sender<Job>,
    /// A separate thread pool, because the program's runtime would wait for a hung disk at exit. `None` only in `drop`.
    readers: Option<Runtime>,
    /// Number of stalled operations. The disk is used only while there is none.
    stalls: Arc<AtomicUsize>,
}

impl DiskCache {
    /// Starts a cache below `parent`. Also returns why it cannot store cells at present, if so.
    pub(crate) async fn start(parent: PathBuf, limit_bytes: u64) -> io::Result<(Self, io::Result<()>)> {
        let shared = Arc::new(SharedState::new(parent));
        let ((jobs, queue), (report, opened)) = (mpsc::channel(), oneshot::channel());
        let writer = Writer::new(Arc::clone(&shared), limit_bytes);
        thread::Builder::new().name("cache-writer".to_owned()).spawn(move || writer.run(report, &queue))?;
        let readers = Builder::new_current_thread()
            .max_blocking_threads(READ_THREADS_LIMIT)
            .thread_name("cache-reader")
            .build()?;
        let cache = Self { shared, jobs, readers: Some(readers), stalls: Arc::default() };
        let opened = cache.unless_stalled(opened).await.and_then(Result::ok);
        Ok((cache, opened.unwrap_or_else(|| Err(io::ErrorKind::TimedOut.into()))))
    }

    /// Returns the verified payload of each cell, or `None` for a miss.
    pub(crate) async fn read(&self, cells: &[CellAddress]) -> Vec<Option<Bytes>> {
        let mut reads = Vec::new();
        for run in cells.chunk_by(CellAddress::is_followed_by) {
            reads.push(self.read_run(run));
        }
        let payloads: Vec<Option<Bytes>> = join_all(reads).await.into_iter().flatten().collect();
        for (cell, payload) in cells.iter().zip(&payloads) {
            let counter = if payload.is_some() { &METRICS.hit_bytes } else { &METRICS.miss_bytes };
            counter.inc_by(cell.length as u64);
        }
        payloads
    }

    /// Reads adjacent cells of one file.
    async fn read_run(&self, run: &[CellAddress]) -> Vec<Option<Bytes>> {
        if !self.is_stalled()
            && let Some(readers) = &self.readers
            && let Some(directory) = self.shared.directory.load_full()
        {
            let cells = run.to_vec();
            let reading = readers.spawn_blocking(move || directory.read(&cells));
            match self.unless_stalled(reading).await.and_then(Result::ok) {
                Some(Ok(payloads)) => {
                    self.send(Job::MarkUsed(run[0].file));
                    return payloads;
                }
                Some(Err(error)) if error.kind() != io::ErrorKind::NotFound => self.shared.report("read", &error),
                Some(Err(_)) | None => {}
            }
        }
        vec![None; run.len()]
    }

    /// Queues a cell for writing, without waiting.
    pub(crate) fn insert(&self, cell: CellAddress, payload: &[u8]) {
        if !self.is_stalled() {
            let mut record = Vec::with_capacity(payload.len() + CHECKSUM_BYTES);
            record.extend_from_slice(payload);
            self.send(Job::Store(cell, record));
        }
    }

    /// Waits until the write queue has space for the cells of another fetch.
    pub(crate) async fn throttle(&self) {
        if self.shared.is_indexed.load(Ordering::Relaxed) {
            self.drain_to(THROTTLE_BYTES).await;
        }
    }

    /// Waits until the queued cells are written.
    pub(crate) async fn flush(&self) {
        self.drain_to(0).await;
    }

    async fn drain_to(&self, bytes: usize) {
        let is_longer = *self.shared.queued_bytes.borrow() > bytes;
        if is_longer && !self.is_stalled() {
            let mut queued = self.shared.queued_bytes.subscribe();
            self.unless_stalled(async move { queued.wait_for(|queued| *queued <= bytes).await.is_ok() }).await;
        }
    }

    /// Queues a job, unless the queue is full or the writer has stopped.
    fn send(&self, job: Job) {
        self.shared.queued_bytes.send_if_modified(|queued| {
            let longer = *queued + job.memory_bytes();
            if longer <= QUEUE_LIMIT_BYTES && self.jobs.send(job).is_ok() {
                *queued = longer;
            }
            // No caller waits for a longer queue.
            false
        });
    }

    fn is_stalled(&self) -> bool {
        self.stalls.load(Ordering::Relaxed) > 0
    }

    /// Returns the result of `operation`, or `None` after [`STALL_TIMEOUT`]. The disk is then bypassed until
    /// [`STALL_PAUSE`] after the end of the operation.
    async fn unless_stalled<T: Send + 'static>(
        &self,
        operation: impl Future<Output = T> + Send + 'static,
    ) -> Option<T> {
        let mut operation = Box::pin(operation);
        if let Ok(result) = timeout(STALL_TIMEOUT, &mut operation).await {
            return Some(result);
        }
        let stalls = Arc::clone(&self.stalls);
        if stalls.fetch_add(1, Ordering::Relaxed) == 0 {
            METRICS.stalls.inc();
            let directory = self.shared.parent.display();
            tracing::warn!(%directory, "the cache's disk is slow or hung; reading from the nodes until it responds");
        }
        cairn_proto::spawn(async move {
            operation.await;
            sleep(STALL_PAUSE).await;
            stalls.fetch_sub(1, Ordering::Relaxed);
        });
        None
    }
}

impl Drop for DiskCache {
    fn drop(&mut self) {
        if let Some(readers) = self.readers.take() {
            readers.shutdown_background();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::Ordering;
    use std::sync::{Arc, mpsc};

    use futures_util::FutureExt;
    use tokio::time::sleep;

    use super::{DiskCache, Job, QUEUE_LIMIT_BYTES, STALL_PAUSE, SharedState};

    #[tokio::test(start_paused = true)]
    async fn hung_disk_delays_one_caller_and_is_used_again_once_it_responds() {
        let (shared, (jobs, queue)) = (Arc::new(SharedState::new("unused".into())), mpsc::channel());
        let cache = DiskCache { shared, jobs, readers: None, stalls: Arc::default() };
        cache.shared.is_indexed.store(true, Ordering::Relaxed);
        cache.shared.queued_bytes.send_replace(QUEUE_LIMIT_BYTES);
        cache.send(Job::MarkUsed(1));
        assert!(queue.try_recv().is_err());
        cache.throttle().await;
        sleep(2 * STALL_PAUSE).await;
        assert!(cache.throttle().now_or_never().is_some() && cache.flush().now_or_never().is_some());
        cache.shared.queued_bytes.send_replace(0);
        sleep(2 * STALL_PAUSE).await;
        assert!(!cache.is_stalled());
    }
}
