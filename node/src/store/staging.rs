use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use cairn_proto::ids::SegmentId;
use fail::fail_point;
use rocksdb::SstFileWriter;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::database::Database;
use super::error::StoreError;
use super::key::Position;
use super::settings::{self, Compression};
use super::writer::{ingestion_failure, write_failure};
use crate::fatal::FatalSignal;

/// The directory in which tables are written before ingestion, with a limit on concurrent tables.
pub(crate) struct StagingArea {
    dir: PathBuf,
    compression: Compression,
    slots: Arc<Semaphore>,
    max_files: usize,
    next: AtomicU64,
    bytes: Arc<AtomicU64>,
}

/// A table being written, which holds ascending rows of one chunk. Dropping it before ingestion deletes the file.
pub(crate) struct StagingFile {
    writer: SstFileWriter<'static>,
    path: PathBuf,
    family: u32,
    stripe: u32,
    size_bytes: u64,
    staged: Arc<AtomicU64>,
    _slot: OwnedSemaphorePermit,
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
        let path = self.dir.join(format!("{}.sst", self.next.fetch_add(1, Ordering::Relaxed)));
        let writer = SstFileWriter::create(settings::staging(self.compression));
        writer.open(&path).map_err(|error| StoreError::WriteFailed { why: error.to_string() })?;
        let staged = Arc::clone(&self.bytes);
        Ok(Some(StagingFile { writer, path, family, stripe, size_bytes: 0, staged, _slot: slot }))
    }
}

impl StagingFile {
    /// Returns the stripe of the first row.
    pub(crate) fn stripe(&self) -> u32 {
        self.stripe
    }

    /// Appends a cell. The cell is not durable until `ingest` returns.
    pub(crate) fn put(
        &mut self,
        segment: SegmentId,
        position: Position,
        frame: &[u8],
        fatal: &FatalSignal,
    ) -> Result<(), StoreError> {
        self.writer.put(position.key(segment), frame).map_err(|error| write_failure(&error, fatal))?;
        self.size_bytes += frame.len() as u64;
        self.staged.fetch_add(frame.len() as u64, Ordering::Relaxed);
        Ok(())
    }

    /// Ingests the table into the database. The file, its directory and the manifest are synced on return.
    pub(crate) fn ingest(mut self, database: &Database, fatal: &FatalSignal) -> Result<(), StoreError> {
        self.writer.finish().map_err(|error| write_failure(&error, fatal))?;
        fail_point!("staging-finished", |_| Err(StoreError::WriteFailed { why: "failpoint".to_owned() }));
        let family = database.bulk(self.family).ok_or_else(|| StoreError::WriteFailed {
            why: format!("bulk column family {} does not exist", self.family),
        })?;
        database
            .rocks()
            .ingest_external_file_cf_opts(&family, &settings::ingestion(), vec![&self.path])
            .map_err(|error| ingestion_failure(database, &error, fatal))?;
        database.recount_bulk(self.family);
        fail_point!("staging-ingested", |_| Err(StoreError::WriteFailed { why: "failpoint".to_owned() }));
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
