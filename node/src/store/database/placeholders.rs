//! Placeholder tables, with which a database that has a damaged table opens with `paranoid_checks`.
//!
//! With that option, RocksDB refuses to start unless it can open its first tables. Without it, RocksDB continues after
//! failed flushes and compactions, and the option cannot change while the database is open. The placeholders are in the
//! otherwise empty default family, which comes first, so they are the only tables that the start needs.

use std::path::Path;

use rocksdb::{Error, SstFileWriter};

use super::settings::{self, Compression, Rocks};

/// Number of tables that RocksDB opens at a start (`kInitialLoadLimit`).
const TABLES: u8 = 16;

/// Adds the placeholders to the database in `dir`.
pub(super) fn add(rocks: &Rocks, dir: &Path) -> Result<(), Error> {
    remove(rocks)?;
    let mut paths = Vec::new();
    for number in 0..TABLES {
        let path = dir.join(format!("placeholder-{number}"));
        let mut table = SstFileWriter::create(settings::staging(Compression::None));
        table.open(&path)?;
        table.put([number], [])?;
        table.finish()?;
        paths.push(path);
    }
    rocks.ingest_external_file_opts(&settings::ingestion(), paths)
}

/// Deletes the placeholders, if there are any.
pub(super) fn remove(rocks: &Rocks) -> Result<(), Error> {
    rocks.delete_file_in_range([0], [TABLES])
}
