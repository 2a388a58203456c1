//! Evacuation of retired generations, one table at a time.
//!
//! The chunks in a table's key range move to the current generation, and the table is then dropped without being read.
//! Once its damaged tables are gone, the largest generation is reinstated. Any other generation is emptied.

use cairn_proto::ids::SegmentId;
use tokio::runtime::Handle;

use crate::store::Store;
use crate::store::database::change::Change;
use crate::store::database::generations::{LoggedTable, SegmentRange};
use crate::store::database::writer::{Durability, database_failure};
use crate::store::error::StoreError;
use crate::store::format::families::LoggedFamily;
use crate::store::format::key::{chunks, end_of_cells, first_cell};
use crate::store::space::reclaim::{UnreclaimedSpace, flush};

/// Number of records listed at a time.
const PAGE_RECORDS: usize = 256;
const ALL_SEGMENTS: SegmentRange = SegmentId::from_bytes([0; 16])..=SegmentId::from_bytes([u8::MAX; 16]);

/// One attempt to evacuate a retired generation.
struct Evacuation<'a> {
    store: &'a Store,
    generation: u32,
    runtime: Handle,
    is_stopped: &'a dyn Fn() -> bool,
    on_damage: &'a dyn Fn(SegmentId, u8, &str),
}

impl Store {
    /// Retires the generation that has the table which the error `why` names. An error that names no table condemns
    /// all of `generation`.
    pub(crate) fn retire_damaged(&self, generation: u32, why: &str) -> Result<(), StoreError> {
        self.context.database.retire_damaged(generation, why)
    }

    /// Evacuates the retired generations as far as possible. An unreadable chunk stays until it is repaired, and is
    /// passed to `on_damage` with its index and the cause. Only one blocking thread of a Tokio runtime may call this.
    pub(crate) fn evacuate(
        &self,
        is_stopped: &dyn Fn() -> bool,
        on_damage: &dyn Fn(SegmentId, u8, &str),
    ) -> Result<(), StoreError> {
        let (database, runtime) = (&self.context.database, Handle::current());
        for generation in database.generations() {
            if generation == database.current_generation() {
                continue;
            }
            // A repair or a trim that has the lock may have chosen the generation before it was retired.
            drop(self.record_lock.blocking_lock());
            let evacuation = Evacuation { store: self, generation, runtime: runtime.clone(), is_stopped, on_damage };
            if !evacuation.try_to_keep()? && evacuation.empty()? {
                runtime.block_on(self.drop_retired_generations())?;
            }
        }
        Ok(())
    }
}

impl Evacuation<'_> {
    /// Drops the damaged tables, and reinstates the generation when they are gone. Returns false if it must be emptied.
    fn try_to_keep(&self) -> Result<bool, StoreError> {
        let database = &self.store.context.database;
        let Some(damaged) = database.damaged_tables(self.generation) else { return Ok(false) };
        let is_damaged = |table: &LoggedTable| damaged.contains(&table.number);
        let tables = database.logged_tables(self.generation)?;
        let targets: Vec<_> = tables.iter().filter(|table| is_damaged(table)).collect();
        if targets.iter().any(|table| !table.is_droppable) || database.largest_generation()? != self.generation {
            return Ok(false);
        }
        let covered = tables.iter().filter(|table| targets.iter().any(|target| target.covers(table)));
        let is_evacuated = self.drop_tables(covered, true)?;
        // RocksDB also keeps a table that shares its first or last key with the next table of its level.
        if is_evacuated && database.logged_tables(self.generation)?.iter().any(is_damaged) {
            return Ok(false);
        }
        let bytes = database.surplus_bytes()?;
        if is_evacuated && database.reinstate_generation(self.generation, &damaged)? {
            tracing::info!(generation = self.generation, "dropped the damaged tables of a generation of logged cells");
            self.store.reclaimer.unreclaimed(Some(UnreclaimedSpace { bytes, span: ALL_SEGMENTS.into_inner() }));
            return Ok(true);
        }
        // Deletions free nothing in a retired generation, so it cannot wait indefinitely for a repair or a writer.
        Ok(bytes <= database.reserve().evacuation_bytes())
    }

    /// Moves all chunks. Returns true if none is left.
    fn empty(&self) -> Result<bool, StoreError> {
        let database = &self.store.context.database;
        database.retire_generation(self.generation)?;
        // A restart makes the highest generation current.
        let may_return = database.generations().last() == Some(&self.generation);
        self.drop_tables(database.logged_tables(self.generation)?.iter(), may_return)?;
        self.move_chunks(&ALL_SEGMENTS)
    }

    /// Drops each table whose chunks can all be moved. That uncovers the cells that the table has overwritten or
    /// deleted, so its key range is deleted first if the generation `may_return` to use. Returns true if all chunks
    /// were moved.
    fn drop_tables<'t>(
        &self,
        tables: impl Iterator<Item = &'t LoggedTable>,
        may_return: bool,
    ) -> Result<bool, StoreError> {
        let (database, fatal) = (&self.store.context.database, &self.store.context.fatal);
        let Some(cells) = database.generation(self.generation) else { return Ok(true) };
        let mut is_evacuated = true;
        for table in tables.filter(|table| table.is_droppable) {
            if !self.move_chunks(&table.segments)? {
                is_evacuated = false;
                continue;
            }
            let (from, to) = (first_cell(*table.segments.start()).to_vec(), end_of_cells(*table.segments.end()));
            // Otherwise one flipped bit in the log could restore records that point to the dropped table.
            flush(database, fatal)?;
            if may_return {
                let family = LoggedFamily::Cells(self.generation);
                let deletion = Change::DeleteRange { family, from: from.clone(), to: to.clone() };
                self.runtime.block_on(self.store.write(vec![deletion], Durability::Buffered))?;
                flush(database, fatal)?;
            }
            let dropped = database.rocks().delete_file_in_range_cf(&cells, from, to);
            dropped.map_err(|error| database_failure(database, &error, fatal))?;
        }
        Ok(is_evacuated)
    }

    /// Moves the chunks of `segments`. Returns true if no chunk and no open segment needs their keys any longer.
    fn move_chunks(&self, segments: &SegmentRange) -> Result<bool, StoreError> {
        // Check the open segments before the records, so that a segment sealed in between is not missed.
        let mut is_unused = !self.store.segments.uses_range(self.generation, segments);
        let mut page = vec![*segments.start()];
        while let Some(&last) = page.last() {
            for segment in page {
                if (self.is_stopped)() {
                    return Ok(false);
                }
                is_unused &= self.move_chunk(segment, *segments == ALL_SEGMENTS)?;
            }
            page = self.store.context.database.segments(&chunks::record_prefix(), Some(last), PAGE_RECORDS)?;
            page.retain(|segment| segments.contains(segment));
        }
        Ok(is_unused)
    }

    /// Returns false if the chunk has to stay. The record of a chunk without logged cells changes only if the
    /// generation is about to be dropped.
    fn move_chunk(&self, segment: SegmentId, drops_generation: bool) -> Result<bool, StoreError> {
        while let Some(record) = self.store.record(segment)?
            && record.placement.generation == self.generation
            && (drops_generation || record.may_have_logged_cells())
        {
            match self.runtime.block_on(self.store.move_logged_as(segment, Durability::Buffered)) {
                // The move is abandoned if the record changes meanwhile.
                Ok(_) => {}
                Err(error @ (StoreError::ReadFailed { .. } | StoreError::CellCorrupt { .. })) => {
                    (self.on_damage)(segment, record.chunk_index, &error.to_string());
                    return Ok(false);
                }
                Err(error) => return Err(error),
            }
        }
        Ok(true)
    }
}

#[cfg(test)]
mod tests;
