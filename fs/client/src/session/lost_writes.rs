//! The writes that a mount has lost, as its heartbeats report them.

use cairn_proto::wire;
use parking_lot::Mutex;
use tokio::time::Instant;

/// The report of all losses so far, and the time of the latest.
#[derive(Debug, Default)]
pub(super) struct LostWrites(Mutex<Option<(wire::LostWrites, Instant)>>);

impl LostWrites {
    /// Adds a loss. Returns true if it is the first.
    pub(super) fn add(&self, key: String, cause: String) -> bool {
        let mut latest = self.0.lock();
        let (reporter, count) =
            latest.as_ref().map_or_else(|| (rand::random(), 1), |(report, _)| (report.reporter, report.count + 1));
        latest.replace((wire::LostWrites { reporter, count, key, cause, age_ms: 0 }, Instant::now())).is_none()
    }

    pub(super) fn report(&self) -> Option<wire::LostWrites> {
        let (report, at) = self.0.lock().clone()?;
        Some(wire::LostWrites { age_ms: u64::try_from(at.elapsed().as_millis()).unwrap_or(u64::MAX), ..report })
    }
}
