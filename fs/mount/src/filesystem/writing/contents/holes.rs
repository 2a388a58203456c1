use std::ops::Range;

use bytes::Bytes;
use cairn_codec::Digest;

use super::row_map::RowLocation;
use super::{CommitTarget, Contents};
use crate::filesystem::posix::FsError;

/// The changes that turn a byte range into zeros, computed before the file is modified.
#[derive(Debug)]
pub(crate) struct Punch {
    /// The rows that become a hole.
    rows: Range<u64>,
    /// The file's digest without those rows.
    digest: Digest,
    /// The byte ranges to overwrite with zeros, in rows that keep other data.
    edges: Vec<Range<u64>>,
}

/// Finding, measuring and punching holes.
impl Contents {
    /// Returns the part of the file's size that is not stored.
    pub(crate) fn hole_bytes(&self) -> u64 {
        let row_size = self.row_size() as u64;
        let last = self.rows.rows().checked_sub(1).filter(|row| self.is_hole(*row));
        let beyond_end = last.map_or(0, |last| ((last + 1) * row_size).saturating_sub(self.filled_bytes));
        self.rows.hole_rows() * row_size - beyond_end + (self.size_bytes - self.filled_bytes)
    }

    /// Returns the first range of data that ends after `offset`, or `None` if only a hole follows.
    pub(crate) fn next_data(&self, offset: u64) -> Option<Range<u64>> {
        let from = self.split(offset).0;
        let first_data = |from: u64| self.rows.data_in(from..u64::MAX).next();
        let mut rows = first_data(from)?;
        while let Some(next) = first_data(rows.end).filter(|next| next.start == rows.end) {
            rows.end = next.end;
        }
        let row_size = self.row_size() as u64;
        Some(rows.start * row_size..self.filled_bytes.min(rows.end * row_size)).filter(|data| data.end > offset)
    }

    /// Plans how to turn `range` into zeros. Returns `None` if it has no data. This reads rows back and may be slow, so
    /// it does not modify the file.
    pub(crate) async fn plan_punch(
        &mut self,
        target: &CommitTarget,
        range: Range<u64>,
    ) -> Result<Option<Punch>, FsError> {
        let range = range.start..range.end.min(self.filled_bytes);
        if range.is_empty() || self.next_data(range.start).is_none_or(|data| data.start >= range.end) {
            return Ok(None);
        }
        let mut rows = self.split(range.start).0..self.layout.row_count(range.end);
        let mut edges = Vec::new();
        if let Some(edge) = self.edge_in(target, rows.start, &range).await? {
            edges.push(edge);
            rows.start += 1;
        }
        if !rows.is_empty()
            && let Some(edge) = self.edge_in(target, rows.end - 1, &range).await?
        {
            edges.push(edge);
            rows.end -= 1;
        }
        Ok(Some(Punch { digest: self.digest_without(target, rows.clone()).await?, rows, edges }))
    }

    /// Returns the part of `range` in `row` if the row has other bytes that are not zero, so that it must stay stored.
    async fn edge_in(
        &mut self,
        target: &CommitTarget,
        row: u64,
        range: &Range<u64>,
    ) -> Result<Option<Range<u64>>, FsError> {
        let (start, length) = (row * self.row_size() as u64, self.row_length(row));
        let edge = range.start.max(start)..range.end.min(start + length as u64);
        if edge.end - edge.start == length as u64 || self.is_hole(row) {
            return Ok(None);
        }
        let bytes = self.read_row_range(target, row, 0, length).await?;
        let keeps_data = (start..).zip(&bytes).any(|(offset, byte)| *byte != 0 && !edge.contains(&offset));
        Ok(keeps_data.then_some(edge))
    }

    /// Applies a plan of [`Contents::plan_punch`]. The file must not have changed since.
    pub(crate) async fn punch(&mut self, target: &CommitTarget, punch: Punch) -> Result<(), FsError> {
        if !punch.rows.is_empty() {
            self.buffers.remove(punch.rows.clone());
            self.rows.replace(punch.rows, RowLocation::Hole);
            self.drop_reservation();
        }
        self.digest = punch.digest;
        for edge in punch.edges {
            let length = usize::try_from(edge.end - edge.start).expect("an edge is within one row");
            self.write(target, edge.start, Bytes::from(vec![0; length])).await?;
        }
        Ok(())
    }

    /// Computes the digest without the rows in `removed`. Reads either those rows or all others, whichever are fewer.
    pub(super) async fn digest_without(
        &mut self,
        target: &CommitTarget,
        removed: Range<u64>,
    ) -> Result<Digest, FsError> {
        self.finish_sharing().await?;
        let adds = self.rows.rows() - self.rows.hole_rows() < 2 * self.data_rows(removed.clone());
        let (mut digest, read): (_, Vec<Range<u64>>) = if adds {
            (
                Digest::ZERO,
                self.rows.data_in(0..removed.start).chain(self.rows.data_in(removed.end..u64::MAX)).collect(),
            )
        } else {
            (self.digest, self.rows.data_in(removed).collect())
        };
        for row in read.into_iter().flatten() {
            let (_, summand) = self.read_base(target, row).await?;
            if adds { digest.add(&summand) } else { digest.remove(&summand) }
        }
        Ok(digest)
    }

    /// Returns the number of stored rows among `rows`.
    pub(super) fn data_rows(&self, rows: Range<u64>) -> u64 {
        self.rows.data_in(rows).map(|data| data.end - data.start).sum()
    }

    /// Returns true if `row` is in a hole.
    pub(super) fn is_hole(&self, row: u64) -> bool {
        self.rows.place(row) == Some(RowLocation::Hole)
    }
}
