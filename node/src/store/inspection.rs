use bytes::Bytes;
use cairn_codec::Frame;

use super::cells::Cells;
use super::error::StoreError;
use super::key::Position;
use super::placement::{Lookup, Placement};
use super::table_check::SuspectTable;

/// The result of inspecting one cell.
#[derive(Debug, Clone)]
pub enum Inspected {
    /// The cell is intact and can stay in place.
    Sound(Frame),
    /// The cell is intact, but must be moved out of a damaged table or retired generation.
    ToMove(Frame),
    /// The cell is unreadable or missing.
    Unreadable,
}

/// A reader that classifies the cells of a sealed chunk for repair. Its methods block on disk I/O.
#[derive(Clone)]
pub struct Inspector {
    pub(super) cells: Cells,
    pub(super) placement: Placement,
    /// Whether the chunk's logged cells are in a retired generation.
    pub(super) moves_logged: bool,
    /// The chunk's tables that can no longer be opened.
    pub(super) suspects: Vec<SuspectTable>,
}

impl Inspector {
    /// Reads the cell at `position` and returns its status.
    pub fn inspect(&self, position: Position) -> Inspected {
        let bulk = |family| self.read(position, self.cells.bulk(family, position), self.is_suspect(position));
        let found = match self.placement.lookup(position) {
            Lookup::Logged => self.read(position, self.cells.logged(position), self.moves_logged),
            Lookup::Bulk(family) => bulk(family),
            Lookup::LoggedThenBulk(family) => match self.cells.logged(position) {
                Ok(None) => bulk(family),
                found => self.read(position, found, self.moves_logged),
            },
        };
        found.unwrap_or(Inspected::Unreadable)
    }

    /// Parses `bytes` and checks that they are the frame for `position`.
    pub(super) fn parsed(&self, position: Position, bytes: Bytes) -> Result<Frame, StoreError> {
        self.cells.parsed(position, bytes)
    }

    fn read(
        &self,
        position: Position,
        stored: Result<Option<Bytes>, rocksdb::Error>,
        must_move: bool,
    ) -> Option<Inspected> {
        let frame = self.parsed(position, stored.ok()??).ok()?;
        Some(if must_move { Inspected::ToMove(frame) } else { Inspected::Sound(frame) })
    }

    fn is_suspect(&self, position: Position) -> bool {
        self.suspects.iter().any(|table| (table.first..=table.last).contains(&position))
    }
}
