use cairn_codec::{CellId, Digest, Frame, cell_digest};

/// The totals of a chunk: cell count, payload size and digest. They are updated incrementally in constant space.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Tally {
    /// The number of cells.
    pub cells: u64,
    /// The total payload size of the cells.
    pub length_bytes: u64,
    /// The sum of the cells' digests.
    pub digest: Digest,
}

/// The id, length and checksum of a cell, which suffice to add it to a `Tally` or remove it again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct CellMark {
    id: CellId,
    length: u32,
    crc: u32,
}

impl CellMark {
    pub(crate) fn of(frame: &Frame) -> Self {
        let length = u32::try_from(frame.payload_len()).expect("a validated frame is smaller than 4 GiB");
        Self { id: frame.id(), length, crc: frame.crc() }
    }

    fn digest(&self) -> Digest {
        cell_digest(&self.id, self.length, self.crc)
    }
}

impl Tally {
    /// The totals of a chunk without cells.
    pub const EMPTY: Self = Self { cells: 0, length_bytes: 0, digest: Digest::ZERO };

    pub(crate) fn add(&mut self, cell: &CellMark) {
        self.cells += 1;
        self.length_bytes += u64::from(cell.length);
        self.digest.add(&cell.digest());
    }

    pub(crate) fn remove(&mut self, cell: &CellMark) {
        self.cells -= 1;
        self.length_bytes -= u64::from(cell.length);
        self.digest.remove(&cell.digest());
    }
}
