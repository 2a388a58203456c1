//! In-place repair of sealed chunks, and migration of logged cells out of retired generations.
//!
//! Cells that are unreadable or stored in a damaged table are rewritten through the write-ahead log, where they shadow
//! the old cells. The chunk record is updated last. An interrupted repair leaves only unreferenced or identical cells.

use std::sync::Arc;

use cairn_codec::Frame;
use cairn_proto::ids::SegmentId;
use fail::fail_point;

use super::cells::Cells;
use super::change::{Change, LoggedFamily};
use super::chunk_record::ChunkRecord;
use super::error::StoreError;
use super::inspection::Inspector;
use super::key::{Position, chunks, end_of_cells, first_cell};
use super::placement::Placement;
use super::reclaim::drop_table;
use super::writer::Durability;
use super::{Store, Tally};

/// The state of an in-place repair of one sealed chunk.
pub struct Mending {
    segment: SegmentId,
    /// The chunk record at the start of the repair. The repair is discarded if the record changes before it finishes.
    before: ChunkRecord,
    after: Placement,
    inspector: Inspector,
    has_written: bool,
}

impl Mending {
    /// Returns the inspector for the chunk's cells.
    pub fn inspector(&self) -> &Inspector {
        &self.inspector
    }

    /// Excludes the chunk's damaged bulk tables from the repair, so that they are not dropped.
    pub(super) fn without_suspects(mut self) -> Self {
        self.inspector.suspects.clear();
        self
    }

    /// Counts a rewritten cell in the new placement, unless it was already logged in the same generation.
    fn count(&mut self, position: Position, payload_bytes: u64) {
        let in_tables = self.after.bulk.is_some_and(|bulk| position >= bulk.first);
        if in_tables || self.inspector.moves_logged {
            self.after.count_logged(position, payload_bytes);
        }
    }
}

impl Store {
    /// Starts an in-place repair. Returns `None` if the store has no such chunk, and fails if the chunk index or
    /// `expected` does not match the record.
    pub fn begin_mending(
        &self,
        segment: SegmentId,
        chunk_index: u8,
        expected: &Tally,
    ) -> Result<Option<Mending>, StoreError> {
        let Some(before) = self.record(segment)? else { return Ok(None) };
        if before.chunk_index != chunk_index {
            return Err(StoreError::AnotherChunk { segment });
        }
        if before.tally != *expected {
            return Err(StoreError::Stale { segment });
        }
        let database = &self.context.database;
        database.forget_cells();
        let generation = database.newest_generation();
        let moved = Placement { generation, logged_cells: 0, logged_bytes: 0, ..before.placement };
        let moves_logged = before.placement.generation != generation;
        let after = if moves_logged { moved } else { before.placement };
        let cells = Cells::new(Arc::clone(database), segment, chunk_index, before.placement);
        let suspects = self.suspects.lock().get(&segment).cloned().unwrap_or_default();
        let inspector = Inspector { cells, placement: before.placement, moves_logged, suspects };
        Ok(Some(Mending { segment, before, after, inspector, has_written: false }))
    }

    /// Writes repaired cells. The chunk record references them only after [`Self::finish_repair`].
    pub async fn write_mended(&self, mending: &mut Mending, frames: Vec<Frame>) -> Result<(), StoreError> {
        self.let_in(&frames)?;
        self.require_newest(mending)?;
        let mut changes = Vec::with_capacity(frames.len());
        for frame in frames {
            let position = Position { stripe: frame.id().stripe, row: frame.id().row };
            mending.count(position, frame.payload_len() as u64);
            let (family, key) = (LoggedFamily::Cells(mending.after.generation), position.key(mending.segment).to_vec());
            changes.push(Change::Put { family, key, value: frame.into_bytes() });
        }
        mending.has_written |= !changes.is_empty();
        self.write(changes, Durability::Buffered).await
    }

    /// Durably updates the chunk record to reference the repaired cells, then drops the chunk's damaged tables.
    pub async fn end_mending(&self, mending: Mending) -> Result<Tally, StoreError> {
        let (segment, tally) = (mending.segment, mending.before.tally);
        {
            let _sealed = self.sealed_changes.lock().await;
            self.require_newest(&mending)?;
            if self.record(segment)?.as_ref() != Some(&mending.before) {
                return self.drop_mended(&mending).await;
            }
            if mending.has_written || mending.inspector.moves_logged {
                fail_point!("cells-mended", |_| Err(StoreError::WriteFailed { why: "failpoint".to_owned() }));
                let record = ChunkRecord { placement: mending.after, ..mending.before.clone() };
                let (family, key) = (LoggedFamily::Chunks, chunks::record(segment));
                self.write(vec![Change::Put { family, key, value: record.encode() }], Durability::Synced).await?;
                fail_point!("chunk-mended", |_| Err(StoreError::WriteFailed { why: "failpoint".to_owned() }));
            }
        }
        if let Some(bulk) = mending.before.placement.bulk {
            for table in &mending.inspector.suspects {
                drop_table(&self.context.database, bulk.family, table.first.key(segment), table.last.key(segment))?;
            }
        }
        if !mending.inspector.suspects.is_empty() {
            self.suspects.lock().remove(&segment);
        }
        Ok(tally)
    }

    /// Abandons a repair whose chunk was deleted or changed concurrently. Always returns an error.
    async fn drop_mended(&self, mending: &Mending) -> Result<Tally, StoreError> {
        let segment = mending.segment;
        if self.record(segment)?.is_none() && mending.has_written {
            let family = LoggedFamily::Cells(mending.after.generation);
            let (from, to) = (first_cell(segment).to_vec(), end_of_cells(segment));
            self.write(vec![Change::DeleteRange { family, from, to }], Durability::Buffered).await?;
        }
        Err(StoreError::NotFound { segment })
    }

    fn require_newest(&self, mending: &Mending) -> Result<(), StoreError> {
        if self.context.database.newest_generation() == mending.after.generation {
            return Ok(());
        }
        Err(StoreError::Broken {
            segment: mending.segment,
            why: "its generation of logged cells was retired during the repair".to_owned(),
        })
    }
}
