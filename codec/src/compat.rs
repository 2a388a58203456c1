//! Deprecated names from release 7cf1506.

#![allow(missing_docs, reason = "each deprecation note names the replacement")]

#[deprecated(note = "renamed to `MAX_CHUNKS`")]
pub const MOST_CHUNKS: u32 = crate::MAX_CHUNKS;
#[deprecated(note = "renamed to `MIN_CELL_BYTES`")]
pub const SMALLEST_CELL_BYTES: u32 = crate::MIN_CELL_BYTES;
#[deprecated(note = "renamed to `MAX_CELL_BYTES`")]
pub const LARGEST_CELL_BYTES: u32 = crate::MAX_CELL_BYTES;
