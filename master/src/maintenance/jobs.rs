//! Background jobs of the elected master. Each job runs in rounds and derives its work from the metadata, so an
//! election loses no work.

mod blob_drop;
mod builder;
mod chunk_deletion;
mod collection;
mod file_index;
mod grace;
mod history;
mod link_cleanup;
mod orphans;
mod rebalancing;
mod relocation;
mod repair;
mod revocation;
#[cfg(test)]
mod tests;
mod totals;
mod trimming;
mod walk;

pub(crate) use builder::{BuildTarget, Builder};
pub(crate) use collection::GarbageCollection;
pub(crate) use history::{HistoryUpkeep, history_reserve_bytes};
pub(crate) use link_cleanup::LinkCleanup;
pub(crate) use orphans::OrphanSweep;
pub(crate) use rebalancing::Rebalancing;
pub(crate) use repair::Repair;
pub use repair::RepairSettings;
pub(crate) use revocation::Revocation;
pub(crate) use totals::TotalsMerge;
pub(crate) use trimming::Trimming;
