//! Gives the unsent rows a place: a usable segment in a layout that fits, and space on its nodes.
//!
//! These steps come before a change, so that a refusal leaves the file as it was.

use std::ops::Range;
use std::time::Duration;

use bytes::BytesMut;
use cairn_client::{ClientError, OnOutage, is_log_layout};
use cairn_codec::Layout;
use tokio::time::Instant;

use super::open_segment::PartialRow;
use super::row_buffers::Base;
use super::row_map::RowLocation;
use super::{CommitTarget, Contents};
use crate::filesystem::posix::FsError;
use crate::filesystem::store::{NewSegment, SegmentLayout};

/// Maximum time that an open segment stays empty before it is replaced. A restarted node refuses segments that were
/// placed on it before the restart.
const EMPTY_SEGMENT_LIFETIME: Duration = Duration::from_secs(5);
/// The size of the dirty rows from which a file sends them before it reserves more space. Nodes limit their grants.
const RESERVED_LIMIT_BYTES: usize = 16 << 20;

impl Contents {
    /// Returns the layout for the next segment. `chosen` applies only if the file has no data.
    pub(crate) fn next_layout(&self, chosen: Option<Layout>) -> SegmentLayout {
        if self.fixed_layout().is_some() { self.preferred_layout() } else { SegmentLayout::New(chosen) }
    }

    pub(crate) const fn preferred_layout(&self) -> SegmentLayout {
        SegmentLayout::Preferred(self.layout, self.size_bytes)
    }

    /// Uses a segment that was opened ahead of the writes. A lack of space, and another layout, are left to the first of
    /// them, because the file may only be read or emptied.
    pub(crate) fn offer(&mut self, begun: Result<Box<dyn NewSegment>, FsError>) -> Result<(), FsError> {
        match begun {
            Ok(segment) if self.fixed_layout().is_none_or(|own| own == segment.layout()) => self.adopt(segment),
            Err(error) if !error.is_no_space() => return Err(error),
            Ok(_) | Err(_) => {
                self.take_segment();
                self.is_unplaced = true;
            }
        }
        Ok(())
    }

    /// Returns true if the next write must request a segment, because the last request gave none that fits.
    pub(crate) const fn is_unplaced(&self) -> bool {
        self.is_unplaced
    }

    /// Returns true if the open segment has rows of the file, or keeps space for them.
    pub(crate) fn needs_its_segment(&self) -> bool {
        self.is_reserved || self.has_sent_rows()
    }

    /// Returns true if all bytes can still be stored, if necessary in another segment.
    pub(crate) async fn is_intact(&mut self) -> bool {
        let has_sent_rows = self.has_sent_rows();
        match &mut self.segment {
            Some(segment) if has_sent_rows => segment.has_rows_intact().await,
            _ => !has_sent_rows,
        }
    }

    /// Prepares for a write of `range`, and fails if the rows that are then unsent would not fit. Sends no request for
    /// a small write unless a node is nearly full.
    pub(crate) async fn admit(
        &mut self,
        target: &CommitTarget,
        range: Range<u64>,
        defers_conflict: bool,
    ) -> Result<(), FsError> {
        let is_low = self.store.is_low_on_space();
        let lacks_segment = match &self.segment {
            Some(segment) => segment.is_exhausted() || (is_low && self.is_outdated()),
            None => self.is_unplaced || ((is_low || self.sends_row(&range)) && self.has_masters()),
        };
        if lacks_segment {
            Box::pin(self.renew_segment(target, defers_conflict)).await?;
        }
        if !is_low || self.segment.is_none() {
            return Ok(());
        }
        if self.buffers.dirty_count() * self.row_size() > RESERVED_LIMIT_BYTES {
            Box::pin(self.evict_rows(target, usize::MAX)).await?;
        }
        let length = self.unsent_bytes_after(range);
        self.segment.as_mut().ok_or(FsError::Unfinished)?.reserve(length).await?;
        self.is_reserved = true;
        Ok(())
    }

    /// Returns true if a write of `range` probably sends a row, as one of a sequential writer does.
    fn sends_row(&self, range: &Range<u64>) -> bool {
        let is_sequential = range.start >= self.filled_bytes || range.end - range.start >= self.row_size() as u64;
        is_sequential && self.split(range.start).0 < self.split(range.end).0 && !is_log_layout(&self.layout)
    }

    /// Returns the length of the rows that are dirty after a write of `range`. If there are several, all count as full.
    fn unsent_bytes_after(&self, range: Range<u64>) -> usize {
        let written = if range.is_empty() { 0..0 } else { self.split(range.start).0..self.layout.row_count(range.end) };
        // A write after the end completes the last row with zeros.
        let (last, within) = self.split(self.filled_bytes);
        let completed = (within > 0 && last < written.start && !self.is_hole(last)).then_some(last);
        let added: Vec<u64> = written.chain(completed).filter(|row| !self.buffers.is_dirty(*row)).collect();
        match (self.buffers.dirty_count() + added.len(), added.first().copied().or(self.buffers.oldest_dirty())) {
            (1, Some(row)) => self.layout.row_length(self.filled_bytes.max(range.end), row),
            (rows, _) => rows * self.row_size(),
        }
    }

    /// Opens the segment for the dirty rows, or in place of one that cannot be sealed. Leaves a conflict to the commit.
    pub(crate) async fn prepare_sending(&mut self, target: &CommitTarget) -> Result<(), FsError> {
        let has_dirty_rows = self.buffers.dirty_count() > 0;
        let lacks_segment = match &self.segment {
            Some(segment) if segment.is_exhausted() && !has_dirty_rows && !self.has_sent_rows() => {
                self.take_segment();
                false
            }
            Some(segment) => segment.is_exhausted() || (has_dirty_rows && self.is_outdated()),
            None => has_dirty_rows,
        };
        if lacks_segment { Box::pin(self.renew_segment(target, true)).await } else { Ok(()) }
    }

    /// Returns true if the open segment is empty and old, and can be replaced without waiting for an outage.
    pub(super) fn is_outdated(&self) -> bool {
        self.next_open_row == 0
            && !self.is_reserved
            && self.begun.elapsed() > EMPTY_SEGMENT_LIFETIME
            && self.has_masters()
    }

    async fn renew_segment(&mut self, target: &CommitTarget, defers_conflict: bool) -> Result<(), FsError> {
        let layout = if self.is_unplaced { self.next_layout(None) } else { self.preferred_layout() };
        let begun = self.request_segment(target, layout, defers_conflict).await;
        self.is_unplaced |= matches!(begun, Err(ClientError::NoSpace { .. }));
        match begun? {
            Some(segment) => self.continue_in(target, segment).await,
            None => Ok(()),
        }
    }

    /// Opens a segment. Returns `None` if that fails while the present one is only old, because its nodes may still
    /// accept it.
    pub(super) async fn request_segment(
        &mut self,
        target: &CommitTarget,
        layout: SegmentLayout,
        defers_conflict: bool,
    ) -> Result<Option<Box<dyn NewSegment>>, ClientError> {
        let request = Box::pin(target.begin_for_rows(&self.store, layout, defers_conflict));
        if self.segment.as_ref().is_none_or(|segment| segment.is_exhausted()) {
            return request.await.map(Some);
        }
        let begun = OnOutage::Fail.apply_to(request).await;
        self.begun = Instant::now();
        Ok(begun.inspect_err(|error| tracing::debug!(key = %target.key, %error, "cannot open a fresh segment")).ok())
    }

    /// Makes `segment` the open one, and copies into it what is necessary for that. A failure changes nothing.
    pub(crate) async fn continue_in(
        &mut self,
        target: &CommitTarget,
        segment: Box<dyn NewSegment>,
    ) -> Result<(), FsError> {
        if self.fixed_layout().is_some_and(|own| own != segment.layout()) {
            tracing::info!(key = %target.key, from = %self.layout, to = %segment.layout(), "changing a file's layout");
            Box::pin(self.rewrite_in(target, segment)).await
        } else if self.has_sent_rows() {
            Box::pin(self.move_rows(segment)).await
        } else {
            self.adopt(segment);
            Ok(())
        }
    }

    /// Copies the rows of the open segment to `segment`, which replaces it.
    async fn move_rows(&mut self, mut segment: Box<dyn NewSegment>) -> Result<(), FsError> {
        let (mut rows, mut copied) = (self.rows.clone(), Vec::new());
        for run in self.rows.runs() {
            let RowLocation::Open { row: start } = run.place else { continue };
            for (row, old_row) in (run.first..run.end()).zip(start..) {
                match self.base(row) {
                    Base::Superseded { .. } if self.buffers.is_dirty(row) => rows.set(row, RowLocation::Buffered),
                    Base::Superseded { .. } => copied.push((row, old_row, self.row_length(row))),
                    Base::Unread { length } => copied.push((row, old_row, length)),
                }
            }
        }
        let (row_size, count, mut partial) = (self.row_size(), copied.len() as u64, None);
        let old = self.segment.as_mut().ok_or(FsError::Unfinished)?;
        for (new_row, (row, old_row, length)) in (0..).zip(copied) {
            let mut bytes = old.read_range(old_row, 0..length).await?;
            if length < row_size && new_row + 1 < count {
                let mut padded = BytesMut::from(bytes);
                padded.resize(row_size, 0);
                bytes = padded.freeze();
            }
            segment.make_room(bytes.len()).await?;
            partial = (bytes.len() < row_size).then_some(PartialRow { row: new_row, length });
            segment.write_row(new_row, bytes).await?;
            rows.set(row, RowLocation::Open { row: new_row });
        }
        let next_in_order = self.next_in_order;
        self.adopt(segment);
        (self.rows, self.next_open_row, self.partial, self.next_in_order) = (rows, count, partial, next_in_order);
        Ok(())
    }

    /// Gives up the reserved space after dirty rows were dropped. A node would otherwise keep a chunk open that gets no
    /// cell.
    pub(super) fn drop_reservation(&mut self) {
        if self.is_reserved && self.next_open_row == 0 && self.buffers.dirty_count() <= 1 {
            self.take_segment();
        }
    }
}
