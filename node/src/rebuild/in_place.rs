use std::sync::Arc;

use cairn_codec::{Coder, Frame};
use cairn_proto::RateLimit;
use futures_util::future::join;
use tokio::sync::watch;

use super::{Rebuild, RebuildError, RebuildProgress, RowBatch, Throttle, total_bytes};
use crate::device_set::{DeviceSet, OnlineDevice};
use crate::store::{CellMark, CellStatus, Inspector, Position, StoreError, Tally};

/// Maximum size of the repaired cells buffered until the whole chunk is inspected. Cells beyond this limit are read and
/// reconstructed a second time.
const MAX_BUFFERED_BYTES: usize = 16 << 20;

/// The cells to rewrite in one batch of rows.
struct RepairBatch {
    row_length: usize,
    /// Rows whose cells are intact but must be moved out of a damaged table or retired generation.
    to_move: Vec<u64>,
    /// Rows whose cells must be reconstructed from other chunks.
    to_reconstruct: Vec<u64>,
    /// Count, size and digest of the cells to rewrite.
    tally: Tally,
    /// The cells to rewrite, if they fit in the buffer.
    frames: Option<Vec<Frame>>,
}

/// The state of the inspection phase of an in-place repair.
struct ChunkInspection {
    device: Arc<OnlineDevice>,
    inspector: Inspector,
    coder: Coder,
    tally: Tally,
    buffered_bytes: usize,
    done: RebuildProgress,
}

impl Rebuild {
    /// Repairs the chunk in place by reconstructing each unreadable cell from other chunks. Nothing is written until
    /// the existing and reconstructed cells together match the chunk's record. Rebuilds the whole chunk if this node
    /// does not have it.
    pub(crate) async fn repair_in_place(
        mut self,
        devices: Arc<DeviceSet>,
        background: &RateLimit,
        progress: watch::Sender<RebuildProgress>,
    ) -> Result<Tally, RebuildError> {
        let (segment, chunk_index, expected) = (self.segment, self.chunk_index, self.expected());
        let Some(device) = devices.find(segment).await? else {
            return self.run(devices, background, progress).await;
        };
        let stored = self.share_trim(&device).await?;
        let begun = device.run_blocking(move |store| store.begin_repair(segment, chunk_index, &expected)).await?;
        let Some(mut repair) = begun else {
            return self.run(devices, background, progress).await;
        };
        let mut inspection = ChunkInspection {
            device: Arc::clone(&device),
            inspector: repair.inspector().clone(),
            coder: Coder::new(self.layout),
            tally: Tally::EMPTY,
            buffered_bytes: 0,
            done: RebuildProgress::default(),
        };
        let works = self.inspect(&mut inspection, background, &progress).await?;
        if inspection.tally != stored {
            let why = "the existing and reconstructed cells do not match the chunk's record".to_owned();
            return Err(StoreError::SealMismatch { why }.into());
        }
        for work in works {
            let frames = self.frames_to_write(&inspection, work).await?;
            background.spend(total_bytes(&frames)).await;
            let write = device
                .run(|store| async move { store.write_repaired_cells(&mut repair, frames).await.map(|()| repair) });
            repair = write.await?;
        }
        Ok(device.run(|store| async move { store.finish_repair(repair).await }).await?)
    }

    /// Inspects every cell of the chunk and reconstructs the unreadable cells.
    async fn inspect(
        &self,
        inspection: &mut ChunkInspection,
        background: &RateLimit,
        progress: &watch::Sender<RebuildProgress>,
    ) -> Result<Vec<RepairBatch>, RebuildError> {
        let throttle = Throttle::start(self.bytes_per_second);
        let mut works = Vec::new();
        for batch in self.batches() {
            let cell_bytes = self.layout.cell_length(batch.row_length, usize::from(self.chunk_index));
            let looked_at_bytes = (cell_bytes * batch.rows.len()) as u64;
            works.extend(self.inspect_batch(inspection, batch).await?);
            if progress.send(inspection.done).is_err() {
                return Err(RebuildError::Abandoned);
            }
            join(throttle.wait(inspection.done.read_bytes), background.spend(looked_at_bytes)).await;
        }
        Ok(works)
    }

    async fn inspect_batch(
        &self,
        inspection: &mut ChunkInspection,
        batch: RowBatch,
    ) -> Result<Option<RepairBatch>, RebuildError> {
        let found = self.inspect_rows(inspection, &batch.rows).await?;
        inspection.done.cells += found.len() as u64;
        let row_length = batch.row_length;
        let (mut to_move, mut to_reconstruct, mut frames) = (Vec::new(), Vec::new(), Vec::new());
        for (row, found) in batch.rows.into_iter().zip(found) {
            match found {
                CellStatus::Intact(frame) => inspection.tally.add(&CellMark::of(&frame)),
                CellStatus::NeedsMove(frame) => {
                    to_move.push(row);
                    frames.push(frame);
                }
                CellStatus::Unreadable => to_reconstruct.push(row),
            }
        }
        if to_move.is_empty() && to_reconstruct.is_empty() {
            return Ok(None);
        }
        let (made, read_bytes) = self.reconstruct_rows(&inspection.coder, &to_reconstruct, row_length).await?;
        inspection.done.read_bytes += read_bytes;
        frames.extend(made);
        let tally = tally_of(&frames);
        for frame in &frames {
            inspection.tally.add(&CellMark::of(frame));
        }
        let bytes: usize = frames.iter().map(|frame| frame.bytes().len()).sum();
        let is_held = inspection.buffered_bytes + bytes <= MAX_BUFFERED_BYTES;
        inspection.buffered_bytes += if is_held { bytes } else { 0 };
        Ok(Some(RepairBatch { row_length, to_move, to_reconstruct, tally, frames: is_held.then_some(frames) }))
    }

    /// Returns the cells to rewrite for one batch. Cells that were not buffered are read again and must match the
    /// result of the inspection.
    async fn frames_to_write(
        &self,
        inspection: &ChunkInspection,
        work: RepairBatch,
    ) -> Result<Vec<Frame>, RebuildError> {
        if let Some(frames) = work.frames {
            return Ok(frames);
        }
        let found = self.inspect_rows(inspection, &work.to_move).await?;
        let moved = found.into_iter().filter_map(|found| match found {
            CellStatus::NeedsMove(frame) => Some(frame),
            CellStatus::Intact(_) | CellStatus::Unreadable => None,
        });
        let mut frames: Vec<Frame> = moved.collect();
        frames.extend(self.reconstruct_rows(&inspection.coder, &work.to_reconstruct, work.row_length).await?.0);
        if tally_of(&frames) == work.tally {
            return Ok(frames);
        }
        let why = "its cells changed during the repair".to_owned();
        Err(StoreError::Broken { segment: self.segment, why }.into())
    }

    async fn reconstruct_rows(
        &self,
        coder: &Coder,
        rows: &[u64],
        row_length: usize,
    ) -> Result<(Vec<Frame>, u64), RebuildError> {
        if rows.is_empty() {
            return Ok((Vec::new(), 0));
        }
        self.read(coder, RowBatch { rows: rows.to_vec(), row_length }).await
    }

    async fn inspect_rows(&self, inspection: &ChunkInspection, rows: &[u64]) -> Result<Vec<CellStatus>, RebuildError> {
        let positions: Vec<Position> = rows.iter().map(|row| Position::of_row(&self.layout, *row)).collect();
        let inspector = inspection.inspector.clone();
        let statuses = positions.into_iter().map(move |position| inspector.inspect(position));
        Ok(inspection.device.run_blocking(|_| Ok(statuses.collect())).await?)
    }
}

fn tally_of(frames: &[Frame]) -> Tally {
    let mut tally = Tally::EMPTY;
    for frame in frames {
        tally.add(&CellMark::of(frame));
    }
    tally
}
