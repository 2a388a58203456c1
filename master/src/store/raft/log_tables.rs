use std::sync::{Arc, Weak};

use super::log_records::{PURGED_KEY, entry_key, read_log_id};
use crate::store::disk::database::Database;

/// A weak handle for maintaining the log's RocksDB tables. Its methods do nothing once the log is closed.
#[derive(Clone)]
pub(crate) struct LogTables(Weak<Database>);

impl LogTables {
    pub(super) fn new(database: Weak<Database>) -> Self {
        Self(database)
    }

    /// Returns the database, or `None` once the log is closed.
    pub(crate) fn database(&self) -> Option<Arc<Database>> {
        self.0.upgrade()
    }

    /// Calls [`Database::set_auto_compaction`] on the log database.
    pub(crate) fn set_auto_compaction(&self, allowed: bool) -> Result<(), String> {
        let database = self.0.upgrade();
        database.map_or(Ok(()), |database| database.set_auto_compaction(allowed).map_err(rocksdb::Error::into_string))
    }

    /// Calls [`Database::compaction_bytes`] on the log database. Returns 0 once the log is closed.
    pub(crate) fn compaction_bytes(&self) -> Result<u64, String> {
        self.0.upgrade().map_or(Ok(0), |database| database.compaction_bytes().map_err(rocksdb::Error::into_string))
    }

    /// Flushes the log's memtables to table files.
    pub(crate) fn flush(&self) -> Result<(), String> {
        self.0.upgrade().map_or(Ok(()), |database| database.flush().map_err(rocksdb::Error::into_string))
    }

    /// Reclaims the space of purged entries: deletes the table files that contain nothing else, then calls
    /// [`Database::compact`].
    pub(crate) fn drop_purged(&self, spare_bytes: impl FnOnce() -> u64) -> Result<(), String> {
        let Some(database) = self.0.upgrade() else { return Ok(()) };
        if let Some(purged) = read_log_id(database.db(), PURGED_KEY).map_err(|error| error.to_string())? {
            // Dropping a table may resurrect deleted entries, but they are below the purge mark and never read.
            let dropped = database.db().delete_file_in_range(entry_key(0), entry_key(purged.index));
            dropped.map_err(rocksdb::Error::into_string)?;
        }
        database.compact(spare_bytes).map_err(rocksdb::Error::into_string)
    }
}
