//! The open segment, which receives new rows until it is sealed.

use std::ops::Range;

use bytes::{Bytes, BytesMut};
use cairn_client::BlobCommit;
use cairn_codec::{Digest, row_digest};
use cairn_proto::records::Segment;
use tokio::time::Instant;

use super::row_buffers::{Base, RowState};
use super::row_map::{RowLocation, RowMap};
use super::sharing::SharedPrefix;
use super::{CommitTarget, Contents};
use crate::filesystem::posix::FsError;
use crate::filesystem::store::{NewSegment, SegmentLayout};

/// The most zeros that one commit stores in place of holes.
const ZERO_FILL_LIMIT_BYTES: u64 = 1 << 30;

/// The parts of [`Contents`] that a commit changes.
pub(crate) struct Checkpoint {
    rows: RowMap,
    digest: Digest,
    shared: Option<SharedPrefix>,
    dirty_rows: Vec<(u64, Base)>,
}

/// The row of the open segment that is not full.
#[derive(Debug, Clone, Copy)]
pub(super) struct PartialRow {
    pub(super) row: u64,
    pub(super) length: usize,
}

impl Contents {
    /// Uses `segment` for subsequent writes. Its layout must match [`Contents::fixed_layout`], if that is set.
    pub(crate) fn adopt(&mut self, segment: Box<dyn NewSegment>) {
        if self.fixed_layout().is_none() {
            self.layout = segment.layout();
        }
        self.take_segment();
        (self.segment, self.begun, self.is_unplaced) = (Some(segment), Instant::now(), false);
    }

    /// Removes the open segment. Dropping it aborts it in the background, unless it was committed.
    pub(super) fn take_segment(&mut self) -> Option<Box<dyn NewSegment>> {
        (self.next_open_row, self.next_in_order, self.partial) = (0, None, None);
        (self.revisits_rows, self.is_reserved) = (false, false);
        self.segment.take()
    }

    /// Returns true if a segment is open for writing.
    pub(crate) const fn has_segment(&self) -> bool {
        self.segment.is_some()
    }

    /// Aborts the open segment. The file must not use any of its rows.
    pub(crate) async fn abort_segment(&mut self) {
        if let Some(segment) = self.take_segment() {
            segment.abort().await;
        }
    }

    /// Writes a row to the open segment and records its location.
    pub(super) async fn send(&mut self, target: &CommitTarget, row: u64, bytes: Bytes) -> Result<(), FsError> {
        let open_row = match self.rows.place(row) {
            Some(RowLocation::Open { row: open_row }) => open_row,
            Some(RowLocation::Sealed { .. } | RowLocation::Buffered | RowLocation::Hole) | None => self.allocate(),
        };
        self.send_to(target, row, open_row, bytes).await
    }

    async fn send_to(&mut self, target: &CommitTarget, row: u64, open_row: u64, bytes: Bytes) -> Result<(), FsError> {
        let (length, is_full) = (bytes.len(), bytes.len() == self.row_size());
        if (self.segment.is_none() || self.is_outdated())
            && let Some(segment) =
                self.request_segment(target, SegmentLayout::Exact(self.layout), target.only_appends).await?
        {
            // Dropping the old segment aborts it in the background.
            (self.segment, self.is_unplaced) = (Some(segment), false);
        }
        let first_writable = self.make_room(length).await?;
        let open_row = if open_row < first_writable { self.allocate() } else { open_row };
        let adds_partial = !is_full && open_row >= self.next_open_row;
        if adds_partial {
            self.pad_partial_row(u64::MAX).await?;
        }
        self.segment.as_mut().ok_or(FsError::Unfinished)?.write_row(open_row, bytes).await?;
        if adds_partial || self.partial.is_some_and(|partial| partial.row == open_row) {
            self.partial = (!is_full).then_some(PartialRow { row: open_row, length });
        }
        self.next_in_order = Some(row + 1);
        self.next_open_row = self.next_open_row.max(open_row + 1);
        self.rows.set(row, RowLocation::Open { row: open_row });
        Ok(())
    }

    /// Prepares the open segment for a row of `length` bytes, and returns the first row that it accepts.
    async fn make_room(&mut self, length: usize) -> Result<u64, FsError> {
        let segment = self.segment.as_mut().ok_or(FsError::Unfinished)?;
        segment.make_room(length).await?;
        let first_writable = segment.first_writable_row();
        self.partial.take_if(|partial| partial.row < first_writable);
        Ok(first_writable)
    }

    /// Chooses a row of the open segment for a new file row. Reuses the partial row if the file no longer refers to it,
    /// because only the last row of a segment may be partial.
    fn allocate(&self) -> u64 {
        let unused = self.partial.filter(|partial| !self.rows.uses_open_row(partial.row));
        unused.map_or(self.next_open_row, |partial| partial.row)
    }

    /// Seals the open segment, if the file uses it, in preparation for `commit`. The segment outlives a conflict, so
    /// that its rows can be reapplied or kept as a refused version.
    pub(crate) async fn seal(&mut self, commit: &BlobCommit) -> Result<Option<Segment>, FsError> {
        if !self.rows.uses_open_segment() {
            return Ok(None);
        }
        let segment = self.segment.as_mut().ok_or(FsError::Unfinished)?;
        Ok(Some(segment.seal(commit).await?))
    }

    /// Pads the open segment's partial row with zeros unless it is the last of `open_rows`. The extent still ends
    /// where the file ends.
    pub(super) async fn pad_partial_row(&mut self, open_rows: u64) -> Result<(), FsError> {
        let Some(partial) = self.partial.filter(|partial| partial.row + 1 < open_rows) else { return Ok(()) };
        let mut bytes = BytesMut::zeroed(self.row_size());
        let segment = self.segment.as_mut().ok_or(FsError::Unfinished)?;
        if self.rows.uses_open_row(partial.row) {
            bytes[..partial.length].copy_from_slice(&segment.read_range(partial.row, 0..partial.length).await?);
        }
        segment.write_row(partial.row, bytes.freeze()).await?;
        self.partial = None;
        Ok(())
    }

    /// Copies each of `ranges` to the end of the open segment, where it becomes one extent. The ranges must be in
    /// order, and no row may be dirty.
    pub(super) async fn merge(&mut self, target: &CommitTarget, ranges: Vec<Range<u64>>) -> Result<(), FsError> {
        if ranges.is_empty() {
            return Ok(());
        }
        let hole_rows = ranges.iter().map(|rows| rows.end - rows.start - self.data_rows(rows.clone())).sum::<u64>();
        let length_bytes = hole_rows * self.row_size() as u64;
        if length_bytes > ZERO_FILL_LIMIT_BYTES {
            let what = "the file has too many extents, and filling holes";
            return Err(FsError::TooLarge { what, length_bytes, limit_bytes: ZERO_FILL_LIMIT_BYTES });
        }
        if self.partial.is_some() {
            self.make_room(self.row_size()).await?;
            self.pad_partial_row(u64::MAX).await?;
        }
        for row in ranges.into_iter().flatten() {
            let bytes = self.read_row_range(target, row, 0, self.row_length(row)).await?;
            let added = if self.is_hole(row) { row_digest(row, &bytes) } else { Digest::ZERO };
            self.send_to(target, row, self.next_open_row, bytes).await?;
            self.digest.add(&added);
        }
        Ok(())
    }

    /// Returns false during an outage of the masters.
    pub(crate) fn has_masters(&self) -> bool {
        self.store.outage_since().is_none()
    }

    /// Returns true if the open segment has rows of the file.
    pub(crate) fn has_sent_rows(&self) -> bool {
        self.rows.uses_open_segment()
    }

    /// Returns the state before a commit, or `None` if the file has changes outside the buffered rows.
    pub(crate) fn checkpoint(&self) -> Option<Checkpoint> {
        let is_in_memory = !self.has_sent_rows() && self.filled_bytes == self.size_bytes;
        is_in_memory.then(|| Checkpoint {
            rows: self.rows.clone(),
            digest: self.digest,
            shared: self.shared.clone(),
            dirty_rows: self.buffers.dirty_rows(),
        })
    }

    /// Returns to `checkpoint` after a commit that was not applied. Returns false if its rows are not buffered.
    pub(crate) fn roll_back(&mut self, checkpoint: Checkpoint) -> bool {
        let mut dirty_rows = checkpoint.dirty_rows.iter();
        if self.buffered_bytes() == 0 || dirty_rows.any(|(row, _)| self.buffers.get(*row).is_none()) {
            return false;
        }
        for (row, base) in checkpoint.dirty_rows {
            self.buffers.update(row, |buffered| (buffered.base, buffered.state) = (base, RowState::Dirty));
        }
        (self.rows, self.digest, self.filled_bytes) = (checkpoint.rows, checkpoint.digest, self.size_bytes);
        self.shared = checkpoint.shared;
        self.take_segment();
        true
    }
}
