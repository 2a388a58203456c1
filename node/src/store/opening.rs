//! Opens the instance with all that can be read of it: one that refuses to start has nothing to give, and what is missing
//! the masters have made again.

use std::path::Path;

use rocksdb::{ColumnFamilyDescriptor, Error, ErrorKind, Options};

use super::database::{Database, Rocks, bulk_name};
use super::generations::{self, Generations};
use super::record_copies::RecordCopy;
use super::settings::Settings;

/// The amount of damage that is tolerated when the database is opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Allowance {
    /// No damage is tolerated.
    Nothing,
    /// The write-ahead log is truncated at its first unreadable record. After a power failure this loses only unsynced
    /// writes. Disk corruption in the log is indistinguishable from that case.
    EndOfLog,
    /// All unreadable log records and tables are skipped.
    Anything,
}

impl Allowance {
    const ALL: [Self; 3] = [Self::Nothing, Self::EndOfLog, Self::Anything];
}

/// A newly opened RocksDB instance and its column family layout.
pub(super) struct OpenedDatabase {
    pub(super) rocks: Rocks,
    /// Number of bulk families.
    pub(super) bulk_families: u32,
    pub(super) generations: Generations,
    /// Whether synced data was skipped, so that records may reference missing cells.
    pub(super) has_gaps: bool,
}

/// Opens the database in `dir` with the strictest recovery mode that succeeds. A partial database is more useful than
/// none, because the masters rebuild the missing chunks. If `damaged` is true, the newest generation is not compacted.
pub(super) fn open(dir: &Path, settings: &Settings, create: bool, damaged: bool) -> Result<OpenedDatabase, Error> {
    let mut refusals = Vec::new();
    for allowance in Allowance::ALL {
        match open_families(dir, settings, create, damaged, allowance) {
            Ok(opened) => {
                tell(dir, allowance, &refusals);
                return Ok(opened);
            }
            // Other errors, such as I/O errors, do not imply that data is lost.
            Err(error) if error.kind() != ErrorKind::Corruption => return Err(error),
            Err(error) => refusals.push(error),
        }
    }
    Err(refusals.pop().expect("every recovery mode failed with an error"))
}

fn tell(dir: &Path, allowance: Allowance, refusals: &[Error]) {
    let dir = dir.display();
    let why = refusals.iter().map(AsRef::as_ref).collect::<Vec<&str>>().join("; ");
    match allowance {
        Allowance::Nothing => {}
        Allowance::EndOfLog => tracing::warn!(
            %dir,
            why,
            "the end of the log cannot be read and was discarded; after a power failure this affects only \
             unacknowledged writes, and after disk corruption the masters rebuild the missing chunks"
        ),
        Allowance::Anything => tracing::error!(
            %dir,
            why,
            "the database is damaged; skipping unreadable data and starting a full scrub, and the masters \
             will rebuild the missing chunks"
        ),
    }
}

/// Opens the database with all its column families. Only the newest generation is compacted, and only if `damaged` is
/// false.
fn open_families(
    dir: &Path,
    settings: &Settings,
    create: bool,
    damaged: bool,
    allowance: Allowance,
) -> Result<OpenedDatabase, Error> {
    let options = settings.database(create, allowance);
    let names = if create { Vec::new() } else { Rocks::list_cf(&options, dir)? };
    let (bulk_families, generations) = (count_bulk(&names), Generations::among(&names));
    let newest = generations.newest();
    let cells = generations
        .all()
        .into_iter()
        .map(|generation| (generations::name(generation), settings.logged(generation == newest && !damaged)));
    // Missing record families are created after opening. A family is missing if the store predates mirroring or a
    // restore was interrupted.
    let is_there = |copy: &RecordCopy| create || names.iter().any(|name| name == copy.name());
    let records = RecordCopy::ALL.into_iter().filter(is_there);
    let records = records.map(|copy| (copy.name().to_owned(), settings.records(!damaged)));
    let default = ("default".to_owned(), settings.bulk());
    let bulk = (0..bulk_families).map(|number| (bulk_name(number), settings.bulk()));
    let descriptors = cells
        .chain(records)
        .chain([default])
        .chain(bulk)
        .map(|(name, options): (String, Options)| ColumnFamilyDescriptor::new(name, options));
    let rocks = Rocks::open_cf_descriptors(&options, dir, descriptors)?;
    Ok(OpenedDatabase { rocks, bulk_families, generations, has_gaps: allowance == Allowance::Anything })
}

/// Returns the number of bulk families. They are created in order and never dropped, so the highest number determines
/// the count.
fn count_bulk(names: &[String]) -> u32 {
    names.iter().filter_map(|name| Database::bulk_number(name)).max().map_or(0, |highest| highest + 1)
}
