//! The steps of a trim on a node that has a chunk of the segment.

use std::sync::Arc;

use cairn_proto::RateLimit;
use tokio::sync::watch;

use super::{Rebuild, RebuildError, RebuildProgress};
use crate::device_set::OnlineDevice;
use crate::store::{CellMark, Position, StoreError, Tally, TrimProgress};

impl Rebuild {
    /// Verifies the stored cells against the chunk's record, and returns the totals of those that the trim would keep.
    pub(crate) async fn measure_trim(
        mut self,
        device: &OnlineDevice,
        background: &RateLimit,
        progress: watch::Sender<RebuildProgress>,
    ) -> Result<Tally, RebuildError> {
        let (segment, index, whole) = (self.segment, self.chunk_index, self.expected());
        let wanted = self.trim.take().map_or_default(|trim| trim.rows);
        let cells =
            device.run_blocking(move |store| store.sealed_cells(segment, index, whole.digest.as_bytes())).await?;
        self.trim = device.run_blocking(move |store| store.kept_cells(segment)).await?.map(|own| own.trim);
        if self.trim.as_ref().is_some_and(|own| !own.rows.includes(&wanted)) {
            return Err(StoreError::Stale { segment }.into());
        }
        let (mut stored, mut kept, layout) = (Tally::EMPTY, Tally::EMPTY, self.layout);
        for batch in self.batches() {
            let (cells, before) = (cells.clone(), stored.length_bytes);
            let mark =
                move |row| Ok(cells.read(Position::of_row(&layout, row))?.map(|cell| (row, CellMark::of(&cell))));
            let marks: Vec<_> = device.run_blocking(move |_| batch.rows.into_iter().map(mark).collect()).await?;
            for (row, mark) in marks.into_iter().flatten() {
                stored.add(&mark);
                if wanted.contains(row) {
                    kept.add(&mark);
                }
            }
            if progress.is_closed() {
                return Err(RebuildError::Abandoned);
            }
            background.spend(stored.length_bytes - before).await;
        }
        if stored != self.kept()?.map_or(whole, |own| own.tally) {
            let why = "the stored cells do not match the chunk's record".to_owned();
            return Err(StoreError::SealMismatch { why }.into());
        }
        Ok(kept)
    }

    /// Frees the cells that the trim does not keep, and returns the totals of the others.
    pub(crate) async fn apply_trim(
        mut self,
        device: &Arc<OnlineDevice>,
        background: &RateLimit,
        progress: watch::Sender<RebuildProgress>,
    ) -> Result<Tally, RebuildError> {
        let kept = self.share_trim(device).await?;
        let (segment, layout) = (self.segment, self.layout);
        let rows = layout.chunk_size(self.length_bytes, usize::from(self.chunk_index)).cells;
        let mut done = TrimProgress::default();
        while done.next_row < rows {
            done = device.run(|store| async move { store.free_trimmed(segment, layout, rows, done).await }).await?;
            if progress.is_closed() {
                return Err(RebuildError::Abandoned);
            }
            background.spend(done.read_bytes).await;
        }
        Ok(kept)
    }

    /// Gives both the request and the stored chunk the narrower of their trims. Returns the totals of the cells that
    /// the chunk must then have.
    pub(super) async fn share_trim(&mut self, device: &Arc<OnlineDevice>) -> Result<Tally, StoreError> {
        let (segment, whole) = (self.segment, self.expected());
        self.trim = match self.kept()? {
            Some(kept) => {
                Some(device.run(|store| async move { store.record_trim(segment, &whole, kept).await }).await?)
            }
            None => device.run_blocking(move |store| store.kept_cells(segment)).await?.map(|own| own.trim),
        };
        Ok(self.kept()?.map_or(whole, |kept| kept.tally))
    }
}
