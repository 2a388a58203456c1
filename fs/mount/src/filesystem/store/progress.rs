//! Progress tracking, which distinguishes a slow operation from a stuck one.

use std::fmt::Debug;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::time::Instant;

tokio::task_local! {
    static TRANSFERS: Transfers;
}

/// Reports a store's data transfers and master outages.
pub trait StoreActivity: Debug + Send + Sync {
    /// Returns the time of the last transfer of file data. Waiting for a bandwidth limit counts as a transfer.
    fn last_transfer(&self) -> Option<Instant>;
    /// Returns the time since which no elected master has been reachable, or `None` if there is no outage.
    fn outage_since(&self) -> Option<Instant>;
}

/// Counts the transfers of file data that one operation is waiting for.
#[derive(Debug, Clone, Default)]
pub(crate) struct Transfers(Arc<AtomicUsize>);

impl Transfers {
    /// Runs `operation`, and counts each [`Transfer`] that it begins.
    pub(crate) fn track<F: Future>(&self, operation: F) -> impl Future<Output = F::Output> + use<F> {
        TRANSFERS.scope(self.clone(), operation)
    }

    pub(crate) fn is_waiting(&self) -> bool {
        self.0.load(Ordering::Relaxed) > 0
    }
}

/// A guard that marks the current operation as transferring data to or from the nodes. Such a transfer must time out by
/// itself if it needs a master and none is reachable.
#[must_use]
pub(crate) struct Transfer(Option<Transfers>);

impl Transfer {
    pub(crate) fn begin() -> Self {
        let transfers = TRANSFERS.try_with(Transfers::clone).ok();
        if let Some(Transfers(count)) = &transfers {
            count.fetch_add(1, Ordering::Relaxed);
        }
        Self(transfers)
    }
}

impl Drop for Transfer {
    fn drop(&mut self) {
        if let Some(Transfers(count)) = &self.0 {
            count.fetch_sub(1, Ordering::Relaxed);
        }
    }
}
