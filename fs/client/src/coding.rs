//! Encoding and decoding of rows, and conversion of layouts to and from messages. This module performs no I/O.

mod row_encoder;
mod row_gather;
pub(crate) mod wire_layout;

pub(crate) use row_encoder::{EncodedCell, cell_id, encode_row};
pub(crate) use row_gather::{ChunkHealth, GatherStep, RowGather};
