//! Goal: small files fill equal nodes evenly, and a node's reported usage matches its chunks and its disk usage, even
//! soon after large deletions.

use std::collections::BTreeMap;
use std::time::Duration;

use cairn_fs::client::{Client, ClientError, ClientOptions, Precondition};
use cairn_proto::records::{Attributes, Key};
use cairn_tests::disk_usage::allocated_bytes;
use cairn_tests::node_stats::node_stats;
use cairn_tests::scale::Scale;
use cairn_tests::status::KeyStatus;
use cairn_tests::workload::random_bytes;
use cairn_tests::{ClusterOptions, DevCluster, wait, workload};
use futures_util::{StreamExt, stream};
use tokio::runtime::{Builder, Runtime};

const SMALL_BYTES: usize = 4096;
const CONCURRENT_WRITES: usize = 16;
/// Divisor for the tolerance: a value may differ from the expected one by a tenth.
const TOLERANCE_DIVISOR: u64 = 10;
/// Maximum disk usage of a node without chunks.
const EMPTY_NODE_BYTES: u64 = 16 << 20;
/// Time allowed for deleted data to be freed: the grace period plus about a minute.
const SPACE_DEADLINE: Duration = Duration::from_secs(10 + 60);
const FILE_BYTES: u64 = 24 << 20;

fn runtime() -> Runtime {
    Builder::new_multi_thread().worker_threads(2).enable_all().build().expect("cannot build a runtime")
}

async fn connect(cluster: &DevCluster) -> Client {
    let options = ClientOptions::new(cluster.addresses(), "space");
    Client::connect(ClientOptions { kept_contents_bytes: 0, ..options }).await.expect("cannot connect to the cluster")
}

async fn put(client: &Client, number: u64) -> Result<(), ClientError> {
    let key = Key::try_from(format!("small {number}")).expect("the key is valid");
    let mut writer = client.writer(key, Precondition::None, None);
    writer.write(&random_bytes(number, SMALL_BYTES)).await?;
    writer.commit(Attributes::default()).await.map(drop)
}

#[test]
#[ignore = "extends small_files_are_spread_evenly"]
fn small_files_fill_equal_nodes_evenly() {
    let cluster = DevCluster::start(ClusterOptions::one_master());
    let files = Scale::from_environment().small_files;
    let chunks: BTreeMap<String, u64> = runtime().block_on(async {
        let client = connect(&cluster).await;
        let writes = stream::iter(0..files).map(|number| put(&client, number)).buffer_unordered(CONCURRENT_WRITES);
        let failed = writes.filter(|outcome| std::future::ready(outcome.is_err())).count().await;
        assert_eq!(failed, 0);
        let stats = node_stats(&client).await.expect("every node should respond");
        client.close().await;
        stats.into_iter().map(|(name, stats)| (name, stats.sealed_chunks)).collect()
    });
    // Each file has one data chunk and two code chunks.
    let mean = files * 3 / 6;
    assert_eq!(chunks.values().sum::<u64>(), files * 3);
    // A node gets a chunk of each file with probability 1/2. Some node exceeds six standard deviations of that binomial
    // distribution in fewer than one of ten million runs.
    let tolerance = 6 * files.isqrt() / 2;
    assert!(chunks.values().all(|count| count.abs_diff(mean) <= tolerance), "{chunks:?}");
}

/// Returns the size of the chunks that the metadata assigns to each node.
fn recorded_bytes(cluster: &DevCluster, keys: &[String]) -> BTreeMap<String, u64> {
    let mut bytes = BTreeMap::new();
    for key in keys {
        let status: serde_json::Value = cluster.run(&["stat", key, "--json"]).expect_success().json();
        assert!(serde_json::from_value::<KeyStatus>(status.clone()).is_ok());
        for chunk in status["chunks"].as_array().expect("`chunks` should be an array") {
            let node = chunk["node"].as_str().expect("`node` should be a string").to_owned();
            *bytes.entry(node).or_default() += chunk["size"].as_u64().expect("`size` should be a number");
        }
    }
    bytes
}

#[test]
#[ignore = "extends deleting_small_files_frees_a_full_disk"]
fn used_bytes_follow_the_chunks_and_the_disk_after_deletions() {
    let cluster = DevCluster::start(ClusterOptions::one_master()).without_history();
    cluster.run(&["settings", "set", "--collection-grace", "2s"]).expect_success();
    let source = cluster.scratch_dir("source");
    let mut names = Vec::new();
    for number in 0..12 {
        let file = workload::random_file(&source, &format!("file-{number}"), FILE_BYTES, number);
        cluster.run(&["put", file.path.to_str().unwrap()]).expect_success();
        std::fs::remove_file(&file.path).unwrap();
        names.push(file.name);
    }
    let kept = names.split_off(6);
    for name in &names {
        cluster.run(&["rm", name]).expect_success();
    }
    let recorded = recorded_bytes(&cluster, &kept);
    let mut last = Vec::new();
    let agree = wait::within(SPACE_DEADLINE, || {
        let status = cluster.status();
        last.clear();
        let mut agree = true;
        for node in &status.nodes {
            let (live, used, disk) =
                (recorded[&node.name], node.used_bytes, allocated_bytes(&cluster.data(&node.name)));
            last.push(format!("{}: {live} live, {used} used, {disk} on disk", node.name));
            agree &= used.abs_diff(live) <= live / TOLERANCE_DIVISOR
                && disk <= used + used / TOLERANCE_DIVISOR + EMPTY_NODE_BYTES;
        }
        agree.then_some(())
    });
    assert!(agree.is_some(), "{last:#?}");
    cluster.wait_clean(SPACE_DEADLINE);
}
