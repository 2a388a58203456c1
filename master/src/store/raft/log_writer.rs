use std::io;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Instant;

use fail::fail_point;
use openraft::storage::IOFlushed;
use parking_lot::Mutex;
use rocksdb::WriteBatch;
use tokio::sync::{mpsc, oneshot};

use super::super::LogWriting;
use super::journaled_database::JournaledDatabase;
use super::log_tail::LogTail;
use super::write_timer::WriteTimer;
use super::{DiskFullRetry, Types};

/// Maximum number of queued writes. The Raft core blocks when the queue is full.
const QUEUE_LIMIT: usize = 1024;
/// Size at which the writer stops adding writes to one sync.
const GROUP_COMMIT_BYTES: usize = 16 << 20;

/// One write to the log.
pub(super) struct LogWrite {
    pub(super) batch: WriteBatch,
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
    /// Writes on a dedicated thread, so that a master whose disk hangs still redirects its clients.
    Thread(WriterThread),
    /// Writes on the caller's thread.
    Inline(Mutex<Worker>),
}

/// The log writer thread and its queue.
pub(super) struct WriterThread {
    /// Set to `None` on drop, which stops the thread.
    queue: Option<mpsc::Sender<LogWrite>>,
    /// Joined on drop.
    thread: Option<JoinHandle<()>>,
    full_disk: DiskFullRetry,
}

impl LogWriter {
    pub(super) fn start(
        log: JournaledDatabase,
        tail: Arc<Mutex<LogTail>>,
        writing: LogWriting,
        full_disk: DiskFullRetry,
        timer: WriteTimer,
    ) -> io::Result<Self> {
        let synced = writing != LogWriting::Unsynced;
        let full = full_disk.clone();
        let worker = Worker { log, tail, synced, full_disk: full, timer, failure: None };
        if writing == LogWriting::Inline {
            return Ok(Self::Inline(Mutex::new(worker)));
        }
        let (queue, writes) = mpsc::channel(QUEUE_LIMIT);
        let thread = std::thread::Builder::new().name("raft-log".to_owned()).spawn(move || run(worker, writes))?;
        Ok(Self::Thread(WriterThread { queue: Some(queue), thread: Some(thread), full_disk }))
    }

    /// Performs or queues a write, and waits while the queue is full. Must not be called concurrently.
    pub(super) async fn write(&self, write: LogWrite) -> io::Result<()> {
        match self {
            Self::Thread(thread) => thread.queue.as_ref().ok_or_else(stopped)?.send(write).await.map_err(|_| stopped()),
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

fn run(mut worker: Worker, mut writes: mpsc::Receiver<LogWrite>) {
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
        worker.write_all(drained);
    }
}

pub(super) struct Worker {
    log: JournaledDatabase,
    tail: Arc<Mutex<LogTail>>,
    synced: bool,
    full_disk: DiskFullRetry,
    timer: WriteTimer,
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
        self.timer.start(Instant::now());
        // Release journal segments only after awaited writes, which are rare and include all purges.
        let awaited = waiting.iter().any(|(_, done)| matches!(done, Completion::Waiting(_)));
        if self.failure.is_none()
            && let Err(error) = self.write(batches, sync && self.synced, awaited)
        {
            tracing::error!(%error, "cannot write the Raft log");
            self.failure = Some(error.to_string());
        }
        self.timer.stop();
        fail_point!("log-synced");
        if let (None, true, Some((number, _))) = (&self.failure, sync, waiting.last()) {
            self.tail.lock().set_durable(*number);
        }
        for (_, done) in waiting {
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
