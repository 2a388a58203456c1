//! Maps each row of a file being written to its location in a sealed segment or the open segment.

use cairn_proto::ids::SegmentId;
use cairn_proto::records::{EXTENTS_LIMIT, Extent};

/// Minimum number of extents in a merge, and the ratio between the sizes of two tiers of extents.
const MERGE_FANOUT: usize = 16;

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
}

impl RowLocation {
    fn offset(self, rows: u64) -> Self {
        match self {
            Self::Sealed { segment, row } => Self::Sealed { segment, row: row + rows },
            Self::Open { row } => Self::Open { row: row + rows },
        }
    }
}

/// A run of rows that are consecutive both in the file and in one segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Run {
    first: u64,
    rows: u64,
    place: RowLocation,
}

impl Run {
    fn end(&self) -> u64 {
        self.first + self.rows
    }

    fn is_continued_by(&self, next: &Self) -> bool {
        self.end() == next.first && self.place.offset(self.rows) == next.place
    }
}

/// The locations of a file's rows, starting at row 0 and without gaps.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct RowMap {
    runs: Vec<Run>,
}

impl RowMap {
    /// Builds the map for the extents of a committed blob.
    pub(super) fn from_extents(extents: &[Extent]) -> Self {
        let mut map = Self::default();
        for extent in extents {
            let place = RowLocation::Sealed { segment: extent.segment, row: extent.first_row };
            map.push(Run { first: map.rows(), rows: extent.rows, place });
        }
        map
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
            RowLocation::Sealed { .. } => false,
        })
    }

    /// Returns true if any row is in the open segment.
    pub(super) fn uses_open_segment(&self) -> bool {
        self.runs.iter().any(|run| matches!(run.place, RowLocation::Open { .. }))
    }

    /// Sets the location of `row`, which must be an existing row or the next row after the last.
    pub(super) fn set(&mut self, row: u64, place: RowLocation) {
        debug_assert!(row <= self.rows(), "rows must be mapped without gaps");
        let tail = self.split_off(row + 1);
        self.truncate(row);
        self.push(Run { first: row, rows: 1, place });
        for run in tail {
            self.push(run);
        }
    }

    /// Drops all rows from `rows` on.
    pub(super) fn truncate(&mut self, rows: u64) {
        drop(self.split_off(rows));
    }

    /// Records that the open segment was sealed as `segment`.
    pub(super) fn seal(&mut self, segment: SegmentId) {
        for run in &mut self.runs {
            if let RowLocation::Open { row } = run.place {
                run.place = RowLocation::Sealed { segment, row };
            }
        }
    }

    /// Returns the row from which a commit must rewrite the file as one extent, or `None` if the file has few enough
    /// extents.
    ///
    /// The merge covers the trailing extents of the smallest size tier that has [`MERGE_FANOUT`] of them. An appended
    /// row is therefore copied about once per tier. The new segment replaces the open one, so the whole file is
    /// rewritten if an earlier extent is in the open segment.
    pub(super) fn merge_start(&self) -> Option<u64> {
        let earlier = self.runs.split_last().filter(|_| self.runs.len() > EXTENTS_LIMIT)?.1;
        let tier_limits = std::iter::successors(Some(1_u64), |rows| rows.checked_mul(MERGE_FANOUT as u64)).skip(1);
        let kept = tier_limits
            .map(|limit| earlier.iter().rposition(|run| run.rows >= limit).map_or(0, |large| large + 1))
            .find(|kept| *kept < EXTENTS_LIMIT && self.runs.len() - kept >= MERGE_FANOUT)
            .filter(|kept| earlier[..*kept].iter().all(|run| matches!(run.place, RowLocation::Sealed { .. })));
        Some(kept.map_or(0, |kept| self.runs[kept].first))
    }

    /// Returns the extents for a file of `size_bytes`. `open` is the ID of the open segment.
    pub(super) fn extents(&self, size_bytes: u64, row_size_bytes: u64, open: Option<SegmentId>) -> Vec<Extent> {
        let extent = |run: &Run| {
            let (segment, first_row) = match run.place {
                RowLocation::Sealed { segment, row } => (segment, row),
                RowLocation::Open { row } => (open?, row),
            };
            let length_bytes = (run.end() * row_size_bytes).min(size_bytes) - run.first * row_size_bytes;
            Some(Extent { segment, first_row, rows: run.rows, length_bytes })
        };
        self.runs.iter().filter_map(extent).collect()
    }

    fn push(&mut self, run: Run) {
        match self.runs.last_mut() {
            Some(last) if last.is_continued_by(&run) => last.rows += run.rows,
            _ => self.runs.push(run),
        }
    }

    fn split_off(&mut self, row: u64) -> Vec<Run> {
        let behind = self.first_run_after(row.saturating_sub(1));
        let mut tail = if row == 0 { std::mem::take(&mut self.runs) } else { self.runs.split_off(behind) };
        if let Some(last) = self.runs.last_mut()
            && row < last.end()
        {
            let kept = row - last.first;
            tail.insert(0, Run { first: row, rows: last.rows - kept, place: last.place.offset(kept) });
            last.rows = kept;
        }
        tail
    }

    /// Returns the index of the first run that starts after `row`.
    fn first_run_after(&self, row: u64) -> usize {
        self.runs.partition_point(|run| run.first <= row)
    }
}

#[cfg(test)]
mod tests {
    use cairn_proto::ids::SegmentId;
    use proptest::prelude::{Strategy, any, prop_assert_eq, proptest};

    use super::{EXTENTS_LIMIT, RowLocation, RowMap, Run};

    #[derive(Debug, Clone)]
    enum Step {
        Set { row: u64, open_row: u64 },
        Truncate { rows: u64 },
        Seal,
    }

    fn step() -> impl Strategy<Value = Step> {
        (any::<u8>(), 0..12_u64, 0..12_u64).prop_map(|(kind, row, open_row)| match kind % 8 {
            0 => Step::Truncate { rows: row },
            1 => Step::Seal,
            _ => Step::Set { row, open_row },
        })
    }

    /// Appends `commits` times `rows` rows, merging as a commit does. Returns the rows sent per row appended.
    fn rows_sent_per_appended_row(commits: u64, rows: u64) -> u64 {
        let (mut map, mut sent) = (RowMap::default(), 0);
        for _ in 0..commits {
            map.push(Run { first: map.rows(), rows, place: RowLocation::Open { row: 0 } });
            sent += rows;
            if let Some(first) = map.merge_start() {
                let merged = map.rows() - first;
                map.truncate(first);
                map.push(Run { first, rows: merged, place: RowLocation::Open { row: 0 } });
                sent += merged;
            }
            assert!(map.runs.len() <= EXTENTS_LIMIT);
            map.seal(SegmentId::generate());
        }
        sent.div_ceil(commits * rows)
    }

    #[test]
    fn cost_of_synced_appends_grows_logarithmically() {
        assert_eq!(rows_sent_per_appended_row(64, 1), 1);
        assert_eq!(rows_sent_per_appended_row(4096, 1), 3);
        assert_eq!(rows_sent_per_appended_row(40_960, 1), 3);
        assert_eq!(rows_sent_per_appended_row(40_960, 5), 4);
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
                let open = SegmentId::generate();
                let extents = map.extents(model.len() as u64 * 10, 10, Some(open));
                prop_assert_eq!(extents.iter().map(|extent| extent.rows).sum::<u64>(), model.len() as u64);
                prop_assert_eq!(extents.iter().map(|extent| extent.length_bytes).sum::<u64>(), model.len() as u64 * 10);
            }
        }
    }
}
