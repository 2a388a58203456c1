use cairn_proto::ids::SegmentId;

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
    /// Set if all bulk rows are in a pack instead of the chunk's own tables.
    pub(crate) packed: Option<Membership>,
}

/// A chunk's part of a pack.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Membership {
    pub(crate) pack: SegmentId,
    /// The size of the chunk's frames in the pack.
    pub(crate) bytes: u64,
}

impl Membership {
    /// Converts a cell key, or a bound of cell keys, to the key in `pack`.
    pub(crate) fn key(pack: SegmentId, cell: &[u8]) -> Vec<u8> {
        [&Position { stripe: 0, row: 1 }.key(pack), cell].concat()
    }
}

impl BulkLocation {
    /// Converts a cell key, or a bound of cell keys, to the key in the bulk family.
    pub(crate) fn key(&self, cell: &[u8]) -> Vec<u8> {
        self.packed.map_or_else(|| cell.to_vec(), |member| Membership::key(member.pack, cell))
    }
}

/// The column families to search for a row, in order of precedence.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lookup {
    Logged,
    Bulk(BulkLocation),
    LoggedThenBulk(BulkLocation),
}

/// Storage overhead per cell: the frame header, the key and the table's per-entry overhead.
const CELL_OVERHEAD_BYTES: u64 = (cairn_codec::FRAME_HEADER_BYTES + size_of::<CellKey>() + 60) as u64;

impl Placement {
    /// Returns the bulk family of the chunk's own tables, if it has any.
    pub(crate) fn own_family(&self) -> Option<u32> {
        self.bulk.filter(|bulk| bulk.packed.is_none()).map(|bulk| bulk.family)
    }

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
            Some(bulk) if position >= bulk.first && self.shadowed => Lookup::LoggedThenBulk(bulk),
            Some(bulk) if position >= bulk.first => Lookup::Bulk(bulk),
            _ => Lookup::Logged,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{BulkLocation, Lookup, Placement};
    use crate::store::format::key::Position;

    const FIRST: Position = Position { stripe: 1, row: 4 };
    const BEFORE: Position = Position { stripe: 1, row: 3 };

    #[test]
    fn rewritten_bulk_row_shadows_tables() {
        let bulk = BulkLocation { family: 2, first: FIRST, packed: None };
        let mut placement = Placement { bulk: Some(bulk), ..Placement::default() };
        placement.count_logged(BEFORE, 10);
        assert_eq!((placement.lookup(BEFORE), placement.lookup(FIRST)), (Lookup::Logged, Lookup::Bulk(bulk)));
        placement.count_logged(FIRST, 10);
        assert_eq!((placement.lookup(BEFORE), placement.lookup(FIRST)), (Lookup::Logged, Lookup::LoggedThenBulk(bulk)));
    }
}
