//! Running totals of a chunk. The writer and the node each keep them, and the seal requires that they match.

use crate::{CellId, Digest, Frame, cell_digest};

/// The totals of a chunk: cell count, payload size and digest. They are updated incrementally in constant space.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Tally {
    /// Number of cells.
    pub cells: u64,
    /// Total payload size of the cells.
    pub length_bytes: u64,
    /// Sum of the cells' digests.
    pub digest: Digest,
}

/// The summary of a cell that is needed to add it to a [`Tally`] or subtract it again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct CellMark {
    /// The cell's identity.
    pub id: CellId,
    /// Payload size in bytes.
    pub length: u32,
    /// The checksum in the cell's frame header.
    pub crc: u32,
}

impl CellMark {
    /// Creates the mark of a cell from the values in its frame header.
    pub const fn new(id: CellId, length: u32, crc: u32) -> Self {
        Self { id, length, crc }
    }

    /// Returns the mark of a verified frame.
    pub fn of(frame: &Frame) -> Self {
        let length = u32::try_from(frame.payload_len()).expect("a verified frame is far smaller than 4 GiB");
        Self::new(frame.id(), length, frame.crc())
    }

    /// Returns the cell's contribution to the digest of its chunk.
    pub fn digest(&self) -> Digest {
        cell_digest(&self.id, self.length, self.crc)
    }
}

impl Tally {
    /// The totals of a chunk without cells.
    pub const EMPTY: Self = Self { cells: 0, length_bytes: 0, digest: Digest::ZERO };

    /// Adds a cell.
    pub fn add(&mut self, cell: &CellMark) {
        self.cells += 1;
        self.length_bytes += u64::from(cell.length);
        self.digest.add(&cell.digest());
    }

    /// Subtracts a cell that was added before and is now being rewritten.
    pub fn remove(&mut self, cell: &CellMark) {
        self.cells -= 1;
        self.length_bytes -= u64::from(cell.length);
        self.digest.remove(&cell.digest());
    }
}
