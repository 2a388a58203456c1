//! Trims, which free the rows of a sealed segment that no blob uses.

use std::ops::Range;

use cairn_codec::Layout;

use super::{Chunk, Extent};
use crate::ids::SegmentId;
use crate::{Refusal, wire};

/// A set of rows of one segment, stored as ascending ranges that do not touch.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RowSet(Vec<Range<u64>>);

impl RowSet {
    /// Returns the rows of `segment` that `extents` refer to.
    #[must_use]
    pub fn used_by(extents: &[Extent], segment: SegmentId) -> Self {
        let own = extents.iter().filter(|extent| extent.segment == segment);
        own.map(|extent| extent.first_row..extent.first_row.saturating_add(extent.rows)).collect()
    }

    /// Returns the ranges in ascending order.
    pub fn ranges(&self) -> impl ExactSizeIterator<Item = Range<u64>> {
        self.0.iter().cloned()
    }

    /// Returns whether `row` is in the set.
    #[must_use]
    pub fn contains(&self, row: u64) -> bool {
        self.range_of(row).is_some()
    }

    /// Returns whether every row of `other` is in the set.
    #[must_use]
    pub fn includes(&self, other: &Self) -> bool {
        other.ranges().all(|rows| self.range_of(rows.start).is_some_and(|own| rows.end <= own.end))
    }

    /// Returns the user bytes in these rows of a segment with `length_bytes`.
    #[must_use]
    pub fn bytes(&self, layout: &Layout, length_bytes: u64) -> u64 {
        let offset = |row: u64| row.saturating_mul(layout.row_size_bytes() as u64).min(length_bytes);
        self.ranges().map(|rows| offset(rows.end) - offset(rows.start)).sum()
    }

    fn range_of(&self, row: u64) -> Option<&Range<u64>> {
        self.0.get(self.0.partition_point(|rows| rows.end <= row)).filter(|rows| rows.start <= row)
    }
}

impl FromIterator<Range<u64>> for RowSet {
    fn from_iter<I: IntoIterator<Item = Range<u64>>>(ranges: I) -> Self {
        let mut ranges: Vec<_> = ranges.into_iter().filter(|rows| !rows.is_empty()).collect();
        ranges.sort_by_key(|rows| rows.start);
        ranges.dedup_by(|next, last| {
            let touches = next.start <= last.end;
            if touches {
                last.end = last.end.max(next.end);
            }
            touches
        });
        Self(ranges)
    }
}

/// The part of a segment that is kept. The totals in the segment's record still identify its chunks.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Trim {
    /// The kept rows.
    pub rows: RowSet,
    /// For each chunk, the totals of its cells in the kept rows, without a location.
    pub chunks: Vec<Chunk>,
}

impl Trim {
    /// Creates a trim.
    #[must_use]
    pub fn new(rows: RowSet, chunks: Vec<Chunk>) -> Self {
        Self { rows, chunks }
    }
}

impl TryFrom<wire::Trim> for Trim {
    type Error = Refusal;

    fn try_from(trim: wire::Trim) -> Result<Self, Refusal> {
        let (pairs, rest) = trim.row_bounds.as_chunks::<2>();
        if pairs.is_empty() || !rest.is_empty() || !trim.row_bounds.is_sorted_by(|one, next| one < next) {
            let why = "invalid trim: the row bounds must be one or more ascending pairs".to_owned();
            return Err(Refusal::InvalidRequest { why });
        }
        let rows = RowSet(pairs.iter().map(|&[start, end]| start..end).collect());
        Ok(Self { rows, chunks: trim.chunks.into_iter().map(Chunk::try_from).collect::<Result<_, _>>()? })
    }
}

impl From<&Trim> for wire::Trim {
    fn from(trim: &Trim) -> Self {
        Self {
            row_bounds: trim.rows.ranges().flat_map(|rows| [rows.start, rows.end]).collect(),
            chunks: trim.chunks.iter().map(wire::Chunk::from).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use cairn_codec::Layout;

    use super::{RowSet, Trim};
    use crate::wire;

    #[test]
    fn row_sets_merge_ranges_and_count_a_short_last_row() {
        let rows = RowSet::from_iter([7..9, 0..3, 1..2, 3..4]);
        assert_eq!(rows.ranges().collect::<Vec<_>>(), [0..4, 7..9]);
        assert!(rows.contains(3) && !rows.contains(4) && !rows.contains(9));
        assert!(rows.includes(&RowSet::from_iter([1..4, 8..9])) && !rows.includes(&RowSet::from_iter([0..1, 3..8])));
        assert_eq!(rows.bytes(&Layout::new(1, 1, 4096, 1 << 20).unwrap(), 8 * 4096 + 5), 5 * 4096 + 5);
    }

    #[test]
    fn malformed_row_bounds_are_refused() {
        for row_bounds in [vec![], vec![1], vec![2, 2], vec![0, 3, 2, 4]] {
            assert!(Trim::try_from(wire::Trim { row_bounds, chunks: Vec::new() }).is_err());
        }
    }
}
