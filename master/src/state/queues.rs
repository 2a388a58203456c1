//! The records of queues and their files.
//!
//! A file has a record by its key, so that its changes merge, and a *position* by the time at which it is due, so that
//! workers find it without a scan. Those times are running times, which no step of the date moves.

use std::collections::BTreeMap;

use bytes::Bytes;
use cairn_proto::ids::SessionId;
use cairn_proto::records::saturated;
use cairn_proto::wire::{self, QueueEvent};

use crate::state::failure::{DamagedRecord, StateError};
use crate::state::{State, damaged, decode, encode, keys};
use crate::store::{StoreSession, decode_counter};

/// The due time of a failed file.
pub(crate) const NEVER: u64 = u64::MAX;
/// The due time of a file that its writer still has open, less the number of the writer's session.
const HELD: u64 = 1 << 63;
/// Maximum number of removals in a queue. Deletions are accepted when the masters' disks are full, so they must not
/// grow the state without a bound.
pub(crate) const REMOVALS_LIMIT: u64 = if cfg!(test) { 8 } else { 1_000_000 };

/// Returns the due time of the files that wait until `writer` closes them. It finds them when that session ends.
pub(crate) const fn held_by(writer: SessionId) -> u64 {
    HELD + writer.0
}

/// Identifies the records of a queue. It is never reused, so a new queue can have the name of one that is being erased.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct QueueId(pub u64);

/// A stored queue. Every command that writes one also writes the key rules.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct QueueRecord {
    #[prost(uint64, tag = "1")]
    pub number: u64,
    #[prost(message, required, tag = "2")]
    pub definition: wire::Queue,
}

impl QueueRecord {
    pub(crate) const fn id(&self) -> QueueId {
        QueueId(self.number)
    }
}

/// The names of the queues whose patterns have one literal prefix.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct QueueNames {
    #[prost(string, repeated, tag = "1")]
    pub names: Vec<String>,
}

/// A waiting or failed file.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct FileRecord {
    #[prost(uint64, tag = "1")]
    pub due_ms: u64,
    #[prost(message, required, tag = "2")]
    pub file: wire::QueuedFile,
    /// Present in an internal queue, where the file's key is the id of a blob.
    #[prost(message, optional, tag = "3")]
    pub moving: Option<MoveRecord>,
    /// The version of this key whose removal was waiting when this file was added, or 0. A failure clears it. It only
    /// saves events, so a master that does not know it may drop it.
    #[prost(uint64, tag = "4")]
    pub follows: u64,
}

/// A blob in an internal queue.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(crate) struct MoveRecord {
    /// The queue that has its position, and counts it.
    #[prost(fixed64, tag = "1")]
    pub queue: u64,
    #[prost(uint64, tag = "2")]
    pub bytes: u64,
    /// Whether a rule with `only` has queued it.
    #[prost(bool, tag = "3")]
    pub is_only: bool,
}

impl MoveRecord {
    pub(crate) const fn queue(&self) -> QueueId {
        QueueId(self.queue)
    }
}

/// A counter of a queue. Commands add to it without reading it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum QueueCounter {
    Waiting = 0,
    Failed = 1,
    /// The waiting and failed files that are removals.
    Removals = 2,
    Dropped = 3,
    /// Only internal queues have the remaining counters. This is the size of the waiting and failed blobs.
    Bytes = 4,
    /// The waiting blobs whose last move has failed.
    Retried = 5,
    MovedFiles = 6,
    MovedBytes = 7,
}

/// The parts of a position.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Position<'a> {
    pub queue: QueueId,
    pub due_ms: u64,
    pub key: &'a str,
    pub version_id: u64,
}

impl<'a> Position<'a> {
    pub(crate) fn parse(at: &'a [u8]) -> Result<Self, DamagedRecord> {
        let parse = || {
            let (queue, rest) = at.strip_prefix(keys::QUEUE_POSITIONS)?.split_first_chunk()?;
            let (due_ms, rest) = rest.split_first_chunk()?;
            let (key, version_id) = rest.split_last_chunk()?;
            let key = std::str::from_utf8(key.strip_suffix(&[0])?).ok()?;
            let [queue, due_ms, version_id] = [queue, due_ms, version_id].map(|bytes| u64::from_be_bytes(*bytes));
            Some(Self { queue: QueueId(queue), due_ms, key, version_id })
        };
        parse().ok_or_else(|| damaged(at, &"the record's key names no queued file"))
    }

    pub(crate) fn store_key(self) -> Bytes {
        [&self.queue.due_at(self.due_ms), self.key.as_bytes(), &[0], &self.version_id.to_be_bytes()].concat().into()
    }
}

impl QueueId {
    /// The lowest id of an internal queue. The records of all their files are stored under it.
    pub(crate) const INTERNAL: Self = Self(0xff << 56);

    /// Returns the store key, or the common prefix, of the queue's records in `table`.
    pub(crate) fn under(self, table: &[u8]) -> Bytes {
        [table, &self.0.to_be_bytes()].concat().into()
    }

    /// Returns the common prefix of the positions that are due at `due_ms`.
    pub(crate) fn due_at(self, due_ms: u64) -> Bytes {
        [keys::QUEUE_POSITIONS, &self.0.to_be_bytes(), &due_ms.to_be_bytes()].concat().into()
    }

    fn file(self, key: &str, version_id: u64) -> Bytes {
        [&self.min(Self::INTERNAL).under(keys::QUEUED_FILES), key.as_bytes(), &[0], &version_id.to_be_bytes()]
            .concat()
            .into()
    }

    pub(crate) fn counter(self, counter: QueueCounter) -> Bytes {
        [&self.under(keys::QUEUE_COUNTERS)[..], &[counter as u8]].concat().into()
    }
}

impl State<'_> {
    pub(crate) fn queue(&self, name: &str) -> Result<Option<QueueRecord>, StateError> {
        Ok(self.message(&keys::named(keys::QUEUES, name))?.map(|found| found.record))
    }

    /// Returns all queues, in order of their names.
    pub(crate) fn queues(&self) -> Result<Vec<QueueRecord>, StateError> {
        let mut queues = Vec::new();
        self.each(keys::QUEUES, |at, found| {
            queues.push(decode(at, &found.record)?);
            Ok(())
        })?;
        Ok(queues)
    }

    /// Returns the names of the queues whose patterns have exactly this literal prefix.
    pub(crate) fn queues_at(&self, prefix: &str) -> Result<Vec<String>, StateError> {
        let found = self.message::<QueueNames>(&keys::named(keys::QUEUE_PREFIXES, prefix))?;
        Ok(found.map_or_default(|found| found.record.names))
    }

    /// Returns a file of a queue, with its revision and the log index of its change filled in.
    pub(crate) fn queued_file(
        &self,
        queue: QueueId,
        key: &str,
        version_id: u64,
    ) -> Result<Option<FileRecord>, StateError> {
        let Some(found) = self.message::<FileRecord>(&queue.file(key, version_id))? else { return Ok(None) };
        let file = found.record.file;
        let index = if file.index == 0 { found.version } else { file.index };
        let file = wire::QueuedFile { key: key.to_owned(), version_id, index, revision: found.version, ..file };
        Ok(Some(FileRecord { file, ..found.record }))
    }

    /// Returns the file at a position that this view has.
    pub(crate) fn file_at(&self, at: &[u8]) -> Result<FileRecord, StateError> {
        let Position { queue, key, version_id, .. } = Position::parse(at)?;
        Ok(self.queued_file(queue, key, version_id)?.ok_or_else(|| damaged(at, &"the queued file is missing"))?)
    }

    pub(crate) fn queue_count(&self, queue: QueueId, counter: QueueCounter) -> Result<u64, StateError> {
        Ok(decode_counter(self.0.get(&queue.counter(counter))?.as_ref()).max(0).unsigned_abs())
    }
}

/// The only way in which a command changes queued files. It keeps their positions and the counters consistent.
#[derive(Debug, Default)]
#[must_use]
pub(crate) struct QueueEdit {
    counts: BTreeMap<(QueueId, QueueCounter), i64>,
}

impl QueueEdit {
    /// Removes a file that the caller has read from `session`.
    pub(crate) fn remove(&mut self, session: &mut StoreSession, queue: QueueId, record: &FileRecord) {
        session.delete(queue.file(&record.file.key, record.file.version_id));
        session.delete(record.position(queue));
        self.count(queue, record, -1);
    }

    /// Adds a file that `session` shows to be absent, or that this edit has removed.
    pub(crate) fn insert(&mut self, session: &mut StoreSession, queue: QueueId, mut record: FileRecord) {
        let at = queue.file(&record.file.key, record.file.version_id);
        session.put(record.position(queue), Bytes::new());
        self.count(queue, &record, 1);
        record.file = wire::QueuedFile { key: String::new(), version_id: 0, revision: 0, ..record.file };
        session.put(at, encode(&record));
    }

    /// Returns whether the queue has reached [`REMOVALS_LIMIT`]. Concurrent commands may exceed it slightly.
    pub(crate) fn is_full_of_removals(&self, state: &State<'_>, queue: QueueId) -> Result<bool, StateError> {
        let own = self.counts.get(&(queue, QueueCounter::Removals)).copied().unwrap_or_default();
        Ok(state.queue_count(queue, QueueCounter::Removals)?.saturating_add_signed(own) >= REMOVALS_LIMIT)
    }

    pub(crate) fn add(&mut self, queue: QueueId, counter: QueueCounter, amount: i64) {
        *self.counts.entry((queue, counter)).or_default() += amount;
    }

    fn count(&mut self, queue: QueueId, record: &FileRecord, amount: i64) {
        self.add(queue, if record.due_ms == NEVER { QueueCounter::Failed } else { QueueCounter::Waiting }, amount);
        if record.file.event() != QueueEvent::Created {
            self.add(queue, QueueCounter::Removals, amount);
        }
        if let Some(moving) = record.moving {
            self.add(queue, QueueCounter::Bytes, amount * saturated(moving.bytes));
            self.add(queue, QueueCounter::Retried, if record.file.failures > 0 { amount } else { 0 });
        }
    }

    /// Writes the changes of the counters.
    pub(crate) fn finish(self, session: &mut StoreSession) {
        for ((queue, counter), amount) in self.counts.into_iter().filter(|(_, amount)| *amount != 0) {
            session.add(queue.counter(counter), amount, None);
        }
    }
}

impl FileRecord {
    /// Returns the record of a new change. A file whose writer was killed has failed from the start.
    pub(crate) fn of_change(file: wire::QueuedFile, due_ms: u64, killed_by_signal: u32) -> Self {
        if killed_by_signal == 0 {
            return Self { due_ms, file, moving: None, follows: 0 };
        }
        let error = format!("its writer was killed by signal {killed_by_signal}, so the file may be incomplete");
        Self { due_ms: NEVER, file: wire::QueuedFile { error, ..file }, moving: None, follows: 0 }
    }

    /// Returns the session that still has the file open.
    pub(crate) fn writer(&self) -> Option<SessionId> {
        (HELD..NEVER).contains(&self.due_ms).then(|| SessionId(self.due_ms - HELD))
    }

    fn position(&self, queue: QueueId) -> Bytes {
        Position { queue, due_ms: self.due_ms, key: &self.file.key, version_id: self.file.version_id }.store_key()
    }
}
