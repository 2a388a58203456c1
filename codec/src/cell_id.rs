//! Cell identifiers.

use std::fmt;

/// The unique identifier of a cell. An id is reused only when a row is rewritten before its segment is sealed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CellId {
    /// Segment UUID, in network byte order.
    pub segment: [u8; 16],
    /// Index of the stripe within the segment.
    pub stripe: u32,
    /// Index of the row within the stripe.
    pub row: u32,
    /// Index of the chunk: data chunks first, then code chunks.
    pub chunk: u8,
}

/// Formats the id as `<segment uuid>:<stripe>:<row>/<chunk>`.
impl fmt::Display for CellId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, byte) in self.segment.iter().enumerate() {
            if matches!(index, 4 | 6 | 8 | 10) {
                formatter.write_str("-")?;
            }
            write!(formatter, "{byte:02x}")?;
        }
        write!(formatter, ":{}:{}/{}", self.stripe, self.row, self.chunk)
    }
}
