//! The client against a cluster of fakes, with faults.

mod lost_targets;
mod metadata;
mod reading;
mod relaying;
mod restoring;
mod watching;
mod writing;

use std::time::Duration;

use cairn_codec::Layout;
use tokio::time::{Instant, sleep};

/// More than anything here takes on the busiest machine, and less than whoever waits for a node that hangs.
const AMPLE: Duration = Duration::from_secs(15);

/// Waits until something has come about.
async fn come_about(what: &str, holds: impl Fn() -> bool) {
    let deadline = Instant::now() + AMPLE;
    while !holds() {
        assert!(Instant::now() < deadline, "{what}: it did not come about");
        sleep(Duration::from_millis(5)).await;
    }
}

/// 4+2 with small cells and three rows to a stripe, so that small blobs reach every boundary.
fn small_layout() -> Layout {
    Layout::new(4, 2, 4096, 3 * 4 * 4096).unwrap()
}
