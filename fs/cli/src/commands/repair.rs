//! Consistency check and repair commands: `fsck`, `heal`, `orphans` and `scrub`.

mod fsck;
mod heal;
mod orphans;
mod scrub;

pub(crate) use fsck::FsckArguments;
pub(crate) use heal::HealArguments;
pub(crate) use orphans::{DeletionArguments, LOST_CHANGES, OrphanReview, OrphansArguments};
pub(crate) use scrub::ScrubArguments;
