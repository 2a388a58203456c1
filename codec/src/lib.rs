//! Geometry, erasure coding, cell frames and digests of Cairn: pure functions, no I/O, no clock. See `DESIGN.md`.

mod cell_id;
mod coder;
mod cpu;
mod decoder;
mod digest;
mod frame;
mod geometry;
mod kernel;
mod layout;
mod tally;

pub use cell_id::CellId;
pub use coder::Coder;
pub use cpu::{MissingCpuFeature, require_cpu_features};
pub use decoder::TooFewCells;
pub use digest::{Digest, HashedRow, cell_digest, row_digest};
#[doc(hidden)]
pub use frame::slice::{decode_slice, encode_slice};
pub use frame::{DamagedFrame, FRAME_HEADER_BYTES, Frame, FrameHeader, WrongCell, write_header};
pub use geometry::{ChunkSize, Piece, RowPosition};
pub use layout::{InvalidLayout, Layout, MAX_CELL_BYTES, MAX_CHUNKS, MIN_CELL_BYTES};
pub use tally::{CellMark, Tally};
