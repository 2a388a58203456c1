//! Tests with the maximum number of requests in flight per session.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};

use cairn_tests::recording_client::RecordingClient;
use futures_util::future::join_all;

use crate::generic::GenericTest;
use crate::linearizable::run;
use crate::load::{LoadControl, chance};

/// Number of responses per session that the masters keep for deduplication.
const IN_FLIGHT: usize = 64;
/// Number of operations after which a client switches to a new key, which keeps values short.
const OPERATIONS_PER_KEY: u64 = 500;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "extends test_persist_partition_unreliable"]
async fn test_persist_partition_unreliable_many_in_flight() {
    run(
        GenericTest { crashes: true, partitions: true, unreliable: true, ..GenericTest::RELIABLE },
        run_concurrent_requests,
    )
    .await;
}

/// Keeps [`IN_FLIGHT`] appends and occasional gets in flight on the client's own keys. Returns the keys that it used.
async fn run_concurrent_requests(client: RecordingClient, control: LoadControl) -> BTreeSet<String> {
    let (begun, key) = (AtomicU64::new(0), |number| format!("{}/{}", client.id(), number / OPERATIONS_PER_KEY));
    let run_sequentially = async || {
        loop {
            let number = begun.fetch_add(1, Ordering::Relaxed);
            if chance(90) {
                client.append(&key(number), format!("<{number}>")).await;
            } else {
                client.get(&key(number)).await;
            }
            if !control.record_and_continue() {
                return;
            }
        }
    };
    join_all((0..IN_FLIGHT).map(|_| run_sequentially())).await;
    (0..begun.load(Ordering::Relaxed)).map(key).collect()
}
