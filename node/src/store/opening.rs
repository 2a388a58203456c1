//! Opens the instance with all that can be read of it: one that refuses to start has nothing to give, and what is missing
//! the masters have made again.

use std::path::Path;

use rocksdb::{ColumnFamilyDescriptor, Error, ErrorKind, Options};

use super::database::{Database, Rocks, bulk_name};
use super::generations::{self, Generations};
use super::record_copies::RecordCopy;
use super::settings::Settings;

/// What an instance may lack and is opened all the same.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Allowance {
    /// Nothing.
    Nothing,
    /// The end of its log, from the first record on that cannot be read. That is where a power cut leaves a log: all that
    /// was synced lies before. What a disk damaged looks alike.
    EndOfLog,
    /// Whatever cannot be read, of the log and of tables.
    Anything,
}

impl Allowance {
    const ALL: [Self; 3] = [Self::Nothing, Self::EndOfLog, Self::Anything];
}

/// An open instance.
pub(super) struct OpenedDatabase {
    pub(super) rocks: Rocks,
    /// Number of bulk families.
    pub(super) bulk_families: u32,
    pub(super) generations: Generations,
    /// Synced data was damaged, and what is there may name what is not.
    pub(super) has_gaps: bool,
}

/// Opens what is in `dir`, and says what it lacks. `damaged`: the newest generation is not to be compacted.
pub(super) fn open(dir: &Path, settings: &Settings, create: bool, damaged: bool) -> Result<OpenedDatabase, Error> {
    let mut refusals = Vec::new();
    for allowance in Allowance::ALL {
        match open_families(dir, settings, create, damaged, allowance) {
            Ok(opened) => {
                tell(dir, allowance, &refusals);
                return Ok(opened);
            }
            // Of anything else, such as a disk that does not answer, the data may be whole.
            Err(error) if error.kind() != ErrorKind::Corruption => return Err(error),
            Err(error) => refusals.push(error),
        }
    }
    Err(refusals.pop().expect("every allowance was refused"))
}

fn tell(dir: &Path, allowance: Allowance, refusals: &[Error]) {
    let dir = dir.display();
    let why = refusals.iter().map(AsRef::as_ref).collect::<Vec<&str>>().join("; ");
    match allowance {
        Allowance::Nothing => {}
        Allowance::EndOfLog => tracing::warn!(
            %dir,
            why,
            "the end of the log cannot be read and is left out: after a power cut, what was never acknowledged; \
             if the disk damaged more, the masters have the missing chunks made again"
        ),
        Allowance::Anything => tracing::error!(
            %dir,
            why,
            "the disk damaged the database; what cannot be read is left out, all the rest is verified now, and \
             the masters have the missing chunks made again"
        ),
    }
}

/// Opens the instance with all families it has. Only the newest generation is compacted, unless it is `damaged` too.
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
    // Those that an older store has not, and one that was being made anew, are made when it is open.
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

/// Families are made in order and never dropped, so the highest number tells how many there are.
fn count_bulk(names: &[String]) -> u32 {
    names.iter().filter_map(|name| Database::bulk_number(name)).max().map_or(0, |highest| highest + 1)
}
