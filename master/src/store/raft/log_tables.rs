use std::sync::Weak;

use super::log_records::{PURGED_KEY, entry_key, read_log_id};
use crate::store::disk::database::Database;

/// The tables of the log, for as long as it is open.
#[derive(Clone)]
pub(crate) struct LogTables(Weak<Database>);

impl LogTables {
    pub(super) fn new(database: Weak<Database>) -> Self {
        Self(database)
    }

    /// As [`Database::merge_unasked`].
    pub(crate) fn merge_unasked(&self, allowed: bool) -> Result<(), String> {
        let database = self.0.upgrade();
        database.map_or(Ok(()), |database| database.merge_unasked(allowed).map_err(rocksdb::Error::into_string))
    }

    /// As [`Database::merge_bytes`]; nothing once the log is closed.
    pub(crate) fn merge_bytes(&self) -> Result<u64, String> {
        self.0.upgrade().map_or(Ok(0), |database| database.merge_bytes().map_err(rocksdb::Error::into_string))
    }

    /// As [`Database::flush`].
    pub(crate) fn flush(&self) -> Result<(), String> {
        self.0.upgrade().map_or(Ok(()), |database| database.flush().map_err(rocksdb::Error::into_string))
    }

    /// Has what was purged give its room back: tables that hold nothing else go at once, the others are merged as by
    /// [`Database::merge_tables`].
    pub(crate) fn drop_purged(&self, spare_bytes: impl FnOnce() -> u64) -> Result<(), String> {
        let Some(database) = self.0.upgrade() else { return Ok(()) };
        if let Some(purged) = read_log_id(database.db(), PURGED_KEY).map_err(|error| error.to_string())? {
            // An entry whose removal is forgotten with its table lies below the purge mark: nobody reads it.
            let dropped = database.db().delete_file_in_range(entry_key(0), entry_key(purged.index));
            dropped.map_err(rocksdb::Error::into_string)?;
        }
        database.merge_tables(spare_bytes).map_err(rocksdb::Error::into_string)
    }
}
