//! Tests of the client against a fake cluster with injected faults.

mod blobs;
mod lost_targets;
mod metadata;
mod prefetching;
mod reading;
mod relayed_rows;
mod relaying;
mod restoring;
mod watching;
mod writing;

use std::time::Duration;

use cairn_codec::Layout;
use tokio::time::{Instant, sleep};

/// Upper bound for any wait in these tests, whose clocks are paused. It is shorter than the timeout for a hung node.
const TEST_TIMEOUT: Duration = Duration::from_secs(15);

/// Polls until `holds` returns true, and panics after [`TEST_TIMEOUT`].
async fn wait_until(what: &str, holds: impl Fn() -> bool) {
    let deadline = Instant::now() + TEST_TIMEOUT;
    while !holds() {
        assert!(Instant::now() < deadline, "timed out waiting for {what}");
        sleep(Duration::from_millis(5)).await;
    }
}

/// 4+2 with small cells and three rows to a stripe, so that small blobs reach every boundary.
fn small_layout() -> Layout {
    Layout::new(4, 2, 4096, 3 * 4 * 4096).unwrap()
}
