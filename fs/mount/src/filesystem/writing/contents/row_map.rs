//! Maps each row of a file being written to its location: a sealed segment, the open segment, memory or a hole.

use std::ops::Range;

use cairn_proto::ids::SegmentId;
use cairn_proto::records::Extent;

/// The location of a row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RowLocation {
    /// A row in a sealed segment.
    Sealed {
        /// The ID of the segment.
        segment: SegmentId,
        /// The row number within the segment.
        row: u64,
    },
    /// A row in the open segment.
    Open {
        /// The row number within the segment.
        row: u64,
    },
    /// A row that is only in memory.
    Buffered,
    /// A row of zeros that is not stored.
    Hole,
}

impl RowLocation {
    fn offset(self, rows: u64) -> Self {
        match self {
            Self::Sealed { segment, row } => Self::Sealed { segment, row: row + rows },
            Self::Open { row } => Self::Open { row: row + rows },
            Self::Buffered | Self::Hole => self,
        }
    }
}

/// A run of rows that are consecutive both in the file and in one segment, or that form one hole.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Run {
    pub(super) first: u64,
    pub(super) rows: u64,
    pub(super) place: RowLocation,
}

impl Run {
    pub(super) const fn end(&self) -> u64 {
        self.first + self.rows
    }

    /// Returns the part of the run that is within `rows`, if there is one.
    fn within(&self, rows: &Range<u64>) -> Option<Self> {
        let (first, end) = (self.first.max(rows.start), self.end().min(rows.end));
        (first < end).then(|| Self { first, rows: end - first, place: self.place.offset(first - self.first) })
    }

    fn hole_rows(&self) -> u64 {
        if self.place == RowLocation::Hole { self.rows } else { 0 }
    }

    fn is_continued_by(&self, next: &Self) -> bool {
        self.end() == next.first && self.place.offset(self.rows) == next.place
    }
}

/// The locations of a file's rows, starting at row 0 and without gaps.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct RowMap {
    runs: Vec<Run>,
    /// The number of rows in holes.
    hole_rows: u64,
}

impl RowMap {
    /// Builds the map for the extents of a committed blob.
    pub(super) fn from_extents(extents: &[Extent]) -> Self {
        let mut map = Self::default();
        for extent in extents {
            let place = RowLocation::Sealed { segment: extent.segment, row: extent.first_row };
            map.replace(map.rows()..map.rows() + extent.rows, if extent.is_hole() { RowLocation::Hole } else { place });
        }
        map
    }

    /// Returns the runs in order. Each becomes an extent of the commit.
    pub(super) fn runs(&self) -> &[Run] {
        &self.runs
    }

    /// Returns the number of rows in holes.
    pub(super) const fn hole_rows(&self) -> u64 {
        self.hole_rows
    }

    /// Returns the parts of `rows` that are mapped and are not holes, in order.
    pub(super) fn data_in(&self, rows: Range<u64>) -> impl Iterator<Item = Range<u64>> {
        self.runs_in(rows).filter(|run| run.place != RowLocation::Hole).map(|run| run.first..run.end())
    }

    /// Returns the parts of the runs that are within `rows`, in order.
    fn runs_in(&self, rows: Range<u64>) -> impl Iterator<Item = Run> {
        let runs = self.runs[self.first_run_after(rows.start).saturating_sub(1)..].iter();
        runs.take_while(move |run| run.first < rows.end).filter_map(move |run| run.within(&rows))
    }

    /// Returns the number of mapped rows.
    pub(super) fn rows(&self) -> u64 {
        self.runs.last().map_or(0, Run::end)
    }

    /// Returns the location of `row`.
    pub(super) fn place(&self, row: u64) -> Option<RowLocation> {
        let run = self.runs.get(self.first_run_after(row).checked_sub(1)?)?;
        (row < run.end()).then(|| run.place.offset(row - run.first))
    }

    /// Returns true if the file refers to row `open_row` of the open segment.
    pub(super) fn uses_open_row(&self, open_row: u64) -> bool {
        self.runs.iter().any(|run| match run.place {
            RowLocation::Open { row } => (row..row + run.rows).contains(&open_row),
            RowLocation::Sealed { .. } | RowLocation::Buffered | RowLocation::Hole => false,
        })
    }

    /// Returns true if any row is in the open segment.
    pub(super) fn uses_open_segment(&self) -> bool {
        self.runs.iter().any(|run| matches!(run.place, RowLocation::Open { .. }))
    }

    /// Sets the location of `row`, which must be an existing row or the next row after the last.
    pub(super) fn set(&mut self, row: u64, place: RowLocation) {
        self.replace(row..row + 1, place);
    }

    /// Sets the locations of `rows`, starting with `place`. The range must not leave a gap after the last row.
    pub(super) fn replace(&mut self, rows: Range<u64>, place: RowLocation) {
        debug_assert!(rows.start <= self.rows(), "rows must be mapped without gaps");
        if !rows.is_empty() {
            self.splice(&rows, Some(Run { first: rows.start, rows: rows.end - rows.start, place }));
        }
    }

    /// Adds the rows of `other` from the end of this map up to row `end`.
    pub(super) fn extend_from(&mut self, other: &Self, end: u64) {
        for run in other.runs_in(self.rows()..end) {
            self.replace(run.first..run.end(), run.place);
        }
    }

    /// Drops all rows from `rows` on.
    pub(super) fn truncate(&mut self, rows: u64) {
        self.splice(&(rows..u64::MAX), None);
    }

    /// Records that the open segment was sealed as `segment`.
    #[cfg(test)]
    pub(super) fn seal(&mut self, segment: SegmentId) {
        *self = Self::from_extents(&self.extents(self.rows(), 1, Some(segment)));
    }

    /// Returns the extents for a file of `size_bytes`. `open` is the ID of the open segment.
    pub(super) fn extents(&self, size_bytes: u64, row_size_bytes: u64, open: Option<SegmentId>) -> Vec<Extent> {
        let extent = |run: &Run| {
            let length_bytes = (run.end() * row_size_bytes).min(size_bytes) - run.first * row_size_bytes;
            let (segment, first_row) = match run.place {
                RowLocation::Sealed { segment, row } => (segment, row),
                RowLocation::Open { row } => (open?, row),
                RowLocation::Buffered => unreachable!("a commit first sends the buffered rows"),
                RowLocation::Hole => return Some(Extent::hole(run.rows, length_bytes)),
            };
            Some(Extent { segment, first_row, rows: run.rows, length_bytes })
        };
        self.runs.iter().filter_map(extent).collect()
    }

    /// Replaces `rows` with `new`. The runs on either side are rebuilt too, because `new` may continue them.
    fn splice(&mut self, rows: &Range<u64>, new: Option<Run>) {
        let affected = self.first_run_after(rows.start).saturating_sub(2)..self.first_run_after(rows.end);
        let old = &self.runs[affected.clone()];
        let before = old.iter().filter_map(|run| run.within(&(0..rows.start)));
        let after = old.iter().filter_map(|run| run.within(&(rows.end..u64::MAX)));
        let mut runs: Vec<Run> = Vec::new();
        for run in before.chain(new).chain(after) {
            match runs.last_mut() {
                Some(last) if last.is_continued_by(&run) => last.rows += run.rows,
                _ => runs.push(run),
            }
        }
        self.hole_rows += runs.iter().map(Run::hole_rows).sum::<u64>();
        self.hole_rows -= old.iter().map(Run::hole_rows).sum::<u64>();
        self.runs.splice(affected, runs);
    }

    /// Returns the index of the first run that starts after `row`.
    fn first_run_after(&self, row: u64) -> usize {
        self.runs.partition_point(|run| run.first <= row)
    }
}

#[cfg(test)]
mod tests {
    use cairn_proto::ids::SegmentId;
    use proptest::prelude::{Strategy, any, prop_assert, prop_assert_eq, proptest};

    use super::{RowLocation, RowMap};

    #[derive(Debug, Clone)]
    enum Step {
        Set { row: u64, open_row: u64 },
        Truncate { rows: u64 },
        Punch { first: u64, rows: u64 },
        Seal,
    }

    fn step() -> impl Strategy<Value = Step> {
        (any::<u8>(), 0..12_u64, 0..12_u64).prop_map(|(kind, row, open_row)| match kind % 8 {
            0 => Step::Truncate { rows: row },
            1 => Step::Seal,
            2 => Step::Punch { first: row, rows: open_row },
            _ => Step::Set { row, open_row },
        })
    }

    proptest! {
        #[test]
        fn row_map_agrees_with_a_list_of_places(steps in proptest::collection::vec(step(), 1..60)) {
            let mut map = RowMap::default();
            let mut model: Vec<RowLocation> = Vec::new();
            for step in steps {
                match step {
                    Step::Set { row, open_row } => {
                        let row = row.min(model.len() as u64);
                        let place = RowLocation::Open { row: open_row };
                        map.set(row, place);
                        let index = usize::try_from(row).unwrap();
                        if index == model.len() { model.push(place) } else { model[index] = place }
                    }
                    Step::Truncate { rows } => {
                        map.truncate(rows);
                        model.truncate(usize::try_from(rows).unwrap());
                    }
                    Step::Punch { first, rows } => {
                        let first = first.min(model.len() as u64);
                        map.replace(first..first + rows, RowLocation::Hole);
                        let (first, end) = (usize::try_from(first).unwrap(), usize::try_from(first + rows).unwrap());
                        model.resize(model.len().max(end), RowLocation::Hole);
                        model[first..end].fill(RowLocation::Hole);
                    }
                    Step::Seal => {
                        let segment = SegmentId::generate();
                        map.seal(segment);
                        for place in &mut model {
                            if let RowLocation::Open { row } = *place { *place = RowLocation::Sealed { segment, row } }
                        }
                    }
                }
                prop_assert_eq!(map.rows(), model.len() as u64);
                for (row, place) in model.iter().enumerate() {
                    prop_assert_eq!(map.place(row as u64), Some(*place));
                }
                prop_assert_eq!(map.place(model.len() as u64), None);
                prop_assert!(map.runs.windows(2).all(|pair| !pair[0].is_continued_by(&pair[1])));
                let stored = (0..).zip(&model).filter(|(_, place)| **place != RowLocation::Hole);
                let data: Vec<u64> = stored.map(|(row, _)| row).collect();
                prop_assert_eq!(map.hole_rows(), (model.len() - data.len()) as u64);
                prop_assert!(map.data_in(3..9).flatten().eq(data.into_iter().filter(|row| (3..9).contains(row))));
                let open = SegmentId::generate();
                let extents = map.extents(model.len() as u64 * 10, 10, Some(open));
                prop_assert_eq!(extents.iter().map(|extent| extent.rows).sum::<u64>(), model.len() as u64);
                prop_assert_eq!(extents.iter().map(|extent| extent.length_bytes).sum::<u64>(), model.len() as u64 * 10);
            }
        }
    }
}
