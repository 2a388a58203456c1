use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Duration of one log write after which the disk counts as hung. It equals the default lease period, so such a leader
/// can no longer serve.
const HANGS_AFTER: Duration = Duration::from_secs(2);

/// The start time of the log write in progress, shared between the log writer and the Raft network.
#[derive(Debug, Clone, Default)]
pub(super) struct WriteTimer(Arc<Mutex<Option<Instant>>>);

impl WriteTimer {
    pub(super) fn start(&self, now: Instant) {
        *self.0.lock() = Some(now);
    }

    pub(super) fn stop(&self) {
        *self.0.lock() = None;
    }

    /// Returns true if the write in progress has taken so long that the disk counts as hung.
    pub(super) fn is_overdue(&self, now: Instant) -> bool {
        self.0.lock().is_some_and(|started| now >= started + HANGS_AFTER)
    }
}
