//! Chunk placement: pure functions that choose nodes from a list of candidates and a random number generator.

mod candidate;
mod capacity;
mod domains;
mod placement;
mod spread;
mod transfer;

pub use candidate::{Candidate, Score};
pub use capacity::placeable_bytes;
pub use domains::{first_level_at_risk, preserves_spread};
pub use placement::{Placement, PlacementError, place, place_additional_chunk};
pub use transfer::plan_transfer;
