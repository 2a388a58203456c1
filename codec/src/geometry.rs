//! Conversions between byte offsets and rows, cells and chunks. Row indexes are relative to the segment.

use std::ops::Range;

use crate::Layout;

/// Upper bound on any length, so that an offset plus a length cannot overflow 64 bits.
const MAX_LENGTH_BYTES: u64 = u64::MAX / 2;

/// The position of a row: its stripe and its index within that stripe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RowPosition {
    /// Index of the stripe within the segment.
    pub stripe: u32,
    /// Index of the row within the stripe.
    pub row: u32,
}

/// A contiguous range of user bytes within one cell.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Piece {
    /// Index of the row within the segment.
    pub row: u64,
    /// Index of the data chunk.
    pub chunk: usize,
    /// Byte range within the cell's payload; never empty.
    pub within: Range<usize>,
}

/// The size of one chunk of a segment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ChunkSize {
    /// Number of cells in the chunk.
    pub cells: u64,
    /// Total payload bytes of the chunk's cells.
    pub length_bytes: u64,
}

impl Layout {
    /// Returns the maximum length of a segment or blob: 2^32 full stripes, capped at `u64::MAX / 2` bytes.
    pub fn largest_length_bytes(&self) -> u64 {
        let rows = (u64::from(u32::MAX) + 1).saturating_mul(u64::from(self.rows_per_stripe()));
        rows.saturating_mul(self.row_size_u64()).min(MAX_LENGTH_BYTES)
    }

    /// Returns the number of rows needed for `length` user bytes.
    pub fn row_count(&self, length: u64) -> u64 {
        length.div_ceil(self.row_size_u64())
    }

    /// Returns the number of user bytes in row `row` of a segment of `length` bytes, or 0 past the last row.
    pub fn row_length(&self, length: u64, row: u64) -> usize {
        let start = row.saturating_mul(self.row_size_u64());
        to_usize(length.saturating_sub(start).min(self.row_size_u64()))
    }

    /// Converts a row index into a stripe and a row within that stripe.
    ///
    /// # Panics
    /// Panics if the row is beyond [`Layout::largest_length_bytes`]. Callers must validate untrusted lengths first.
    pub fn position(&self, row: u64) -> RowPosition {
        let rows_per_stripe = u64::from(self.rows_per_stripe());
        RowPosition {
            stripe: u32::try_from(row / rows_per_stripe).expect("the row is within the layout's maximum length"),
            row: u32::try_from(row % rows_per_stripe).expect("a remainder is less than its 32-bit divisor"),
        }
    }

    /// Converts a position into a row index; the inverse of [`Layout::position`]. Returns `None` if the stripe has no
    /// such row.
    pub fn row_at(&self, position: RowPosition) -> Option<u64> {
        let rows_per_stripe = self.rows_per_stripe();
        (position.row < rows_per_stripe)
            .then(|| u64::from(position.stripe) * u64::from(rows_per_stripe) + u64::from(position.row))
    }

    /// Returns the payload length of chunk `chunk`'s cell in a row of `row_length` user bytes, or 0 if that cell does
    /// not exist. Code cells are as long as the row's longest data cell.
    pub fn cell_length(&self, row_length: usize, chunk: usize) -> usize {
        let before = match chunk {
            data if data < self.data() => data * self.cell_size_bytes(),
            code if code < self.chunks() => 0,
            _ => return 0,
        };
        row_length.saturating_sub(before).min(self.cell_size_bytes())
    }

    /// Returns the number of non-empty data cells in a row of `row_length` user bytes.
    pub fn data_cells(&self, row_length: usize) -> usize {
        row_length.div_ceil(self.cell_size_bytes()).min(self.data())
    }

    /// Returns the size of chunk `chunk` in a segment of `length` user bytes.
    pub fn chunk_size(&self, length: u64, chunk: usize) -> ChunkSize {
        if chunk >= self.chunks() {
            return ChunkSize::default();
        }
        let full_rows = length / self.row_size_u64();
        let last = self.cell_length(to_usize(length % self.row_size_u64()), chunk) as u64;
        ChunkSize {
            cells: full_rows + u64::from(last > 0),
            length_bytes: full_rows * self.cell_size_bytes() as u64 + last,
        }
    }

    /// Splits the byte range `range` into one piece per cell, in order. The range is clamped to `length`.
    pub fn pieces(&self, length: u64, range: Range<u64>) -> impl Iterator<Item = Piece> + use<> {
        Pieces { layout: *self, next: range.start, end: range.end.min(length) }
    }
}

struct Pieces {
    layout: Layout,
    next: u64,
    end: u64,
}

impl Iterator for Pieces {
    type Item = Piece;

    fn next(&mut self) -> Option<Piece> {
        let left = self.end.checked_sub(self.next).filter(|left| *left > 0)?;
        let in_row = to_usize(self.next % self.layout.row_size_u64());
        let cell_size = self.layout.cell_size_bytes();
        let start = in_row % cell_size;
        let taken = left.min((cell_size - start) as u64);
        let piece = Piece {
            row: self.next / self.layout.row_size_u64(),
            chunk: in_row / cell_size,
            within: start..start + to_usize(taken),
        };
        self.next += taken;
        Some(piece)
    }
}

/// Converts a byte count within one row to `usize`.
fn to_usize(bytes_in_row: u64) -> usize {
    usize::try_from(bytes_in_row).expect("a row is at most 255 cells of 4 MiB")
}
