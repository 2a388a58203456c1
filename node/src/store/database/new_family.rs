//! Creates a column family in an open database.

use rocksdb::Options;

use super::settings::Rocks;
use crate::store::error::StoreError;

/// Creates the family `name`. Returns false if an earlier attempt has left it behind, as on a full disk: RocksDB records
/// a family before it writes its options, and returns no handle if that fails. Such a family is empty, and cannot be
/// used before the next start.
pub(super) fn create(rocks: &Rocks, name: &str, options: &Options) -> Result<bool, StoreError> {
    match rocks.create_cf(name, options) {
        Ok(()) => Ok(true),
        Err(error) if error.as_ref().contains("Column family already exists") => Ok(false),
        Err(error) => Err(StoreError::WriteFailed { why: error.to_string() }),
    }
}
