//! The facts that distinguish a slow operation from a stuck one.

use std::fmt::Debug;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::time::Instant;

tokio::task_local! {
    static TRANSFERS: Transfers;
}

/// Reports what a store as a whole is doing.
pub trait StoreActivity: Debug + Send + Sync {
    /// Returns when file data last moved. Waiting for a bandwidth limit counts as moving.
    fn last_transfer(&self) -> Option<Instant>;
    /// Returns since when no elected master has been reachable; `None` if one is.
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

/// While this lives, the current operation counts as transferring data between this client and the nodes. Such a transfer
/// must end by itself if it needs a master and finds none.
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
