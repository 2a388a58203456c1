//! Chunk placement: pure functions that choose nodes from a list of candidates and a random number generator.

mod candidate;
mod capacity;
mod chunk_counts;
mod domains;
mod placement;
mod remaining;
mod spread;
mod topology;
mod transfer;

pub(crate) use candidate::Candidate;
pub use candidate::Score;
pub(crate) use capacity::{DomainLimit, domain_limit, placeable_bytes};
pub use chunk_counts::ChunkCounts;
pub(crate) use chunk_counts::layout_of_pool;
pub(crate) use domains::{first_level_at_risk, is_less_tolerant, preserves_spread};
pub(crate) use placement::{
    Placement, PlacementError, check_nodes, is_late, place, place_additional_chunk, spread_stored_chunks,
};
pub(crate) use remaining::{Conversion, Remaining, RemainingPools};
pub(crate) use spread::{BestPlacement, choose, ranked};
pub(crate) use topology::{Topology, better_spread, improves_spread};
pub(crate) use transfer::{datacenter, plan_transfer};
