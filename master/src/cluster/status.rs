//! Cluster-wide usage and redundancy statistics for `cairn status` and `statfs`.

mod census;
mod census_cache;
mod domains;
mod space_usage;
#[cfg(test)]
mod tests;

pub(crate) use census::{ChunkTotals, Holdings};
pub(crate) use census_cache::CensusCache;
pub(crate) use domains::{Domains, Level};
