use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::{LogState, OptionalSend};
use parking_lot::Mutex;
use rocksdb::{DB, Direction, IteratorMode, WriteBatch};
use tokio::sync::{oneshot, watch};

use super::super::LogWriting;
use super::journaled_database::JournaledDatabase;
use super::log_reader::LogReader;
use super::log_records::{
    COMMITTED_KEY, ENTRY_PREFIX, PURGED_KEY, VOTE_KEY, damaged, database, decode_entry, encode_entry, encode_log_id,
    encode_vote, entry_key, index_of, read_log_id, read_vote,
};
use super::log_tail::LogTail;
use super::log_writer::{Completion, LogWrite, LogWriter};
use super::write_timer::WriteTimer;
use super::{DiskFullRetry, Entry, LogId, LogTables, Types, Vote};

/// Number of entries deleted per write during a purge.
const PURGE_STEP_ENTRIES: u64 = 4096;
/// Number of entries from which a purge deletes them as one range. Raft waits for the purge, which follows a long
/// snapshot transfer with millions of entries.
pub(super) const RANGE_PURGE_ENTRIES: u64 = 50_000;
/// Number of writes after which the vote and the purge mark are stored again. A rebuild of a damaged log needs both,
/// and must not depend on an old table for them.
const REPEAT_MARKS_WRITES: u64 = 16;

/// Storage for the Raft log and vote: a dedicated RocksDB instance with a journal.
///
/// Votes, entries, truncations and purges go to one writer in arrival order, and complete after the sync that covers
/// them. The committed log id is piggybacked on the next write: it only lets a restarted master apply entries before
/// the leader contacts it, which is not worth a write per commit.
pub(crate) struct LogStore {
    log: LogReader,
    writer: LogWriter,
    full_disk: DiskFullRetry,
    timer: WriteTimer,
    writes: u64,
    committed: Option<LogId>,
    committed_is_written: bool,
}

impl LogStore {
    /// Opens the log in `dir` and checks that it has no gaps. Creates it only if `create` is set.
    pub(crate) fn open(dir: &Path, create: bool, writing: LogWriting) -> io::Result<Self> {
        let mut journaled = JournaledDatabase::open(dir, create)?;
        let database = Arc::clone(journaled.database());
        let db = database.db();
        let vote = read_vote(db)?;
        let committed = read_log_id(db, COMMITTED_KEY)?;
        let purged = read_log_id(db, PURGED_KEY)?;
        let CheckedLog { start, last, leftovers } = check_entries(db, purged)?;
        let full_disk = DiskFullRetry::default();
        if !leftovers.is_empty() {
            journaled.write(vec![leftovers], true, &full_disk)?;
        }
        let tail = Arc::new(Mutex::new(LogTail::new(purged, start, last)));
        let timer = WriteTimer::default();
        let writer = LogWriter::start(journaled, Arc::clone(&tail), writing, full_disk.clone(), timer.clone())?;
        let log = LogReader { database, tail, vote: Arc::new(Mutex::new(vote)) };
        Ok(Self { log, writer, full_disk, timer, writes: 0, committed, committed_is_written: true })
    }

    /// Returns true if the log has never had an entry or a vote.
    pub(crate) fn is_empty(&self) -> bool {
        self.log.tail.lock().last().is_none() && self.log.vote.lock().is_none()
    }

    /// Returns the timer of the write in progress.
    pub(super) fn write_timer(&self) -> WriteTimer {
        self.timer.clone()
    }

    /// Returns the handle that controls write retries on a full disk.
    pub(crate) fn full_disk(&self) -> DiskFullRetry {
        self.full_disk.clone()
    }

    /// Returns a handle for flushing and compacting the log's tables.
    pub(crate) fn tables(&self) -> LogTables {
        LogTables::new(Arc::downgrade(&self.log.database))
    }

    /// Waits for background flushes and compactions to finish.
    #[cfg(test)]
    pub(super) fn wait_for_tables(&self) {
        self.log.database.db().wait_for_compact(&rocksdb::WaitForCompactOptions::default()).unwrap();
    }

    /// Returns a channel that closes when the database is closed.
    pub(crate) fn closed(&self) -> watch::Receiver<()> {
        self.log.database.closed()
    }

    /// Assigns the next write number to `batch`, and adds the committed log id if it has changed.
    fn next_batch(&mut self, mut batch: WriteBatch) -> (WriteBatch, u64) {
        if !std::mem::replace(&mut self.committed_is_written, true) {
            match &self.committed {
                Some(log_id) => batch.put(COMMITTED_KEY, encode_log_id(log_id)),
                None => batch.delete(COMMITTED_KEY),
            }
        }
        self.writes += 1;
        (batch, self.writes)
    }

    fn repeat_marks(&self, batch: &mut WriteBatch) {
        if let Some(vote) = *self.log.vote.lock() {
            batch.put(VOTE_KEY, encode_vote(&vote));
        }
        if let Some(purged) = self.log.tail.lock().purged() {
            batch.put(PURGED_KEY, encode_log_id(&purged));
        }
    }

    async fn write_and_wait(&mut self, batch: WriteBatch) -> io::Result<()> {
        let (waiter, written) = oneshot::channel();
        let (batch, number) = self.next_batch(batch);
        self.writer.write(LogWrite { batch, number, done: Completion::Waiting(waiter) }).await?;
        written.await.map_err(|_| io::Error::other("the Raft log writer has stopped"))?
    }

    /// Deletes the entries in `range` in several writes. The first write also includes `records`.
    async fn remove(&mut self, range: Range<u64>, records: WriteBatch) -> io::Result<()> {
        let mut batch = records;
        let mut from = range.start;
        loop {
            let to = range.end.min(from.saturating_add(PURGE_STEP_ENTRIES));
            (from..to).for_each(|index| batch.delete(entry_key(index)));
            self.write_and_wait(std::mem::take(&mut batch)).await?;
            from = to;
            if from >= range.end {
                return Ok(());
            }
        }
    }
}

impl RaftLogStorage<Types> for LogStore {
    type LogReader = LogReader;

    async fn get_log_state(&mut self) -> Result<LogState<Types>, io::Error> {
        let tail = self.log.tail.lock();
        Ok(LogState { last_purged_log_id: tail.purged(), last_log_id: tail.last() })
    }

    async fn get_log_reader(&mut self) -> LogReader {
        self.log.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        let mut batch = WriteBatch::default();
        batch.put(VOTE_KEY, encode_vote(vote));
        self.write_and_wait(batch).await?;
        *self.log.vote.lock() = Some(*vote);
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        self.committed = committed;
        self.committed_is_written = false;
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        Ok(self.committed)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let (mut batch, number) = self.next_batch(WriteBatch::default());
        if number % REPEAT_MARKS_WRITES == 1 {
            self.repeat_marks(&mut batch);
        }
        {
            let mut tail = self.log.tail.lock();
            for entry in entries {
                let index = entry.log_id.index;
                if let Some(expected) = tail.next_index().filter(|expected| *expected != index) {
                    return Err(io::Error::other(format!(
                        "cannot append entry {index} to the Raft log: expected entry {expected}"
                    )));
                }
                let value = encode_entry(&entry);
                batch.put(entry_key(index), &value);
                tail.push(entry, value.len(), number);
            }
        }
        self.writer.write(LogWrite { batch, number, done: Completion::Appended(callback) }).await
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> Result<(), io::Error> {
        let removed = {
            let mut tail = self.log.tail.lock();
            let first = last.map_or(0, |last| last.index + 1);
            let removed = tail.clamp(first..u64::MAX);
            tail.truncate_after(last);
            removed
        };
        // Use a single write, so that a crash cannot leave a gap.
        let mut batch = WriteBatch::default();
        removed.rev().for_each(|index| batch.delete(entry_key(index)));
        self.write_and_wait(batch).await
    }

    async fn purge(&mut self, upto: LogId) -> Result<(), io::Error> {
        let removed = {
            let mut tail = self.log.tail.lock();
            if tail.purged() >= Some(upto) {
                return Ok(());
            }
            let removed = tail.clamp(0..upto.index.saturating_add(1));
            tail.purge(upto);
            removed
        };
        // The purge mark is in the first write; the next start deletes any entries that a crash leaves below it.
        let mut records = WriteBatch::default();
        records.put(PURGED_KEY, encode_log_id(&upto));
        if removed.end.saturating_sub(removed.start) >= RANGE_PURGE_ENTRIES {
            records.delete_range(entry_key(removed.start), entry_key(removed.end));
            return self.write_and_wait(records).await;
        }
        self.remove(removed, records).await
    }
}

impl Drop for LogStore {
    fn drop(&mut self) {
        if !self.committed_is_written {
            let (batch, number) = self.next_batch(WriteBatch::default());
            self.writer.write_last(LogWrite { batch, number, done: Completion::Ignored });
        }
    }
}

/// The result of checking the log entries on disk.
struct CheckedLog {
    /// Index of the first entry.
    start: u64,
    last: Option<LogId>,
    /// A batch that deletes the entries left by an interrupted purge.
    leftovers: WriteBatch,
}

/// Scans the stored entries, and fails if there is a gap.
fn check_entries(db: &DB, purged: Option<LogId>) -> io::Result<CheckedLog> {
    let first = purged.map_or(0, |purged| purged.index + 1);
    let mut leftovers = WriteBatch::default();
    let mut previous: Option<u64> = purged.map(|purged| purged.index);
    let mut start = first;
    let mut last = None;
    for item in db.iterator(IteratorMode::From(&[ENTRY_PREFIX], Direction::Forward)) {
        let (key, value) = item.map_err(database)?;
        if key.first() != Some(&ENTRY_PREFIX) {
            break;
        }
        let index = index_of(&key)?;
        if index < first {
            leftovers.delete(&key);
            continue;
        }
        if previous.is_some_and(|previous| previous + 1 != index) {
            return Err(damaged(&format!("the entry before {index} is missing")));
        }
        if last.is_none() {
            start = index;
        }
        previous = Some(index);
        last = Some(value);
    }
    let last = match (last, previous) {
        (Some(value), Some(index)) => Some(decode_entry(index, &value)?.log_id),
        _ => None,
    };
    Ok(CheckedLog { start, last, leftovers })
}
