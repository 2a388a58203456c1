//! Background jobs of the elected master. Each job runs in rounds and derives its work from the metadata, so an
//! election loses no work.

mod blob_drop;
mod chunk_deletion;
mod collection;
mod grace;
mod orphans;
mod rebalancing;
mod relocation;
mod repair;
mod revocation;
#[cfg(test)]
mod tests;

pub use blob_drop::{Deletion, plan_drop};
pub use collection::GarbageCollection;
pub use grace::GraceTracker;
pub use orphans::OrphanSweep;
pub use rebalancing::Rebalancing;
pub use repair::{Repair, RepairSettings};
