use std::sync::Arc;
use std::thread::JoinHandle;

use parking_lot::Mutex;
use rocksdb::{ErrorKind, WriteBatch, WriteOptions};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};

use super::change::Change;
use super::damage::is_damage;
use super::derived::Derived;
use super::{Database, settings};
use crate::fatal::FatalSignal;
use crate::store::error::StoreError;
use crate::store::format::families::RecordFamily;

/// Maximum number of requests in the writer's queue.
const QUEUE_REQUESTS: usize = 1024;

/// Batch size at which no more requests are added. This bounds the latency of one sync.
const BATCH_BYTES: usize = 4 << 20;

/// The durability that a write requires before it returns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Durability {
    /// The write and all earlier logged writes are durable on return.
    Synced,
    /// The write is readable on return, and becomes durable with the next synced write.
    Buffered,
}

/// The sync mode of the write-ahead log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum WalSyncMode {
    /// Writes that require durability are synced.
    #[default]
    Synced,
    /// The log is never synced. This mode exists only to prove that the power failure tests detect data loss; it cannot
    /// be configured.
    Unsynced,
}

/// The thread that may wait for the disk during a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WriteThread {
    /// The writer thread, so that the caller never blocks.
    Writer,
    /// The caller's thread, which saves two thread switches. If other writes are in flight, the write joins them in the
    /// writer thread instead.
    Caller,
}

/// The thread that writes to the write-ahead log. It combines queued requests into one batch with one sync (group
/// commit).
pub(crate) struct Writer {
    log: Arc<Log>,
    queue: Option<mpsc::Sender<Request>>,
    capacity: Arc<Semaphore>,
    capacity_bytes: usize,
    thread: Option<JoinHandle<()>>,
}

/// The write-ahead log, which the writer thread and direct writers share.
struct Log {
    database: Arc<Database>,
    syncing: WalSyncMode,
    fatal: FatalSignal,
    /// Held while a batch is written, because its derived data depends on the previous batch.
    turn: Mutex<()>,
}

struct Request {
    changes: Vec<Change>,
    durability: Durability,
    /// A record family to restore after the changes are written.
    restore: Option<RecordFamily>,
    done: oneshot::Sender<Result<(), StoreError>>,
    _permit: OwnedSemaphorePermit,
}

impl Writer {
    pub(crate) fn start(
        database: Arc<Database>,
        queue_bytes: usize,
        syncing: WalSyncMode,
        fatal: FatalSignal,
    ) -> Result<Self, StoreError> {
        let (queue, requests) = mpsc::channel(QUEUE_REQUESTS);
        let log = Arc::new(Log { database, syncing, fatal, turn: Mutex::default() });
        let shared = Arc::clone(&log);
        let thread = std::thread::Builder::new()
            .name("store-writer".to_owned())
            .spawn(move || write_batches(&shared, requests))
            .map_err(|error| StoreError::WriteFailed { why: format!("cannot start the writer thread: {error}") })?;
        let capacity_bytes = queue_bytes.min(Semaphore::MAX_PERMITS).min(u32::MAX as usize);
        Ok(Self {
            log,
            queue: Some(queue),
            capacity: Arc::new(Semaphore::new(capacity_bytes)),
            capacity_bytes,
            thread: Some(thread),
        })
    }

    /// Applies `changes` atomically. Waits while the queue is full.
    pub(crate) async fn write(&self, changes: Vec<Change>, durability: Durability) -> Result<(), StoreError> {
        self.submit(changes, durability, None).await
    }

    /// Applies `changes` on the calling thread, which blocks on disk I/O. Returns `None`, and writes nothing, if that
    /// would overtake another write.
    pub(crate) fn write_if_idle(&self, changes: &[Change], durability: Durability) -> Option<Result<(), StoreError>> {
        let _turn = self.log.turn.try_lock()?;
        let is_idle = self.capacity.available_permits() == self.capacity_bytes;
        is_idle.then(|| self.log.write(changes.iter(), durability))
    }

    /// Recreates a record family from its mirror. Other writes are blocked meanwhile.
    pub(crate) async fn restore_records(&self, copy: RecordFamily) -> Result<(), StoreError> {
        self.submit(Vec::new(), Durability::Synced, Some(copy)).await
    }

    async fn submit(
        &self,
        changes: Vec<Change>,
        durability: Durability,
        restore: Option<RecordFamily>,
    ) -> Result<(), StoreError> {
        let stopped = || StoreError::WriteFailed { why: "the writer thread has stopped".to_owned() };
        let size = changes.iter().map(Change::size_bytes).sum::<usize>().clamp(1, self.capacity_bytes);
        let permits = u32::try_from(size).expect("the size is clamped to the queue capacity, which fits in a u32");
        let capacity = Arc::clone(&self.capacity).acquire_many_owned(permits).await.map_err(|_| stopped())?;
        let (done, answer) = oneshot::channel();
        let request = Request { changes, durability, restore, done, _permit: capacity };
        self.queue.as_ref().ok_or_else(stopped)?.send(request).await.map_err(|_| stopped())?;
        answer.await.map_err(|_| stopped())?
    }
}

impl Drop for Writer {
    /// Waits until the thread has written all queued requests and released the database.
    fn drop(&mut self) {
        self.queue = None;
        if let Some(thread) = self.thread.take()
            && thread.join().is_err()
        {
            tracing::error!("the store's writer thread panicked");
        }
    }
}

fn write_batches(log: &Log, mut requests: mpsc::Receiver<Request>) {
    let database = &log.database;
    while let Some(first) = requests.blocking_recv() {
        // The requests that arrive during a direct write share the next sync.
        let _turn = log.turn.lock();
        let gathered = collect_batch(first, &mut requests);
        let is_synced = gathered.iter().any(|request| request.durability == Durability::Synced);
        let durability = if is_synced { Durability::Synced } else { Durability::Buffered };
        let outcome = log.write(gathered.iter().flat_map(|request| &request.changes), durability);
        for request in gathered {
            let restored = request.restore.filter(|_| outcome.is_ok()).map(|copy| database.restore_records(copy));
            let outcome = restored.unwrap_or_else(|| outcome.clone());
            // The caller may have stopped waiting; the write is applied regardless.
            let _ = request.done.send(outcome);
        }
    }
}

fn collect_batch(first: Request, requests: &mut mpsc::Receiver<Request>) -> Vec<Request> {
    let size = |request: &Request| request.changes.iter().map(Change::size_bytes).sum::<usize>();
    let mut bytes = size(&first);
    let mut gathered = vec![first];
    while bytes < BATCH_BYTES
        && let Ok(request) = requests.try_recv()
    {
        bytes += size(&request);
        gathered.push(request);
    }
    gathered
}

impl Log {
    /// Writes one batch. The caller must hold `turn`.
    fn write<'a>(
        &self,
        changes: impl Iterator<Item = &'a Change> + Clone,
        durability: Durability,
    ) -> Result<(), StoreError> {
        let Self { database, syncing, fatal, .. } = self;
        if let Some(why) = fatal.cause() {
            return Err(StoreError::WriteFailed { why });
        }
        let mut batch = WriteBatch::with_capacity_bytes(changes.clone().map(|change| change.size_bytes() + 16).sum());
        for change in changes.clone() {
            change.add_to(&mut batch, database);
        }
        let derived = Derived::add_to(&mut batch, database, changes)?;
        let synced = durability == Durability::Synced && *syncing == WalSyncMode::Synced;
        let options = if synced { settings::durable() } else { WriteOptions::default() };
        let written = database.rocks().write_opt(batch, &options).map(|()| derived.apply(database));
        written.map_err(|error| refused_write(database, &error, fatal))
    }
}

fn refused_write(database: &Database, error: &rocksdb::Error, fatal: &FatalSignal) -> StoreError {
    if is_damage(error) { handle_damaged_table(database, error, fatal) } else { write_failure(error, fatal) }
}

/// Fails if RocksDB refuses all writes because a flush or a compaction has failed.
pub(crate) fn require_writable(database: &Database, fatal: &FatalSignal) -> Result<(), StoreError> {
    database.rocks().write(WriteBatch::new()).map_err(|error| refused_write(database, &error, fatal))
}

/// Handles a compaction that found a damaged block, after which RocksDB refuses all writes. Fails the store and marks
/// the database, so that the damaged table is not compacted when the store is opened again.
fn handle_damaged_table(database: &Database, error: &rocksdb::Error, fatal: &FatalSignal) -> StoreError {
    let why = error.to_string();
    if let Err(error) = database.mark_damaged(&why) {
        tracing::error!(%error, "cannot write the damage marker; the next start will hit the damaged table again");
    }
    fatal.raise(format!("a database table is damaged: {why}"));
    StoreError::WriteFailed { why }
}

/// Converts the error of an ingestion, a flush or a deletion of tables. Damage was found either by the operation, which
/// then fails alone, or by a compaction, after which RocksDB refuses all writes.
pub(crate) fn database_failure(database: &Database, error: &rocksdb::Error, fatal: &FatalSignal) -> StoreError {
    if !is_damage(error) {
        return write_failure(error, fatal);
    }
    require_writable(database, fatal).err().unwrap_or_else(|| StoreError::WriteFailed { why: error.to_string() })
}

/// Converts a RocksDB write error. An I/O error fails the store, unless it is a full disk. That store still serves
/// reads, and the watchdog ends its refusal of writes once there is space.
pub(crate) fn write_failure(error: &rocksdb::Error, fatal: &FatalSignal) -> StoreError {
    let why = error.to_string();
    if error.kind() == ErrorKind::IOError && !why.contains("No space left") {
        fatal.raise(format!("a disk write failed and may have lost data: {why}"));
    }
    StoreError::WriteFailed { why }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use futures_util::FutureExt;
    use futures_util::future::try_join_all;

    use super::{Change, Durability};
    use crate::fixtures::open;
    use crate::store::format::families::LoggedFamily;

    fn put(name: &str) -> Vec<Change> {
        vec![Change::Put { family: LoggedFamily::System, key: name.as_bytes().to_vec(), value: Bytes::new() }]
    }

    #[tokio::test]
    async fn writes_that_arrive_during_a_direct_write_share_one_batch() {
        let dir = tempfile::tempdir().unwrap();
        let store = open(dir.path());
        let (writer, rocks) = (&store.writer, store.context.database.rocks());
        writer.write_if_idle(&put("direct"), Durability::Synced).unwrap().unwrap();
        assert!(store.system_record("direct").unwrap().is_some());

        let before = rocks.latest_sequence_number();
        let mut queued = Box::pin(try_join_all(["a", "b", "c"].map(|it| writer.write(put(it), Durability::Synced))));
        {
            let _direct_write = writer.log.turn.lock();
            assert!(queued.as_mut().now_or_never().is_none());
            assert!(writer.write_if_idle(&put("late"), Durability::Synced).is_none());
        }
        queued.await.unwrap();
        let batches = rocks.get_updates_since(before).unwrap().map(|batch| batch.unwrap().0);
        assert_eq!(batches.filter(|sequence| *sequence > before).count(), 1);
        assert_eq!(["a", "c", "late"].map(|it| store.system_record(it).unwrap().is_some()), [true, true, false]);
    }
}
