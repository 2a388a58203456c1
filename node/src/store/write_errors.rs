//! Finds out when a store accepts writes again after a full disk.

use std::sync::atomic::Ordering;

use rocksdb::properties::BACKGROUND_ERRORS;

use super::database::read_failure;
use super::{Durability, Store, StoreError};

impl Store {
    /// Returns the error of the latest write, if that has failed.
    pub(crate) fn write_error(&self) -> Option<String> {
        self.last_write_error.lock().clone()
    }

    /// Renews [`Self::write_error`] with an empty write, because the masters send none to a node that refuses them.
    /// Does no I/O unless a write, a flush or a compaction has failed. Returns the error if it persists although the
    /// disk has space.
    pub(crate) async fn retry_writes(&self) -> Result<Option<String>, StoreError> {
        let errors = self.context.database.rocks().property_int_value(BACKGROUND_ERRORS);
        let errors = errors.map_err(|error| read_failure(&error))?.unwrap_or(0);
        if self.background_errors.swap(errors, Ordering::Relaxed) == errors && self.write_error().is_none() {
            return Ok(None);
        }
        match self.write(Vec::new(), Durability::Buffered).await {
            Err(error) if self.space.allows_reopening()? => Ok(Some(error.to_string())),
            _ => Ok(None),
        }
    }
}
