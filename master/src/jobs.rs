//! Background jobs of the elected master. Each job runs in rounds and derives its work from the metadata, so an
//! election loses no work.

mod chunk_deletion;
mod collection;
mod dropping;
mod grace;
mod orphans;
mod rebalancing;
mod reconstruction;
mod relocation;
mod revocation;
#[cfg(test)]
mod tests;

pub use collection::Collection;
pub use dropping::{Deletion, plan_drop};
pub use grace::Grace;
pub use orphans::OrphanSweep;
pub use rebalancing::Rebalancing;
pub(crate) use reconstruction::rebuilt_at;
pub use reconstruction::{Reconstruction, RepairSettings};
