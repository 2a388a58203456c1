//! In-memory cell cache, shared by all readers of a client.

mod cell_cache;
mod shard;

pub use cell_cache::{Admission, CellCache, CellKey};
