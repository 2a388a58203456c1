use std::collections::BTreeSet;
use std::fs;
use std::io::{self, Write};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use cairn_disk::{if_exists, replace_file, sync_dir};
use cairn_proto::ids::SegmentId;
use parking_lot::Mutex;
use rocksdb::{LiveFile, Options};

use super::damage::table_number;
use super::new_family;
use super::settings::Rocks;
use crate::store::error::StoreError;
use crate::store::format::key::segment_of;

/// Column family name of generation 0. Later generations append their number.
const FIRST: &str = "cells";
const PREFIX: &str = "cells-";
/// Marker file in the database directory. It holds the error of a compaction that found a damaged table, for the next
/// start.
const MARKER: &str = "cells.damaged";

pub(crate) type SegmentRange = RangeInclusive<SegmentId>;

/// A table of a generation.
#[derive(Debug)]
pub(crate) struct LoggedTable {
    pub(crate) number: u64,
    pub(crate) segments: SegmentRange,
    /// False in level 0, whose tables RocksDB drops only with their column family.
    pub(crate) is_droppable: bool,
}

impl LoggedTable {
    pub(crate) fn of(file: &LiveFile) -> Option<Self> {
        let segments = segment_of(file.start_key.as_ref()?)?..=segment_of(file.end_key.as_ref()?)?;
        Some(Self { number: table_number(&file.name)?, segments, is_droppable: file.level > 0 })
    }

    pub(crate) fn covers(&self, other: &Self) -> bool {
        self.segments.contains(other.segments.start()) && self.segments.contains(other.segments.end())
    }
}

/// The generations (column families) of logged cells. New cells go to the *current* generation. The others are
/// *retired*: they may contain a damaged table and must not be compacted.
///
/// A retired generation can be reinstated only while a file lists its damaged tables.
#[derive(Debug)]
pub(crate) struct Generations {
    dir: PathBuf,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    numbers: BTreeSet<u32>,
    current: u32,
    switches: u64,
}

impl Generations {
    /// Finds the generations among the column families of the database in `dir`, and makes the highest current. A new
    /// database starts with generation 0.
    pub(crate) fn from_families(dir: &Path, families: &[String]) -> Self {
        let mut numbers: BTreeSet<u32> = families.iter().filter_map(|name| number(name)).collect();
        let current = numbers.last().copied().unwrap_or(0);
        numbers.insert(current);
        Self { dir: dir.to_owned(), state: Mutex::new(State { numbers, current, switches: 0 }) }
    }

    /// Returns the numbers of all generations, oldest first.
    pub(crate) fn all(&self) -> Vec<u32> {
        self.state.lock().numbers.iter().copied().collect()
    }

    pub(crate) fn current(&self) -> u32 {
        self.state.lock().current
    }

    /// Returns how often the current generation has changed since the start.
    pub(crate) fn switches(&self) -> u64 {
        self.state.lock().switches
    }

    /// Returns true if `generation` is the only generation.
    pub(crate) fn is_only(&self, generation: u32) -> bool {
        self.state.lock().numbers.iter().eq([&generation])
    }

    /// Retires a generation until its damaged `table` is gone, or permanently if that is `None`. Creates a successor
    /// if the generation is current.
    pub(crate) fn retire(
        &self,
        retired: u32,
        table: Option<u64>,
        rocks: &Rocks,
        options: &Options,
    ) -> Result<(), StoreError> {
        let mut state = self.state.lock();
        let known = if state.current == retired { Some(BTreeSet::new()) } else { self.damaged_tables(retired) };
        match known.zip(table) {
            Some((known, table)) if known.contains(&table) => {}
            Some((known, table)) => {
                let lines: Vec<String> = known.iter().chain([&table]).map(u64::to_string).collect();
                replace_file(&self.list_path(retired), lines.join("\n").as_bytes()).map_err(write_failed)?;
            }
            None => self.remove_list(retired)?,
        }
        if state.current == retired {
            let mut successor = state.numbers.last().unwrap_or(&retired) + 1;
            set_compacted(rocks, retired, false)?;
            while !new_family::create(rocks, &name(successor), options)? {
                successor += 1;
            }
            state.numbers.insert(successor);
            (state.current, state.switches) = (successor, state.switches + 1);
        }
        Ok(())
    }

    /// Returns the damaged tables of a retired generation, or `None` if the generation must be emptied. That is always
    /// safe, so it also applies if the list is unreadable.
    pub(crate) fn damaged_tables(&self, retired: u32) -> Option<BTreeSet<u64>> {
        fs::read_to_string(self.list_path(retired)).ok()?.lines().map(|line| line.parse().ok()).collect()
    }

    /// Makes a generation current again, and retires its successor. Returns false if it has damaged tables other than
    /// those `dropped`, or if a third generation exists, which a restart could then make current.
    pub(crate) fn reinstate(&self, retired: u32, dropped: &BTreeSet<u64>, rocks: &Rocks) -> Result<bool, StoreError> {
        let mut state = self.state.lock();
        if state.numbers.len() > 2 || self.damaged_tables(retired).as_ref() != Some(dropped) {
            return Ok(false);
        }
        self.remove_list(state.current)?;
        set_compacted(rocks, state.current, false)?;
        (state.current, state.switches) = (retired, state.switches + 1);
        set_compacted(rocks, retired, true).map(|()| true)
    }

    /// Drops a retired generation without reading its tables. No record may reference the generation.
    pub(crate) fn drop_retired(&self, retired: u32, rocks: &Rocks) -> Result<(), StoreError> {
        let mut state = self.state.lock();
        if state.current == retired || !state.numbers.contains(&retired) {
            return Ok(());
        }
        rocks.drop_cf(&name(retired)).map_err(write_failed)?;
        state.numbers.remove(&retired);
        // A reinstated generation has kept its list, because a restart would have retired it again.
        self.remove_list(retired).and_then(|()| self.remove_list(state.current))
    }

    fn list_path(&self, generation: u32) -> PathBuf {
        self.dir.join(format!("{}.tables", name(generation)))
    }

    fn remove_list(&self, generation: u32) -> Result<(), StoreError> {
        let removed = if_exists(fs::remove_file(self.list_path(generation))).map_err(write_failed)?;
        removed.map_or(Ok(()), |()| sync_dir(&self.dir).map_err(write_failed))
    }
}

fn set_compacted(rocks: &Rocks, generation: u32, is_compacted: bool) -> Result<(), StoreError> {
    let Some(family) = rocks.cf_handle(&name(generation)) else { return Ok(()) };
    let is_disabled = if is_compacted { "false" } else { "true" };
    rocks.set_options_cf(&family, &[("disable_auto_compactions", is_disabled)]).map_err(write_failed)
}

fn write_failed(error: impl std::error::Error) -> StoreError {
    StoreError::WriteFailed { why: error.to_string() }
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

/// Stores the error of a compaction in the marker file. If the disk is full, the file may stay empty.
pub(crate) fn mark_damaged(dir: &Path, why: &str) -> io::Result<()> {
    let mut file = fs::File::options().create(true).append(true).open(marker(dir))?;
    file.write_all(format!("{why}\n").as_bytes())?;
    file.sync_all()
}

/// Returns the text of the marker file, if it exists. An unreadable file counts as empty, and so names no table.
pub(crate) fn marked_damage(dir: &Path) -> Option<String> {
    marker(dir).exists().then(|| fs::read_to_string(marker(dir)).unwrap_or_default())
}

/// Removes the marker file. The generation must have been durably retired.
pub(crate) fn remove_marker(dir: &Path) -> io::Result<()> {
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
        let generations = Generations::from_families("db".as_ref(), &families);
        assert_eq!((generations.all(), generations.current()), (vec![1, 2], 2));
        assert_eq!(Generations::from_families("db".as_ref(), &[]).all(), [0]);
    }
}
