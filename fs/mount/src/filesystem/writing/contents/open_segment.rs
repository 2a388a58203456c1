//! The open segment, which receives new rows until it is sealed.

use std::ops::Range;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use cairn_client::{BlobCommit, OnOutage};
use cairn_codec::{Digest, row_digest};
use cairn_proto::records::Segment;
use tokio::time::Instant;

use super::row_buffers::{Base, RowState};
use super::row_map::{RowLocation, RowMap};
use super::sharing::SharedPrefix;
use super::{CommitTarget, Contents};
use crate::filesystem::posix::FsError;
use crate::filesystem::store::NewSegment;

/// Maximum time that an open segment stays empty before it is replaced. A restarted node refuses segments that were
/// placed on it before the restart.
const EMPTY_SEGMENT_LIFETIME: Duration = Duration::from_secs(5);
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
    length: usize,
}

impl Contents {
    /// Uses `segment` for subsequent writes. Its layout must match [`Contents::fixed_layout`], if that is set.
    pub(crate) fn adopt(&mut self, segment: Box<dyn NewSegment>) {
        if self.fixed_layout().is_none() {
            self.layout = segment.layout();
        }
        self.take_segment();
        self.segment = Some(segment);
        self.begun = Instant::now();
    }

    /// Removes the open segment. Dropping it aborts it in the background, unless it was committed.
    pub(super) fn take_segment(&mut self) -> Option<Box<dyn NewSegment>> {
        (self.next_open_row, self.next_in_order, self.partial) = (0, None, None);
        self.revisits_rows = false;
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
        let is_old = self.next_open_row == 0 && self.begun.elapsed() > EMPTY_SEGMENT_LIFETIME;
        // A write that has a segment need not wait for an outage.
        if self.segment.is_none() || (is_old && self.has_masters()) {
            let request = Box::pin(target.begin_for_rows(&self.store, self.layout, target.only_appends));
            let begun = if self.segment.is_some() { OnOutage::Fail.apply_to(request).await } else { request.await };
            match begun {
                // Dropping the old segment aborts it in the background.
                Ok(segment) => self.segment = Some(segment),
                Err(error) if self.segment.is_none() => return Err(error.into()),
                // The nodes may still accept the old segment.
                Err(error) => {
                    tracing::debug!(key = %target.key, %error, "cannot open a fresh segment; using the existing one");
                }
            }
        }
        let segment = self.segment.as_mut().expect("a segment was opened above");
        segment.make_room(bytes.len()).await?;
        let first_writable = segment.first_writable_row();
        self.partial.take_if(|partial| partial.row < first_writable);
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

    /// Returns true unless the nodes are known to have space for the data written so far and `more_bytes` after it.
    pub(crate) async fn may_lack_space(&mut self, more_bytes: usize) -> Result<bool, FsError> {
        let length = self.unsent_bytes(more_bytes);
        let Some(segment) = &mut self.segment else { return Ok(true) };
        // Each copy of an unfinished row uses space, so first renew the figures with the rows that were already sent.
        if segment.may_lack_space(length).await {
            segment.confirm_rows().await?;
        }
        Ok(segment.may_lack_space(length).await)
    }

    /// Returns the bytes of rows for which the nodes still need space after `more_bytes` are appended.
    fn unsent_bytes(&self, more_bytes: usize) -> usize {
        let (last, dirty) = (self.rows.rows().saturating_sub(1), self.buffers.dirty_count());
        let full_rows = dirty - usize::from(self.buffers.is_dirty(last));
        let sends_last = self.buffers.is_dirty(last) || (more_bytes > 0 && self.buffers.get(last).is_some());
        // Files that buffer many rows must not all count on the same free space.
        let others = if dirty > 1 { self.buffers.unsent_bytes_of_others() } else { 0 };
        full_rows * self.row_size() + if sends_last { self.row_length(last) } else { 0 } + more_bytes + others
    }

    /// Fails if the nodes have no space for the data written so far. Waits for them only if they are nearly full.
    pub(crate) async fn confirm_space(&mut self, target: &CommitTarget) -> Result<(), FsError> {
        if !self.store.is_low_on_space() || !self.may_lack_space(0).await? {
            return Ok(());
        }
        Box::pin(self.send_dirty_rows(target)).await?;
        let Some(segment) = &mut self.segment else { return Ok(()) };
        Ok(segment.confirm_rows().await?)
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

    /// Continues in `successor` after a refused save. The sealed segment accepts no more rows, so its rows are copied.
    pub(crate) async fn reopen_in(
        &mut self,
        target: &CommitTarget,
        successor: Box<dyn NewSegment>,
    ) -> Result<(), FsError> {
        let sealed = self.take_segment();
        self.adopt(successor);
        let Some(mut sealed) = sealed else { return Ok(()) };
        for run in self.rows.runs().to_vec() {
            let RowLocation::Open { row: start } = run.place else { continue };
            for (row, sealed_row) in (run.first..run.end()).zip(start..) {
                let bytes = sealed.read_range(sealed_row, 0..self.row_length(row)).await?;
                self.send_to(target, row, self.next_open_row, bytes).await?;
            }
        }
        Ok(())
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
        self.pad_partial_row(u64::MAX).await?;
        for row in ranges.into_iter().flatten() {
            let bytes = self.read_row_range(target, row, 0, self.row_length(row)).await?;
            if self.is_hole(row) {
                self.digest.add(&row_digest(row, &bytes));
            }
            self.send_to(target, row, self.next_open_row, bytes).await?;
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
