//! Open segments, from their first cell to their seal.

pub(super) mod held_cells;
pub(super) mod open_segment;
pub(super) mod open_segments;
pub(super) mod packer;
mod staged_marks;
pub(super) mod suspended_chunk;
mod suspension;
