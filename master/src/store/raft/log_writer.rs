use std::io;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use fail::fail_point;
use openraft::storage::IOFlushed;
use parking_lot::Mutex;
use rocksdb::WriteBatch;
use tokio::sync::{mpsc, oneshot};

use super::super::LogWriting;
use super::journaled_database::JournaledDatabase;
use super::log_tail::LogTail;
use super::no_followers::NoFollowers;
use super::write_timer::WriteTimer;
use super::{DiskFullRetry, Types};

/// Maximum number of queued writes. The Raft core blocks when the queue is full.
const QUEUE_LIMIT: usize = 1024;
/// Size at which the writer stops adding writes to one sync.
const GROUP_COMMIT_BYTES: usize = 16 << 20;
/// Only appends of this many entries are written in place. Larger appends indicate concurrent clients, whose requests
/// should be accepted during the sync.
const IN_PLACE_ENTRIES: usize = 1;
/// Maximum latency of the previous write for the next to be made in place, since that blocks the Raft core.
const IN_PLACE_MAX_LATENCY: Duration = Duration::from_millis(1);

/// One write to the log.
pub(super) struct LogWrite {
    pub(super) batch: WriteBatch,
    /// Number of entries that the write appends.
    pub(super) entries: usize,
    /// Sequence number, reported to the [`LogTail`] once the write is durable.
    pub(super) number: u64,
    pub(super) done: Completion,
}

/// The completion notification of a write.
pub(super) enum Completion {
    /// The Raft core's callback for appended entries.
    Appended(IOFlushed<Types>),
    /// A caller that awaits the result.
    Waiting(oneshot::Sender<io::Result<()>>),
    /// No notification. Used for the final write at close, which may be lost.
    Ignored,
}

/// The writer of the Raft log. It writes in queue order, with one sync for all queued writes (group commit).
///
/// A write completes only after the sync that covers it and all earlier writes. After a failed write or sync, nothing
/// more is written: the disk contents are unknown, and the process must exit.
pub(super) enum LogWriter {
    /// Writes on a dedicated thread, or in place on the caller's thread when that is faster.
    Thread(WriterThread),
    /// Always writes on the caller's thread.
    Inline(Mutex<Worker>),
}

/// The log writer thread and its queue.
pub(super) struct WriterThread {
    /// Set to `None` on drop, which stops the thread.
    queue: Option<mpsc::Sender<LogWrite>>,
    /// Joined on drop.
    thread: Option<JoinHandle<()>>,
    /// Locked by the thread that is currently writing.
    worker: Arc<Mutex<Worker>>,
    no_followers: NoFollowers,
    full_disk: DiskFullRetry,
}

impl LogWriter {
    pub(super) fn start(
        log: JournaledDatabase,
        tail: Arc<Mutex<LogTail>>,
        writing: LogWriting,
        no_followers: NoFollowers,
        full_disk: DiskFullRetry,
        timer: WriteTimer,
    ) -> io::Result<Self> {
        let synced = writing != LogWriting::Unsynced;
        let full = full_disk.clone();
        let worker = Worker {
            log,
            tail,
            synced,
            full_disk: full,
            timer,
            written: 0,
            last_latency: Duration::ZERO,
            failure: None,
        };
        let worker = Mutex::new(worker);
        if writing == LogWriting::Inline {
            return Ok(Self::Inline(worker));
        }
        let (queue, writes) = mpsc::channel(QUEUE_LIMIT);
        let worker = Arc::new(worker);
        let work = Arc::clone(&worker);
        let thread = std::thread::Builder::new().name("raft-log".to_owned()).spawn(move || run(&work, writes))?;
        Ok(Self::Thread(WriterThread { queue: Some(queue), thread: Some(thread), worker, no_followers, full_disk }))
    }

    /// Performs or queues a write, and waits while the queue is full. Must not be called concurrently.
    pub(super) async fn write(&self, write: LogWrite) -> io::Result<()> {
        match self {
            Self::Thread(thread) => match thread.write_in_place(write) {
                None => Ok(()),
                Some(write) => {
                    let queue = thread.queue.as_ref().ok_or_else(stopped)?;
                    queue.send(write).await.map_err(|_| stopped())
                }
            },
            Self::Inline(worker) => {
                worker.lock().write_all(vec![write]);
                Ok(())
            }
        }
    }

    /// Queues the final write without waiting. Skips it if the queue is full.
    pub(super) fn write_last(&self, write: LogWrite) {
        match self {
            Self::Thread(thread) => {
                if thread.queue.as_ref().is_none_or(|queue| queue.try_send(write).is_err()) {
                    tracing::debug!("skipped the final write to the Raft log");
                }
            }
            Self::Inline(worker) => worker.lock().write_all(vec![write]),
        }
    }
}

impl WriterThread {
    /// Writes on the calling thread if that is faster, and otherwise returns the write. For a single client, the two
    /// thread wakeups cost more than the rest of the write, and there is no other work to overlap.
    fn write_in_place(&self, write: LogWrite) -> Option<LogWrite> {
        if !self.no_followers.get() || write.entries != IN_PLACE_ENTRIES || self.full_disk.get() {
            return Some(write);
        }
        match self.worker.try_lock() {
            // All earlier writes are complete, so the queue is empty and the thread is idle.
            Some(mut worker) if worker.written + 1 == write.number && worker.last_latency <= IN_PLACE_MAX_LATENCY => {
                worker.write_all(vec![write]);
                None
            }
            _ => Some(write),
        }
    }
}

impl Drop for WriterThread {
    /// Waits for the queued writes, so that the database is closed when its owner is dropped.
    fn drop(&mut self) {
        self.full_disk.stop_waiting();
        self.queue = None;
        if let Some(thread) = self.thread.take()
            && thread.join().is_err()
        {
            tracing::error!("the Raft log writer panicked");
        }
    }
}

fn run(worker: &Mutex<Worker>, mut writes: mpsc::Receiver<LogWrite>) {
    while let Some(first) = writes.blocking_recv() {
        let mut size_bytes = first.batch.size_in_bytes();
        let mut drained = vec![first];
        while size_bytes < GROUP_COMMIT_BYTES
            && drained.len() < QUEUE_LIMIT
            && let Ok(next) = writes.try_recv()
        {
            size_bytes += next.batch.size_in_bytes();
            drained.push(next);
        }
        worker.lock().write_all(drained);
    }
}

pub(super) struct Worker {
    log: JournaledDatabase,
    tail: Arc<Mutex<LogTail>>,
    synced: bool,
    full_disk: DiskFullRetry,
    timer: WriteTimer,
    /// Number of the last completed write.
    written: u64,
    /// Duration of the last group of writes.
    last_latency: Duration,
    failure: Option<String>,
}

impl Worker {
    fn write(&mut self, batches: Vec<WriteBatch>, sync: bool, release: bool) -> io::Result<()> {
        self.log.write(batches, sync, &self.full_disk)?;
        if release { self.log.release_journal() } else { Ok(()) }
    }

    fn write_all(&mut self, writes: Vec<LogWrite>) {
        let sync = writes.iter().any(|write| !matches!(write.done, Completion::Ignored));
        let mut waiting = Vec::with_capacity(writes.len());
        let mut batches = Vec::with_capacity(writes.len());
        for write in writes {
            batches.push(write.batch);
            waiting.push((write.number, write.done));
        }
        let begun = Instant::now();
        self.timer.start(begun);
        // Release journal segments only after awaited writes, which are rare and include all purges.
        let awaited = waiting.iter().any(|(_, done)| matches!(done, Completion::Waiting(_)));
        if self.failure.is_none()
            && let Err(error) = self.write(batches, sync && self.synced, awaited)
        {
            tracing::error!(%error, "cannot write the Raft log");
            self.failure = Some(error.to_string());
        }
        self.timer.stop();
        self.last_latency = begun.elapsed();
        fail_point!("log-synced");
        if let (None, true, Some((number, _))) = (&self.failure, sync, waiting.last()) {
            self.tail.lock().set_durable(*number);
        }
        for (number, done) in waiting {
            self.written = number;
            done.report(self.failure.as_deref());
        }
    }
}

impl Completion {
    fn report(self, failure: Option<&str>) {
        let result = match failure {
            None => Ok(()),
            Some(why) => Err(io::Error::other(why.to_owned())),
        };
        match self {
            Self::Appended(callback) => callback.io_completed(result),
            Self::Waiting(waiter) => {
                if waiter.send(result).is_err() {
                    tracing::debug!("the caller of a Raft log write is no longer waiting");
                }
            }
            Self::Ignored => {}
        }
    }
}

fn stopped() -> io::Error {
    io::Error::other("the Raft log writer has stopped")
}
