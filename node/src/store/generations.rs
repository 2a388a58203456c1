use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use rocksdb::Options;

use super::error::StoreError;
use super::settings::Rocks;

/// Column family name of generation 0. Later generations append their number.
const FIRST: &str = "cells";
const PREFIX: &str = "cells-";
/// Marker file in the database directory. It records that a compaction found a damaged table, and makes the next start
/// retire the newest generation.
const MARKER: &str = "cells.damaged";

/// The generations (column families) of logged cells. New cells go to the newest generation. Older generations are
/// retired: they contain a damaged table and must not be compacted. Their cells are moved to the newest generation, and
/// they are then dropped without being read.
#[derive(Debug)]
pub(crate) struct Generations {
    numbers: Mutex<BTreeSet<u32>>,
}

impl Generations {
    /// Finds the generations among a database's column families. A new database starts with generation 0.
    pub(crate) fn from_families(families: &[String]) -> Self {
        let mut numbers: BTreeSet<u32> = families.iter().filter_map(|name| number(name)).collect();
        if numbers.is_empty() {
            numbers.insert(0);
        }
        Self { numbers: Mutex::new(numbers) }
    }

    /// Returns the numbers of all generations, oldest first.
    pub(crate) fn all(&self) -> Vec<u32> {
        self.numbers.lock().iter().copied().collect()
    }

    pub(crate) fn newest(&self) -> u32 {
        *self.numbers.lock().last().expect("at least one generation exists")
    }

    /// Disables compaction of generation `retired` and creates its successor. Does nothing if a successor exists.
    pub(crate) fn retire(&self, retired: u32, rocks: &Rocks, options: &Options) -> Result<(), StoreError> {
        let failed = |error: rocksdb::Error| StoreError::WriteFailed { why: error.to_string() };
        let mut numbers = self.numbers.lock();
        if numbers.last().is_some_and(|newest| *newest > retired) {
            return Ok(());
        }
        if let Some(family) = rocks.cf_handle(&name(retired)) {
            rocks.set_options_cf(&family, &[("disable_auto_compactions", "true")]).map_err(failed)?;
        }
        rocks.create_cf(name(retired + 1), options).map_err(failed)?;
        numbers.insert(retired + 1);
        Ok(())
    }

    /// Drops a retired generation without reading its tables. No record may reference the generation.
    pub(crate) fn drop_retired(&self, retired: u32, rocks: &Rocks) -> Result<(), StoreError> {
        let mut numbers = self.numbers.lock();
        if numbers.last().is_none_or(|newest| *newest <= retired) || !numbers.contains(&retired) {
            return Ok(());
        }
        rocks.drop_cf(&name(retired)).map_err(|error| StoreError::WriteFailed { why: error.to_string() })?;
        numbers.remove(&retired);
        Ok(())
    }
}

/// Returns the column family name of a generation.
pub(crate) fn name(generation: u32) -> String {
    if generation == 0 { FIRST.to_owned() } else { format!("{PREFIX}{generation}") }
}

/// Parses the generation number from a column family name. Returns `None` for other families.
pub(crate) fn number(family: &str) -> Option<u32> {
    if family == FIRST { Some(0) } else { family.strip_prefix(PREFIX)?.parse().ok() }
}

fn marker(dir: &Path) -> PathBuf {
    dir.join(MARKER)
}

/// Creates the marker file that makes the next start retire the newest generation.
pub(crate) fn mark_damaged(dir: &Path) -> std::io::Result<()> {
    fs::File::create(marker(dir))?.sync_all()
}

pub(crate) fn is_marked_damaged(dir: &Path) -> bool {
    marker(dir).exists()
}

/// Removes the marker file. The generation must have been durably retired.
pub(crate) fn remove_marker(dir: &Path) -> std::io::Result<()> {
    fs::remove_file(marker(dir))
}

#[cfg(test)]
mod tests {
    use super::{Generations, name, number};

    #[test]
    fn generations_are_parsed_from_family_names() {
        for generation in [0, 1, 17] {
            assert_eq!(number(&name(generation)), Some(generation));
        }
        assert_eq!((number("chunks"), number("cells-x"), number("files-1")), (None, None, None));
        let families = ["default", "cells-2", "chunks", "cells-1", "files-0"].map(str::to_owned);
        let generations = Generations::from_families(&families);
        assert_eq!((generations.all(), generations.newest()), (vec![1, 2], 2));
        assert_eq!(Generations::from_families(&[]).all(), [0]);
    }
}
