//! Progress tracking, which distinguishes a slow operation from a stuck one.

use std::fmt::Debug;

use tokio::time::Instant;

/// Reports a store's data transfers and master outages.
pub trait StoreActivity: Debug + Send + Sync {
    /// Returns the time of the last transfer of file data. Waiting for a bandwidth limit counts as a transfer.
    fn last_transfer(&self) -> Option<Instant>;
    /// Returns the time since which no elected master has been reachable, or `None` if there is no outage.
    fn outage_since(&self) -> Option<Instant>;
}
