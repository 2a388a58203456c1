//! Goal: the chunks of a lost disk or dead node are rebuilt automatically, and all files stay readable meanwhile.

use std::collections::BTreeMap;
use std::fs;
use std::time::Duration;

use cairn_tests::disk_usage::allocated_bytes;
use cairn_tests::sample::sample_cases;
use cairn_tests::scale::Scale;
use cairn_tests::status::ListedNode;
use cairn_tests::workload::SourceFile;
use cairn_tests::{ClusterOptions, DevCluster, http, tools, wait, workload};
use serde::Deserialize;

/// Time allowed for repair after a loss, with slack for a busy machine.
const HEAL_DEADLINE: Duration = Duration::from_mins(5);
/// Number of small files. They are too large to be stored inline.
const SMALL_FILES: u64 = 12;
const SMALL_FILE_BYTES: u64 = 300_000;
/// Medium files make up the total size divided by this number.
const MEDIUM_SHARE_DIVISOR: u64 = 8;
const MEDIUM_FILE_BYTES: u64 = 16 << 20;
const BIG_FILE_BYTES: u64 = 1 << 30;
/// Maximum disk usage of a node without chunks.
const EMPTY_NODE_BYTES: u64 = 16 << 20;

#[derive(Debug, Deserialize)]
struct HealStatus {
    pending: u64,
    rebuilt_chunks: u64,
    items: Vec<serde_json::Value>,
}

#[derive(Debug, Deserialize)]
struct Status {
    redundancy: BTreeMap<String, u64>,
    pending_repairs: u64,
}

/// Starts seven nodes, one more than the layout's six chunks, and stores files of mixed sizes.
fn cluster_with_files() -> (DevCluster, Vec<SourceFile>) {
    let cluster = DevCluster::start(ClusterOptions::one_master().nodes(7));
    let source = cluster.scratch_dir("source");
    let sizes = mixed_sizes(Scale::from_environment().repaired_bytes);
    let files: Vec<SourceFile> = (0..)
        .zip(sizes)
        .map(|(number, bytes)| workload::random_file(&source, &format!("file-{number}"), bytes, number))
        .collect();
    for file in &files {
        cluster.run(&["put", file.path.to_str().unwrap()]).expect_success();
    }
    (cluster, files)
}

/// Returns distinct small and medium file sizes, plus big ones, that add up to at least `bytes`.
fn mixed_sizes(bytes: u64) -> Vec<u64> {
    let medium = bytes / MEDIUM_SHARE_DIVISOR / MEDIUM_FILE_BYTES;
    let mut sizes: Vec<u64> = (0..SMALL_FILES).map(|number| SMALL_FILE_BYTES + number).collect();
    sizes.extend((0..medium).map(|number| MEDIUM_FILE_BYTES + number));
    let mut rest = bytes - medium * MEDIUM_FILE_BYTES;
    while rest > 0 {
        let size = rest.min(BIG_FILE_BYTES);
        sizes.push(size);
        rest -= size;
    }
    sizes
}

fn heal_status(cluster: &DevCluster) -> HealStatus {
    cluster.run(&["heal", "status", "--json"]).expect_success().json()
}

/// Runs `lose`, which makes a node lose its chunks, and waits until the first chunk is rebuilt.
fn lose_node(cluster: &DevCluster, lose: impl FnOnce()) {
    let before = heal_status(cluster).rebuilt_chunks;
    lose();
    wait::until_true("the repair has begun", HEAL_DEADLINE, || heal_status(cluster).rebuilt_chunks > before);
}

/// Waits until every blob has full redundancy and no repair is pending.
fn wait_healed(cluster: &DevCluster, blobs: usize) {
    let is_whole = || {
        let status: Status = cluster.run(&["status", "--json"]).expect_success().json();
        let heal = heal_status(cluster);
        let whole =
            status.redundancy.iter().all(|(spare, count)| *count == if spare == "2" { blobs as u64 } else { 0 });
        whole && status.pending_repairs == 0 && heal.pending == 0 && heal.items.is_empty()
    };
    wait::until_true("every blob has full redundancy", HEAL_DEADLINE, is_whole);
}

/// Removes all dead nodes. Until then, pending deletions wait for those nodes to return.
fn remove_dead(cluster: &DevCluster) {
    let listed: Vec<ListedNode> = cluster.run(&["node", "list", "--json"]).expect_success().json();
    for node in listed.iter().filter(|node| node.state == "dead") {
        cluster.run(&["node", "remove", &node.id, "--yes"]).expect_success();
    }
}

/// Returns the size of the chunks that the metadata assigns to the node `name`.
fn assigned_bytes(cluster: &DevCluster, name: &str) -> u64 {
    let listed: Vec<ListedNode> = cluster.run(&["node", "list", "--json"]).expect_success().json();
    listed.iter().find(|node| node.name == name).expect("the node should be listed").chunk_bytes
}

#[test]
#[ignore = "extends dead_node_chunks_are_rebuilt_and_stale_copies_deleted"]
fn repair_restores_successively_wiped_nodes() {
    let (cluster, files) = cluster_with_files();
    let stored = cluster.stored_bytes();
    for name in sample_cases(2, &["node-2", "node-5", "node-7"]) {
        lose_node(&cluster, || {
            cluster.kill(name);
            fs::remove_dir_all(cluster.data(name)).unwrap();
            cluster.dev_start(name).expect_success();
            for file in &files {
                tools::assert_get_matches(&cluster, file);
            }
        });
        wait_healed(&cluster, files.len());
    }
    let heal = heal_status(&cluster);
    assert!(heal.rebuilt_chunks >= SMALL_FILES, "{heal:?}");
    for file in &files {
        tools::assert_get_matches(&cluster, file);
    }
    remove_dead(&cluster);
    cluster.wait_clean(HEAL_DEADLINE);
    let now = cluster.stored_bytes();
    assert!(now <= stored + stored / 10 + EMPTY_NODE_BYTES, "stored bytes grew from {stored} to {now}");
}

#[test]
fn dead_node_chunks_are_rebuilt_and_stale_copies_deleted() {
    let (cluster, files) = cluster_with_files();
    let set_grace = |grace| cluster.run(&["settings", "set", "--repair-grace", grace]).expect_success();
    set_grace("1s");
    lose_node(&cluster, || cluster.kill("node-3"));
    wait_healed(&cluster, files.len());
    set_grace("15s");
    // The files must now survive the loss of any two remaining nodes.
    for name in ["node-1", "node-6"] {
        cluster.kill(name);
    }
    for file in &files {
        tools::assert_get_matches(&cluster, file);
    }
    cluster.restart_daemons(&["node-1", "node-6", "node-3"]);
    wait::until_true("the old chunks are deleted", HEAL_DEADLINE, || {
        // This node is now the emptiest, so rebalancing may immediately move chunks to it.
        allocated_bytes(&cluster.data("node-3")) <= assigned_bytes(&cluster, "node-3") + EMPTY_NODE_BYTES
    });
    wait_healed(&cluster, files.len());
    cluster.wait_clean(HEAL_DEADLINE);
    for file in &files {
        tools::assert_get_matches(&cluster, file);
    }
}

/// Returns the number of rebuild commands and chunk reads that the running nodes have served.
fn rebuild_calls(cluster: &DevCluster) -> u64 {
    let is_counted = |line: &&str| {
        line.starts_with("cairn_request_duration_seconds_count")
            && (line.contains("RebuildChunk") || line.contains("GetChunk"))
    };
    let nodes = cluster.daemons().into_iter().filter(|daemon| daemon.name.starts_with("node-"));
    let metrics: String = nodes.map(|node| http::get(&node.http, "/metrics").unwrap().body).collect();
    metrics.lines().filter(is_counted).map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap()).sum()
}

#[test]
#[ignore = "extends dead_node_chunks_are_rebuilt_and_stale_copies_deleted"]
fn small_chunks_are_rebuilt_in_few_calls() {
    const FILES: u64 = 200;
    let cluster = DevCluster::start(ClusterOptions::one_master().nodes(3).layout("1+2").secure().mounted());
    let source = cluster.scratch_dir("source");
    let files: Vec<SourceFile> = (0..FILES)
        .map(|number| workload::random_file(&source, &format!("file-{number}"), 5000 + number, number))
        .collect();
    for file in &files {
        fs::copy(&file.path, cluster.mount_path().join(file.path.file_name().unwrap())).unwrap();
    }
    wait_healed(&cluster, files.len());
    cluster.kill("node-2");
    fs::remove_dir_all(cluster.data("node-2")).unwrap();
    cluster.dev_start("node-2").expect_success();
    wait::until_true("the chunks are rebuilt", HEAL_DEADLINE, || heal_status(&cluster).rebuilt_chunks >= FILES);
    wait_healed(&cluster, files.len());
    let calls = rebuild_calls(&cluster);
    assert!((1..FILES).contains(&calls), "{FILES} chunks took {calls} calls");
    remove_dead(&cluster);
    cluster.wait_clean(HEAL_DEADLINE);
}
