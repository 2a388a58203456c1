use std::io;
use std::path::Path;
use std::sync::Arc;

use fail::fail_point;
use rocksdb::{DB, ReadOptions, ReadTier, WriteBatch, WriteOptions};

use super::DiskFullRetry;
use super::log_records::{JOURNALED_KEY, damaged, database};
use crate::store::disk::database::{Database, WalRecovery};
use crate::store::disk::durable_files::create_dir;
use crate::store::disk::journal::{Journal, RecordNumber};

/// Name of the journal's subdirectory in the database directory.
const JOURNAL_DIR: &str = "journal";

/// A RocksDB instance that uses a [`Journal`] instead of its own write-ahead log.
///
/// Each journal record is a list of write batches, and the last batch also stores the record's number. A record is
/// durable before its batches reach RocksDB, so the database is never ahead of the journal and records its own
/// position. Records that are not yet in table files are replayed on open.
pub(super) struct JournaledDatabase {
    database: Arc<Database>,
    journal: Journal,
}

impl JournaledDatabase {
    /// Opens the database in `dir` and replays its journal. Creates the database only if `create` is set, and adds a
    /// journal if it never had one.
    pub(super) fn open(dir: &Path, create: bool) -> io::Result<Self> {
        let opened = Database::open(dir, create, WalRecovery::TornTailOnly).map_err(io::Error::other)?;
        let db = opened.db();
        let dir = dir.join(JOURNAL_DIR);
        create_dir(&dir)?;
        let journal = match journaled(db, &ReadOptions::default())? {
            None => create_first_journal(db, &dir)?,
            Some(held) => replay_journal(db, &dir, held)?,
        };
        Ok(Self { database: Arc::new(opened), journal })
    }

    pub(super) fn database(&self) -> &Arc<Database> {
        &self.database
    }

    /// Writes the batches in order, durably if `sync` is set. Blocks while the disk is full. After an error, the
    /// database must not be written again.
    pub(super) fn write(
        &mut self,
        mut batches: Vec<WriteBatch>,
        sync: bool,
        full_disk: &DiskFullRetry,
    ) -> io::Result<()> {
        let Some(last) = batches.last_mut() else { return Ok(()) };
        last.put(JOURNALED_KEY, self.journal.next().0.to_be_bytes());
        let started_segment = full_disk.retry(|| self.journal.append(batches.iter().map(WriteBatch::data)))?;
        fail_point!("log-written");
        if sync {
            self.journal.sync()?;
        }
        let db = self.database.db();
        for batch in batches {
            // RocksDB consumes the batch even if the write fails, so keep a copy for retries.
            let (data, mut batch) = (batch.data().to_vec(), Some(batch));
            full_disk.retry(|| {
                let batch = batch.take().unwrap_or_else(|| WriteBatch::from_data(&data));
                db.write_opt(batch, &without_wal()).map_err(database)
            })?;
        }
        if started_segment { self.release_journal() } else { Ok(()) }
    }

    /// Deletes the journal segments whose records are all in table files.
    pub(super) fn release_journal(&mut self) -> io::Result<()> {
        self.journal.release(last_flushed_record(self.database.db())?)
    }
}

/// Creates the first journal of a database and stores its position, so that a later loss of the journal is detected.
fn create_first_journal(db: &DB, dir: &Path) -> io::Result<Journal> {
    if Journal::exists(dir)? {
        // An interrupted first start may leave a journal behind, but it must be empty.
        let none = |number, _: Vec<&[u8]>| {
            Err(damaged(&format!("the journal has record {number}, but the database has no journal position")))
        };
        Journal::replay(dir, RecordNumber::NONE, none).map_err(io::Error::other)?;
    }
    let journal = Journal::begin(dir, RecordNumber::NONE)?;
    db.put(JOURNALED_KEY, RecordNumber::NONE.0.to_be_bytes()).map_err(database)?;
    db.flush().map_err(database)?;
    Ok(journal)
}

/// Replays the journal records after `held`, flushes them, and starts a new segment.
fn replay_journal(db: &DB, dir: &Path, held: RecordNumber) -> io::Result<Journal> {
    let again = |_, batches: Vec<&[u8]>| {
        for batch in batches {
            db.write_opt(WriteBatch::from_data(batch), &without_wal()).map_err(database)?;
        }
        Ok(())
    };
    let last = Journal::replay(dir, held, again).map_err(io::Error::other)?;
    if last > held {
        db.flush().map_err(database)?;
    }
    Journal::begin(dir, last)
}

/// Returns the last journal record that is in table files, and so survives a crash without the journal.
fn last_flushed_record(db: &DB) -> io::Result<RecordNumber> {
    let mut tables = ReadOptions::default();
    tables.set_read_tier(ReadTier::Persisted);
    Ok(journaled(db, &tables)?.unwrap_or(RecordNumber::NONE))
}

fn journaled(db: &DB, options: &ReadOptions) -> io::Result<Option<RecordNumber>> {
    let Some(value) = db.get_pinned_opt(JOURNALED_KEY, options).map_err(database)? else { return Ok(None) };
    let number = <[u8; 8]>::try_from(&value[..]).map_err(|_| damaged("the stored journal position is invalid"))?;
    Ok(Some(RecordNumber(u64::from_be_bytes(number))))
}

/// Returns write options that disable RocksDB's write-ahead log, which the journal replaces.
fn without_wal() -> WriteOptions {
    let mut options = WriteOptions::default();
    options.disable_wal(true);
    options
}
