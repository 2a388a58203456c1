//! The latency of an append.

use std::time::Duration;

use cairn_tests::history::History;
use cairn_tests::recording_client::RecordingClient;
use cairn_tests::scale::Scale;
use cairn_tests::store_group::{GroupOptions, StoreGroup};
use tokio::time::Instant;

use crate::LONG_LOG;

/// The Raft heartbeat interval.
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(100);

/// An append must be replicated immediately instead of waiting for the next heartbeat.
#[tokio::test(flavor = "multi_thread")]
async fn test_speed() {
    let group = StoreGroup::start(&GroupOptions { size: 3, limits: LONG_LOG, seed: 1 }).await;
    group.elected().await;
    let client = RecordingClient::new(1, group.client(1).await, &History::default());
    let mut times = Vec::new();
    for number in 0..Scale::from_environment().appends {
        let begun = Instant::now();
        client.append("k", format!("x {number} y")).await;
        times.push(begun.elapsed());
    }
    times.sort_unstable();
    let median = times[times.len() / 2];
    println!("median latency of {} appends: {median:?}", times.len());
    assert!(median < HEARTBEAT_INTERVAL / 2, "the median append latency is too high: {median:?}");
}
