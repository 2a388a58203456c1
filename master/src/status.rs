//! Cluster-wide usage and redundancy statistics for `cairn status` and `statfs`.

mod census;
mod census_cache;
mod domains;
mod holdings;
#[cfg(test)]
mod tests;

pub use census::{Census, compute_census};
pub use census_cache::CensusCache;
pub use domains::{Domains, Level, Locality};
pub use holdings::{ChunkTotals, Holdings};
