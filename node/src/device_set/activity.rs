//! The operations that run on a device, so that its periodic tasks can rest while it is idle.

use std::sync::Arc;

use tokio::sync::watch;

/// The number of running operations. Its subscribers are notified at the start and the end of each.
#[derive(Default)]
pub(crate) struct Activity(Arc<watch::Sender<usize>>);

/// Counts one operation until it is dropped.
pub(super) struct Operation(Arc<watch::Sender<usize>>);

impl Activity {
    pub(super) fn begin(&self) -> Operation {
        self.0.send_modify(|running| *running += 1);
        Operation(Arc::clone(&self.0))
    }

    pub(super) fn is_idle(&self) -> bool {
        *self.0.borrow() == 0
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<usize> {
        self.0.subscribe()
    }
}

impl Drop for Operation {
    fn drop(&mut self) {
        self.0.send_modify(|running| *running -= 1);
    }
}
