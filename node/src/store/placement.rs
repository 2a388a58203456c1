use super::key::{CellKey, Position};

/// The location of a chunk's cells: in a logged generation, in the tables of one bulk family, or in both.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Placement {
    /// The number of logged cells and their total payload size.
    pub(crate) logged_cells: u64,
    pub(crate) logged_bytes: u64,
    /// The generation that holds the logged cells.
    pub(crate) generation: u32,
    /// The location of the rows in tables.
    pub(crate) bulk: Option<BulkLocation>,
    /// Whether any row in the bulk range was also logged. The logged cell then takes precedence.
    pub(crate) shadowed: bool,
}

/// The location of a chunk's bulk rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct BulkLocation {
    /// The number of the bulk family. All tables of a chunk are in the same family.
    pub(crate) family: u32,
    /// The position of the first bulk row.
    pub(crate) first: Position,
}

/// The column families to search for a row, in order of precedence.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lookup {
    Logged,
    Bulk(u32),
    LoggedThenBulk(u32),
}

/// Storage overhead per cell: the frame header, the key and the table's per-entry overhead.
const CELL_OVERHEAD_BYTES: u64 = (cairn_codec::FRAME_HEADER_BYTES + size_of::<CellKey>() + 60) as u64;

impl Placement {
    /// Estimates the disk space used by the chunk's logged cells.
    pub(crate) fn logged_stored_bytes(&self) -> u64 {
        self.logged_bytes + self.logged_cells * CELL_OVERHEAD_BYTES
    }

    /// Accounts for a row that is written through the write-ahead log.
    pub(crate) fn count_logged(&mut self, position: Position, payload_bytes: u64) {
        self.logged_cells += 1;
        self.logged_bytes += payload_bytes;
        self.shadowed |= self.bulk.is_some_and(|bulk| position >= bulk.first);
    }

    pub(crate) fn lookup(&self, position: Position) -> Lookup {
        match self.bulk {
            Some(bulk) if position >= bulk.first && self.shadowed => Lookup::LoggedThenBulk(bulk.family),
            Some(bulk) if position >= bulk.first => Lookup::Bulk(bulk.family),
            _ => Lookup::Logged,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{BulkLocation, Lookup, Placement};
    use crate::store::key::Position;

    const FIRST: Position = Position { stripe: 1, row: 4 };
    const BEFORE: Position = Position { stripe: 1, row: 3 };

    #[test]
    fn rewritten_bulk_row_shadows_tables() {
        let mut placement = Placement { bulk: Some(BulkLocation { family: 2, first: FIRST }), ..Placement::default() };
        placement.count_logged(BEFORE, 10);
        assert_eq!((placement.lookup(BEFORE), placement.lookup(FIRST)), (Lookup::Logged, Lookup::Bulk(2)));
        placement.count_logged(FIRST, 10);
        assert_eq!((placement.lookup(BEFORE), placement.lookup(FIRST)), (Lookup::Logged, Lookup::LoggedThenBulk(2)));
    }
}
