//! What is missing, damaged or contradictory, and its repair.

mod fsck;
mod heal;
mod orphans;
mod scrub;

pub(crate) use fsck::FsckArguments;
pub(crate) use heal::{HealArguments, HealStatus};
pub(crate) use orphans::{DeletionArguments, OrphanReview, OrphansArguments};
pub(crate) use scrub::ScrubArguments;
