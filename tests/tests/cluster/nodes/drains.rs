//! Goal: a node can be drained, put into maintenance and removed without affecting readers or writers.

use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use cairn_tests::status::ListedNode;
use cairn_tests::workload::SourceFile;
use cairn_tests::{ClusterOptions, DevCluster, StopOnDrop, tools, wait, workload};

/// Time allowed for a drain or repair to finish, with slack for a busy machine.
const DEADLINE: Duration = Duration::from_mins(5);
/// Too large to be stored inline.
const FILE_BYTES: u64 = 300_000;
/// Ids of the concurrent writers.
const WRITERS: [u64; 3] = [0, 1, 2];

fn list_nodes(cluster: &DevCluster) -> Vec<ListedNode> {
    cluster.run(&["node", "list", "--json"]).expect_success().json()
}

fn node(cluster: &DevCluster, name: &str) -> ListedNode {
    list_nodes(cluster).into_iter().find(|node| node.name == name).unwrap_or_else(|| panic!("{name} is not listed"))
}

fn heal_status(cluster: &DevCluster) -> serde_json::Value {
    cluster.run(&["heal", "status", "--json"]).expect_success().json()
}

fn put(cluster: &DevCluster, number: u64) -> SourceFile {
    let file =
        workload::random_file(&cluster.scratch_dir("source"), &format!("file-{number}"), FILE_BYTES + number, number);
    cluster.run(&["put", file.path.to_str().unwrap()]).expect_success();
    file
}

/// Starts seven nodes, one more than the layout's six chunks, and stores `count` files.
fn cluster_with_files(count: u64) -> (DevCluster, Vec<SourceFile>) {
    let cluster = DevCluster::start(ClusterOptions::one_master().nodes(7));
    let files = (0..count).map(|number| put(&cluster, number)).collect();
    (cluster, files)
}

/// Writes files until `stop` is set, and returns them.
fn write_until_stopped(cluster: &DevCluster, writer: u64, stop: &AtomicBool) -> Vec<SourceFile> {
    let numbers = (0..).take_while(|_| !stop.load(Ordering::Relaxed));
    numbers.map(|number| put(cluster, 1000 * (writer + 1) + number)).collect()
}

fn wait_drained(cluster: &DevCluster, name: &str) {
    wait::until_true(&format!("{name} is empty"), DEADLINE, || {
        let node = node(cluster, name);
        node.state == "drained" && (node.chunks, node.stored_chunks, node.open_writes) == (0, 0, 0)
    });
}

#[test]
fn node_can_be_drained_and_removed_during_writes() {
    let (cluster, mut files) = cluster_with_files(24);
    assert!(node(&cluster, "node-3").chunks > 0);
    let planned: serde_json::Value = cluster.run(&["node", "drain", "node-3", "--json"]).expect_success().json();
    assert_eq!((&planned["started"], &planned["hindrance"]), (&false.into(), &serde_json::Value::Null), "{planned}");
    assert_eq!(node(&cluster, "node-3").intended, "active", "a dry run should not start the drain");
    let refused = cluster.run(&["node", "remove", "node-3", "--yes"]).expect_code(5);
    assert!(refused.stderr.contains("cairn node drain node-3"), "the error does not suggest a next step: {refused}");
    let stop = AtomicBool::new(false);
    thread::scope(|scope| {
        let cluster = &cluster;
        let stop = &stop;
        let writers = WRITERS.map(|writer| scope.spawn(move || write_until_stopped(cluster, writer, stop)));
        let writing = StopOnDrop(stop);
        cluster.run(&["node", "drain", "node-3", "--yes"]).expect_success();
        wait_drained(cluster, "node-3");
        drop(writing);
        for writer in writers {
            files.extend(writer.join().expect("a writer failed"));
        }
    });
    wait_drained(&cluster, "node-3");
    let refused = cluster.run(&["node", "drain", "node-4", "--yes"]).expect_code(5);
    assert!(refused.stderr.contains("add a node"), "the error does not suggest a next step: {refused}");
    cluster.run(&["node", "remove", "node-3", "--yes"]).expect_success();
    assert_eq!(list_nodes(&cluster).len(), 6);
    assert!(cluster.status().nodes.iter().all(|node| node.name != "node-3"));
    let unknown = cluster.run(&["node", "undrain", "node-3"]).expect_code(3);
    assert!(unknown.stderr.contains("node-4"), "the error does not list the known nodes: {unknown}");
    // The files must be readable without the removed node and any two of the others.
    for name in ["node-1", "node-3", "node-6"] {
        cluster.kill(name);
    }
    for file in &files {
        tools::assert_get_matches(&cluster, file);
    }
}

#[test]
#[ignore = "extends node_can_be_drained_and_removed_during_writes"]
fn wiped_node_can_be_removed_by_its_old_id() {
    let (cluster, files) = cluster_with_files(6);
    let old = node(&cluster, "node-2").id;
    cluster.kill("node-2");
    fs::remove_dir_all(cluster.data("node-2")).unwrap();
    cluster.dev_start("node-2").expect_success();
    let refused = cluster.run(&["node", "remove", "node-2", "--yes"]).expect_code(2);
    assert!(refused.stderr.contains(&old), "the error does not list the node ids: {refused}");
    wait::until_true("the wiped node's chunks are rebuilt", DEADLINE, || {
        let old = list_nodes(&cluster).into_iter().find(|node| node.id == old).unwrap();
        old.state == "dead" && old.chunks == 0
    });
    cluster.run(&["node", "remove", &old, "--yes"]).expect_success();
    let left = list_nodes(&cluster);
    assert!(left.len() == 7 && left.iter().all(|node| node.id != old && node.state == "active"), "{left:?}");
    for file in &files {
        tools::assert_get_matches(&cluster, file);
    }
}

#[test]
fn repair_waits_until_maintenance_ends() {
    let (cluster, files) = cluster_with_files(6);
    let earliest_end = Instant::now() + Duration::from_secs(20);
    cluster.run(&["node", "maintenance", "node-5", "--for", "20s"]).expect_success();
    assert_eq!(node(&cluster, "node-5").intended, "maintenance");
    let made = |cluster: &DevCluster| {
        let heal = heal_status(cluster);
        heal["rebuilt_chunks"].as_u64().unwrap() + heal["items"].as_array().unwrap().len() as u64
    };
    cluster.kill("node-5");
    cluster.wait_nodes(DEADLINE, "dead", &["node-5"]);
    wait::until_true("the maintenance is over", DEADLINE, || {
        let made = made(&cluster);
        // Repair may begin at the end of the period, a moment before the master records it.
        assert!(made == 0 || Instant::now() >= earliest_end, "chunks were rebuilt during the node's maintenance");
        node(&cluster, "node-5").intended == "active"
    });
    wait::until_true("the node's chunks are rebuilt", DEADLINE, || node(&cluster, "node-5").chunks == 0);
    for file in &files {
        tools::assert_get_matches(&cluster, file);
    }
}
