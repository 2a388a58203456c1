use std::sync::atomic::Ordering;

use bytes::Bytes;
use cairn_codec::Frame;
use fail::fail_point;

use super::change::Change;
use super::chunk_record::ChunkRecord;
use super::error::StoreError;
use super::open_segment::{OpenSegment, SegmentProgress};
use super::rebuilder::is_same_writer;
use super::writer::Durability;
use super::{Store, Tally, Target};

impl Store {
    /// Stores the final cells and seals the chunk, so that it accepts no more cells. The cells and the chunk record,
    /// which includes `commit`, are durable on return. Repeating the call returns the same result.
    pub async fn seal(
        &self,
        target: &Target,
        frames: Vec<Frame>,
        expected: &Tally,
        commit: Bytes,
        may_open: impl FnOnce() -> Result<(), StoreError>,
    ) -> Result<Tally, StoreError> {
        let opened = if frames.is_empty() {
            self.segments.find(target.segment, target.transaction, target.chunk_index)
        } else {
            self.let_in(&frames)?;
            self.open_segment(target, may_open).map(Some)
        };
        // Check the record after the open segments, so that a concurrent seal is not missed.
        if let Some(tally) = self.sealed(target, expected)? {
            return Ok(tally);
        }
        let segment = opened?.ok_or_else(|| mismatch(&Tally::EMPTY, expected))?;
        let mut progress = segment.progress().await;
        if let Some(record) = progress.sealed() {
            return sealed_again(target, record, expected);
        }
        segment.require_writing(&progress)?;
        segment.accept_attempt(&mut progress, target.attempt)?;
        let changes = self.absorb(&segment, &mut progress, frames).await?;
        if progress.tally() != *expected {
            let error = mismatch(&progress.tally(), expected);
            self.write_buffered(&segment, &mut progress, changes).await?;
            return Err(error);
        }
        self.write_sealed(&segment, &mut progress, changes, commit).await
    }

    /// Returns the result for a repeated seal, or `None` if the segment is not sealed in this store. The result does
    /// not depend on the current boot or session.
    pub fn sealed(&self, target: &Target, expected: &Tally) -> Result<Option<Tally>, StoreError> {
        self.record(target.segment)?.map(|record| sealed_again(target, &record, expected)).transpose()
    }

    async fn write_sealed(
        &self,
        segment: &OpenSegment,
        progress: &mut SegmentProgress,
        mut changes: Vec<Change>,
        commit: Bytes,
    ) -> Result<Tally, StoreError> {
        let closed = progress.close_tables(&self.context).await;
        closed.inspect_err(|error| progress.break_off(error))?;
        let record = segment.record(progress, commit);
        changes.extend(segment.sealing(progress, &record));
        let written = self.write(changes, Durability::Synced).await;
        written.inspect_err(|error| progress.break_off(error))?;
        let tally = record.tally;
        progress.seal(record);
        self.segments.forget(segment.id);
        self.sealed_chunks.fetch_add(1, Ordering::Relaxed);
        fail_point!("chunk-sealed", |_| Err(StoreError::WriteFailed { why: "failpoint".to_owned() }));
        Ok(tally)
    }
}

/// Returns the chunk's tally if a repeated seal matches the existing record, and an error otherwise.
fn sealed_again(target: &Target, record: &ChunkRecord, expected: &Tally) -> Result<Tally, StoreError> {
    if !is_same_writer(record.transaction, target.transaction) || record.chunk_index != target.chunk_index {
        return Err(StoreError::AlreadySealed { segment: target.segment });
    }
    if record.tally == *expected { Ok(record.tally) } else { Err(mismatch(&record.tally, expected)) }
}

fn mismatch(held: &Tally, expected: &Tally) -> StoreError {
    let why = format!(
        "the stored chunk (cells: {}, bytes: {}) does not match the writer's totals (cells: {}, bytes: {}){}",
        held.cells,
        held.length_bytes,
        expected.cells,
        expected.length_bytes,
        if held.digest == expected.digest { "" } else { "; the digests differ" },
    );
    StoreError::SealMismatch { why }
}
