use std::collections::BTreeMap;

use crate::store::CellMark;
use crate::store::format::key::Position;

/// Maximum number of marks per staging table. They cover a stripe of the default layout.
const MAX_MARKS: usize = 256;

/// The marks of the latest rows in a staging table. A rewrite needs the mark of the cell that it replaces, and a table
/// can be read only after an ingestion, which costs five syncs.
#[derive(Default)]
pub(super) struct StagedMarks {
    first: Option<Position>,
    latest: BTreeMap<Position, CellMark>,
}

impl StagedMarks {
    /// Adds the table's next row.
    pub(super) fn push(&mut self, position: Position, mark: CellMark) {
        self.first.get_or_insert(position);
        self.latest.insert(position, mark);
        if self.latest.len() > MAX_MARKS {
            self.latest.pop_first();
        }
    }

    /// Records that a logged cell shadows the row at `position`.
    pub(super) fn replace(&mut self, position: Position, mark: CellMark) {
        self.latest.entry(position).and_modify(|known| *known = mark);
    }

    pub(super) fn get(&self, position: Position) -> Option<CellMark> {
        self.latest.get(&position).copied()
    }

    /// Returns true if the table may have a row at `position` whose mark was dropped.
    pub(super) fn may_have_dropped(&self, position: Position) -> bool {
        self.first.zip(self.latest.keys().next()).is_some_and(|(first, &oldest)| (first..oldest).contains(&position))
    }
}
