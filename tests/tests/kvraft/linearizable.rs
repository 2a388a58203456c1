//! Linearizability tests with shared keys and all faults combined.

use std::collections::BTreeSet;

use cairn_tests::history::History;
use cairn_tests::linearizability::{STEPS_LIMIT, check};
use cairn_tests::recording_client::RecordingClient;
use cairn_tests::scale::Scale;
use cairn_tests::store_group::{GroupOptions, StoreGroup, WAIT_TIMEOUT};
use tokio::time::timeout;

use crate::generic::{GenericTest, connect};
use crate::load::{Load, LoadControl};
use crate::shared_keys::{read_all, use_shared_keys};

const ALL_FAULTS: GenericTest =
    GenericTest { servers: 7, clients: 15, unreliable: true, crashes: true, partitions: true, snapshots: false };

#[tokio::test(flavor = "multi_thread")]
#[ignore = "extends test_snapshot_unreliable_recover_concurrent_partition_linearizable"]
async fn test_persist_partition_unreliable_linearizable() {
    run(ALL_FAULTS, use_shared_keys).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn test_snapshot_unreliable_recover_concurrent_partition_linearizable() {
    run(GenericTest { snapshots: true, ..ALL_FAULTS }, use_shared_keys).await;
}

/// Runs `work` on every client under `faults`, reads every used key once more, and checks the history.
pub(crate) async fn run<W>(faults: GenericTest, work: impl Fn(RecordingClient, LoadControl) -> W)
where
    W: Future<Output = BTreeSet<String>> + Send + 'static,
{
    let scale = Scale::from_environment();
    let options = GroupOptions { size: faults.servers, limits: faults.limits(), seed: rand::random() };
    println!("network seed: {}", options.seed);
    let mut group = StoreGroup::start(&options).await;
    group.elected().await;
    let (history, mut used) = (History::default(), Vec::new());
    for iteration in 0..u64::from(scale.iterations) {
        let clients = connect(&group, iteration * faults.clients, faults.clients, &history).await;
        let load = Load::start(clients, &work);
        faults.inject_faults(&mut group, &load, scale.iteration).await;
        used.extend(timeout(WAIT_TIMEOUT, load.finish()).await.expect("some operations never completed"));
        faults.check_logs(&group).await;
    }
    faults.check_network(&group);
    read_all(&RecordingClient::new(0, group.client(0).await, &history), used).await;
    println!("{} operations completed", history.completed_count());
    check(&history.operations(), STEPS_LIMIT).unwrap();
}
