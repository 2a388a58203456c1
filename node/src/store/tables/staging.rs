use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use fail::fail_point;
use parking_lot::{Condvar, Mutex, MutexGuard};
use rocksdb::{ErrorKind, SstFileWriter};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::fatal::FatalSignal;
use crate::store::database::Database;
use crate::store::database::settings::{self, Compression};
use crate::store::database::writer::{database_failure, write_failure};
use crate::store::error::StoreError;

/// The directory in which tables are written before ingestion, with a limit on concurrent tables.
pub(crate) struct StagingArea {
    dir: PathBuf,
    compression: Compression,
    slots: Arc<Semaphore>,
    max_files: usize,
    next: AtomicU64,
    bytes: Arc<AtomicU64>,
    /// The tables that wait for `ingesting`. Its next holder ingests them together, so that they share syncs.
    finished: Mutex<Vec<Arc<FinishedTable>>>,
    ingesting: Mutex<()>,
    ingested: Condvar,
}

struct FinishedTable {
    path: PathBuf,
    family: u32,
    outcome: OnceLock<Result<(), StoreError>>,
}

/// A table being written, with ascending keys. Dropping it before ingestion deletes the file.
pub(crate) struct StagingFile {
    writer: SstFileWriter<'static>,
    path: PathBuf,
    family: u32,
    stripe: u32,
    size_bytes: u64,
    staged: Arc<AtomicU64>,
    _slot: Option<OwnedSemaphorePermit>,
}

impl StagingArea {
    /// Opens and empties the staging directory. Its files were never ingested, so nothing references them.
    pub(crate) fn open(dir: &Path, files: usize, compression: Compression) -> Result<Self, StoreError> {
        let clear = || -> std::io::Result<()> {
            std::fs::create_dir_all(dir)?;
            for entry in std::fs::read_dir(dir)? {
                std::fs::remove_file(entry?.path())?;
            }
            Ok(())
        };
        clear().map_err(|error| StoreError::Open { dir: dir.display().to_string(), why: error.to_string() })?;
        Ok(Self {
            dir: dir.to_owned(),
            compression,
            slots: Arc::new(Semaphore::new(files)),
            max_files: files,
            next: AtomicU64::new(0),
            bytes: Arc::new(AtomicU64::new(0)),
            finished: Mutex::default(),
            ingesting: Mutex::default(),
            ingested: Condvar::new(),
        })
    }

    /// Returns the staging directory, which is emptied at every start.
    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }

    /// Returns the total size of the tables being written.
    pub(crate) fn staged_bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Returns true if more than half of the staging tables are in use.
    pub(crate) fn is_scarce(&self) -> bool {
        self.max_files - self.slots.available_permits() > self.max_files / 2
    }

    /// Creates a staging table. Returns `None` if the limit on concurrent tables is reached.
    pub(crate) fn begin(&self, family: u32, stripe: u32) -> Result<Option<StagingFile>, StoreError> {
        let Ok(slot) = Arc::clone(&self.slots).try_acquire_owned() else { return Ok(None) };
        self.create(family, stripe, Some(slot)).map(Some)
    }

    /// Creates the table of a pack. It needs no slot, because only two threads write packs.
    pub(crate) fn begin_pack(&self, family: u32) -> Result<StagingFile, StoreError> {
        self.create(family, 0, None)
    }

    /// Ingests a table into the database. The file, its directory and the manifest are synced on return.
    pub(crate) fn ingest(
        &self,
        mut table: StagingFile,
        database: &Database,
        fatal: &FatalSignal,
    ) -> Result<(), StoreError> {
        table.writer.finish().map_err(|error| write_failure(&error, fatal))?;
        fail_point!("staging-finished", |_| Err(StoreError::WriteFailed { why: "failpoint".to_owned() }));
        let own = Arc::new(FinishedTable { path: table.path.clone(), family: table.family, outcome: OnceLock::new() });
        let mut finished = self.finished.lock();
        finished.push(Arc::clone(&own));
        while own.outcome.get().is_none() {
            let Some(ingesting) = self.ingesting.try_lock() else {
                self.ingested.wait(&mut finished);
                continue;
            };
            let group: Vec<_> = finished.extract_if(.., |other| other.family == own.family).collect();
            MutexGuard::unlocked(&mut finished, || ingest_group(&group, database, fatal));
            drop(ingesting);
            self.ingested.notify_all();
        }
        drop(finished);
        own.outcome.wait().clone()?;
        fail_point!("staging-ingested", |_| Err(StoreError::WriteFailed { why: "failpoint".to_owned() }));
        Ok(())
    }

    fn create(&self, family: u32, stripe: u32, slot: Option<OwnedSemaphorePermit>) -> Result<StagingFile, StoreError> {
        let path = self.dir.join(format!("{}.sst", self.next.fetch_add(1, Ordering::Relaxed)));
        let writer = SstFileWriter::create(settings::staging(self.compression));
        writer.open(&path).map_err(|error| StoreError::WriteFailed { why: error.to_string() })?;
        // The cells of a pack are already counted, as admitted writes or in other tables.
        let staged = if slot.is_some() { Arc::clone(&self.bytes) } else { Arc::default() };
        Ok(StagingFile { writer, path, family, stripe, size_bytes: 0, staged, _slot: slot })
    }
}

/// Ingests one or more tables of one family, and sets their outcomes.
fn ingest_group(group: &[Arc<FinishedTable>], database: &Database, fatal: &FatalSignal) {
    let (number, paths) = (group[0].family, group.iter().map(|table| &table.path).collect());
    let ingest = |family| database.rocks().ingest_external_file_cf_opts(&family, &settings::ingestion(), paths);
    let outcome = match database.bulk(number).map(ingest) {
        // The damaged neighbour of one table must not fail the others.
        Some(Err(error)) if error.kind() == ErrorKind::Corruption && group.len() > 1 => {
            return group.chunks(1).for_each(|single| ingest_group(single, database, fatal));
        }
        Some(ingested) => ingested.map_err(|error| database_failure(database, &error, fatal)),
        None => Err(StoreError::WriteFailed { why: format!("bulk column family {number} does not exist") }),
    };
    database.recount_bulk(number);
    for table in group {
        table.outcome.get_or_init(|| outcome.clone());
    }
}

impl StagingFile {
    /// Returns the stripe of the first row.
    pub(crate) fn stripe(&self) -> u32 {
        self.stripe
    }

    pub(crate) fn family(&self) -> u32 {
        self.family
    }

    pub(crate) fn size_bytes(&self) -> u64 {
        self.size_bytes
    }

    /// Appends a cell. The cell is not durable until the table is ingested.
    pub(crate) fn put(&mut self, key: &[u8], frame: &[u8], fatal: &FatalSignal) -> Result<(), StoreError> {
        self.writer.put(key, frame).map_err(|error| write_failure(&error, fatal))?;
        self.size_bytes += frame.len() as u64;
        self.staged.fetch_add(frame.len() as u64, Ordering::Relaxed);
        Ok(())
    }
}

impl Drop for StagingFile {
    fn drop(&mut self) {
        self.staged.fetch_sub(self.size_bytes, Ordering::Relaxed);
        // Ingestion moves the file, so it is usually already gone.
        if let Err(error) = std::fs::remove_file(&self.path)
            && error.kind() != std::io::ErrorKind::NotFound
        {
            tracing::warn!(path = %self.path.display(), %error, "cannot delete a staging file until restart");
        }
    }
}
