//! Opening of a RocksDB instance that may be damaged.

use std::path::{Path, PathBuf};

use rocksdb::{ColumnFamilyDescriptor, Error, Options};

use super::damage::is_damage;
use super::generations::{self, Generations};
use super::settings::{RecoveryMode, Rocks, Settings};
use super::{bulk_families, placeholders};
use crate::store::format::families::RecordFamily;

/// An empty column family that marks a store with packs and stored totals. An earlier release would delete the packs,
/// but it cannot open a database with an unknown family, and its error shows this name.
pub(super) const PACKS_MARKER: &str = "this-store-needs-a-later-release";

/// A newly opened RocksDB instance and its column family layout.
pub(super) struct OpenedDatabase {
    pub(super) rocks: Rocks,
    /// Number of bulk families.
    pub(super) bulk_families: u32,
    pub(super) generations: Generations,
}

/// Opens the database in `dir` with the strictest recovery mode that succeeds. A partial database is more useful than
/// none, because the masters rebuild the missing chunks. If synced data was skipped, also returns the cause.
pub(super) fn open_with_recovery(
    dir: &Path,
    settings: &Settings,
    create: bool,
) -> Result<(OpenedDatabase, Option<String>), Error> {
    let mut errors = Vec::new();
    for mode in RecoveryMode::ALL {
        match open_families(dir, settings, create, mode) {
            Ok(opened) => {
                log_recovery(dir, mode, &errors);
                if mode != RecoveryMode::SkipDamage {
                    return Ok((opened, None));
                }
                // That mode would also ignore future errors, so it serves only to get past the damage.
                placeholders::add(&opened.rocks, dir)?;
                drop(opened);
                let strict = open_families(dir, settings, false, RecoveryMode::Strict)?;
                return Ok((strict, errors.pop().map(Error::into_string)));
            }
            // Other errors, such as a failed write, do not imply that data is lost.
            Err(error) if !is_damage(&error) => return Err(error),
            Err(error) => errors.push(error),
        }
    }
    Err(errors.pop().expect("every recovery mode failed with an error"))
}

fn log_recovery(dir: &Path, mode: RecoveryMode, errors: &[Error]) {
    let dir = dir.display();
    let why = errors.iter().map(AsRef::as_ref).collect::<Vec<&str>>().join("; ");
    match mode {
        RecoveryMode::Strict => {}
        RecoveryMode::TruncateLog => tracing::warn!(
            %dir,
            why,
            "the end of the log cannot be read and was discarded; after a power failure this affects only \
             unacknowledged writes, and after disk corruption the masters rebuild the missing chunks"
        ),
        RecoveryMode::SkipDamage => tracing::error!(
            %dir,
            why,
            "the database is damaged; skipping unreadable data and starting a full scrub, and the masters \
             will rebuild the missing chunks"
        ),
    }
}

/// Opens the database with all its column families, and with automatic compaction disabled.
fn open_families(dir: &Path, settings: &Settings, create: bool, mode: RecoveryMode) -> Result<OpenedDatabase, Error> {
    let options = settings.database(create, mode);
    let names = if create { Vec::new() } else { Rocks::list_cf(&options, dir)? };
    let (bulk_families, generations) = (count_bulk(&names), Generations::from_families(dir, &names));
    let cells = generations.all().into_iter().map(|generation| (generations::name(generation), settings.logged(false)));
    // Missing record families are created after opening. A family is missing if the store predates mirroring or a
    // restore was interrupted.
    let is_there = |copy: &RecordFamily| create || names.iter().any(|name| name == copy.name());
    let records = RecordFamily::ALL.into_iter().filter(is_there);
    let records = records.map(|copy| (copy.name().to_owned(), settings.records(false)));
    let default = ("default".to_owned(), settings.bulk());
    let bulk = (0..bulk_families).map(|number| (bulk_families::name(number), settings.bulk()));
    let marker = names.iter().filter(|name| *name == PACKS_MARKER).map(|name| (name.clone(), settings.bulk()));
    let descriptors = cells
        .chain(records)
        .chain([default])
        .chain(bulk)
        .chain(marker)
        .map(|(name, options): (String, Options)| ColumnFamilyDescriptor::new(name, options));
    let rocks = Rocks::open_cf_descriptors(&options, existing_only(dir), descriptors)?;
    Ok(OpenedDatabase { rocks, bulk_families, generations })
}

/// Returns a path of `dir` with which `mkdir` cannot create it. RocksDB calls `mkdir` for each instance and each new
/// family. After a disk was detached, it would otherwise write its next logs and tables beneath the mount point.
pub(super) fn existing_only(dir: &Path) -> PathBuf {
    dir.join(".")
}

/// Returns the number of bulk families. They are created in order and never dropped, so the highest number determines
/// the count.
fn count_bulk(names: &[String]) -> u32 {
    names.iter().filter_map(|name| bulk_families::number(name)).max().map_or(0, |highest| highest + 1)
}
