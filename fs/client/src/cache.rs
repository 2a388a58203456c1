//! Caches of cells and of key entries, shared by all clones of a client.

mod absent_names;
mod blob_responses;
mod cell_cache;
mod cell_slot;
mod disk_cache;
mod examined_directories;
mod key_cache;
mod listing_cache;
mod own_changes;
mod own_trees;
mod read_leases;
mod shard;
mod weighted_lru;

pub(crate) use absent_names::ListedBounds;
pub(crate) use blob_responses::BlobResponses;
pub use cell_cache::CellCache;
pub(crate) use cell_slot::{CellSlot, SlotFiller, SlotTable};
pub(crate) use disk_cache::{CellAddress, DiskCache};
pub(crate) use examined_directories::{ExaminedDirectories, WantedPage};
pub(crate) use key_cache::KeyCache;
pub(crate) use own_changes::OwnChanges;
pub(crate) use own_trees::{OwnTrees, TreeRequest};
pub(crate) use read_leases::{LeaseRequest, ReadLeases};
pub use shard::{Admission, CellKey};
#[doc(hidden)]
pub use weighted_lru::WeightedLru;
