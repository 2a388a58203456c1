use std::ops::Range;

use bytes::Bytes;
use cairn_codec::Digest;
use cairn_proto::records::HOLES_LIMIT_BYTES;

use super::row_buffers::{Base, RowState};
use super::row_map::{RowLocation, RowMap};
use super::{CommitTarget, Contents};
use crate::filesystem::posix::FsError;
use crate::filesystem::store::NewSegment;

/// Size limits, truncation and zero-filling.
impl Contents {
    /// Fails with [`FsError::TooLarge`] if `size_bytes` exceeds the layout's maximum file size.
    pub(crate) fn check_size(&self, size_bytes: u64) -> Result<(), FsError> {
        let limit_bytes = self.layout.largest_length_bytes();
        if size_bytes > limit_bytes {
            return Err(FsError::TooLarge { what: "a file", length_bytes: size_bytes, limit_bytes });
        }
        Ok(())
    }

    /// Fails with [`FsError::TooLarge`] if extending the data to `offset` would leave too large a hole.
    pub(crate) fn check_hole(&self, offset: u64) -> Result<(), FsError> {
        let earlier = self.hole_bytes() - (self.size_bytes - self.filled_bytes);
        let length_bytes = earlier.saturating_add(offset.saturating_sub(self.filled_bytes));
        if length_bytes > HOLES_LIMIT_BYTES {
            return Err(FsError::TooLarge { what: "a total hole size", length_bytes, limit_bytes: HOLES_LIMIT_BYTES });
        }
        Ok(())
    }

    /// Computes the digest of the rows that remain after truncating to `size_bytes`, without modifying the file.
    pub(crate) async fn digest_after_truncation(
        &mut self,
        target: &CommitTarget,
        size_bytes: u64,
    ) -> Result<Digest, FsError> {
        self.pin_source_blob(target).await?;
        self.digest_without(target, self.layout.row_count(size_bytes)..u64::MAX).await
    }

    /// Truncates or extends the file. `digest` is the digest of the rows that remain after a truncation.
    ///
    /// An extension gets no rows until the commit, because most programs that set the size in advance have
    /// written the data by then.
    pub(crate) async fn resize(
        &mut self,
        target: &CommitTarget,
        size_bytes: u64,
        digest: Digest,
    ) -> Result<(), FsError> {
        self.check_size(size_bytes)?;
        if size_bytes == 0 {
            self.clear().await;
        } else if size_bytes < self.filled_bytes {
            self.shrink(target, size_bytes, digest).await?;
        }
        self.size_bytes = size_bytes;
        Ok(())
    }

    async fn clear(&mut self) {
        if let Some(unused) = self.drop_all() {
            unused.abort().await;
        }
    }

    /// Drops all data. Returns the open segment if it contained any or kept space for it, so that the caller can abort it.
    pub(crate) fn drop_all(&mut self) -> Option<Box<dyn NewSegment>> {
        self.buffers.clear();
        self.rows = RowMap::default();
        (self.digest, self.shared) = (Digest::ZERO, None);
        (self.size_bytes, self.filled_bytes) = (0, 0);
        if self.next_open_row > 0 || self.is_reserved { self.take_segment() } else { None }
    }

    /// Returns the bytes that a commit would store after an extension to `size_bytes`, including the zeros that
    /// [`Contents::fill`] would add.
    pub(crate) fn bytes_to_store(&self, size_bytes: u64) -> u64 {
        let (row_size, gap) = (self.row_size() as u64, size_bytes.saturating_sub(self.filled_bytes));
        let hole = if self.layout.row_count(self.filled_bytes).checked_sub(1).is_some_and(|last| self.is_hole(last)) {
            gap
        } else {
            let after_last_row = size_bytes.saturating_sub(self.filled_bytes.next_multiple_of(row_size));
            if after_last_row < row_size { 0 } else { after_last_row }
        };
        self.size_bytes - self.hole_bytes() + gap - hole
    }

    /// Returns the zeros that a commit would store after an extension to `size_bytes`.
    pub(crate) fn zeros_to_store(&self, size_bytes: u64) -> Range<u64> {
        self.filled_bytes..self.filled_bytes + self.bytes_to_store(size_bytes) - self.bytes_to_store(self.filled_bytes)
    }

    /// Returns the bytes in stored rows after a write from `offset` to `end`.
    pub(crate) fn stored_bytes_after_write(&self, offset: u64, end: u64) -> u64 {
        let (first, within) = self.split(offset);
        let growth = |row| {
            let stored = if self.is_hole(row) { 0 } else { self.row_length(row) };
            (self.layout.row_length(self.filled_bytes.max(end), row) - stored) as u64
        };
        self.bytes_to_store(offset - within as u64) + (first..self.layout.row_count(end)).map(growth).sum::<u64>()
    }

    /// Extends the rows up to the size of the file.
    pub(crate) async fn zero_fill_to_size(&mut self, target: &CommitTarget) -> Result<(), FsError> {
        self.fill(target, self.size_bytes).await
    }

    /// Extends the rows up to `end`: completes a stored last row with zeros, and adds a hole.
    /// Commits call this, so it must not wait for the row budget.
    pub(super) async fn fill(&mut self, target: &CommitTarget, end: u64) -> Result<(), FsError> {
        while self.filled_bytes < end {
            let (row, within) = self.split(self.filled_bytes);
            // A hole below one row would save little.
            let starts_hole = within == 0 && end - self.filled_bytes >= self.row_size() as u64;
            let extends_hole =
                self.layout.row_count(self.filled_bytes).checked_sub(1).is_some_and(|last| self.is_hole(last));
            if starts_hole || extends_hole {
                self.rows.replace(row..self.layout.row_count(end), RowLocation::Hole);
                self.extend_rows(end);
                break;
            }
            let row_end = ((row + 1) * self.row_size() as u64).min(end);
            // The zeros at the end of a buffered row need no memory.
            if !self.buffers.update(row, |buffered| buffered.state = RowState::Dirty) {
                let mut bytes = self.read_row_range(target, row, 0, within).await?.to_vec();
                bytes.resize(self.layout.row_length(row_end, row), 0);
                self.replace_row(target, row, Bytes::from(bytes)).await?;
            }
            self.extend_rows(row_end);
        }
        Ok(())
    }

    async fn shrink(&mut self, target: &CommitTarget, size_bytes: u64, digest: Digest) -> Result<(), FsError> {
        let kept = self.layout.row_count(size_bytes);
        self.buffers.remove(kept..u64::MAX);
        self.digest = digest;
        self.rows.truncate(kept);
        // Now `kept` rows remain, and the last one still has its old length.
        self.filled_bytes = self.filled_bytes.min(kept * self.row_size() as u64);
        let length = self.layout.row_length(size_bytes, kept - 1);
        if size_bytes < self.filled_bytes && !self.is_hole(kept - 1) {
            self.load(target, kept - 1, length).await?;
            // A row of the open segment cannot shrink, so a tiny file would hold a whole row.
            if kept == 1 && self.next_open_row > 0 {
                self.rows.set(0, RowLocation::Buffered);
                self.buffers.update(0, |buffered| buffered.base = Base::NONE);
                self.digest = Digest::ZERO;
                self.abort_segment().await;
            }
        }
        self.filled_bytes = size_bytes;
        self.drop_reservation();
        Ok(())
    }
}
