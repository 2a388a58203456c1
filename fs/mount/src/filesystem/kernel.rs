//! What the kernel may cache, and which request it will send next.

mod cache;
mod failed_lookups;
mod listed_keys;
mod recent_lookups;
mod repeated_opens;

pub(crate) use cache::{ChangeStamp, KernelCache, ListingCachePolicy, ListingStats};
pub(crate) use cache::{Invalidation, NameCache};
pub(crate) use failed_lookups::FailedLookups;
pub(crate) use listed_keys::ListedKeys;
pub(crate) use recent_lookups::RecentLookups;
pub(crate) use repeated_opens::{Attempt, REPEATED_OPEN_TIMEOUT, RepeatedOpens};
