//! Goal: a node with several disks survives the loss of one, and never mistakes an unmounted disk for an empty one.

mod failures;

use std::collections::BTreeMap;
use std::fs;
use std::time::Duration;

use cairn_tests::workload::SourceFile;
use cairn_tests::{ClusterOptions, DevCluster, ForegroundDaemon, tools, wait, workload};
use serde::Deserialize;

/// Time allowed for repair after a disk is lost, with slack for a busy machine.
const HEAL_DEADLINE: Duration = Duration::from_mins(5);
/// Time allowed for a started node to become active.
const START_DEADLINE: Duration = Duration::from_mins(1);
/// The small files are too large to be stored inline. The big file makes the nodes write tables.
const SMALL_FILES: u64 = 30;
const SMALL_FILE_BYTES: u64 = 300_000;
const BIG_FILE_BYTES: u64 = 80 << 20;

#[derive(Debug, Deserialize)]
struct Status {
    redundancy: BTreeMap<String, u64>,
    pending_repairs: u64,
}

#[derive(Debug, Deserialize)]
struct NodeDevices {
    name: String,
    chunks: u64,
    devices: Vec<DeviceUse>,
}

#[derive(Debug, Deserialize)]
struct DeviceUse {
    name: String,
    used_bytes: u64,
    limit_bytes: u64,
}

fn node_devices(cluster: &DevCluster, name: &str) -> NodeDevices {
    let listed: Vec<NodeDevices> = cluster.run(&["node", "list", "--json"]).expect_success().json();
    listed.into_iter().find(|node| node.name == name).unwrap()
}

fn put_files(cluster: &DevCluster) -> Vec<SourceFile> {
    let source = cluster.scratch_dir("source");
    let sizes = (0..SMALL_FILES).map(|number| SMALL_FILE_BYTES + number).chain([BIG_FILE_BYTES]);
    let file = |(number, bytes)| workload::random_file(&source, &format!("file-{number}"), bytes, number);
    let files: Vec<SourceFile> = (0..).zip(sizes).map(file).collect();
    for file in &files {
        cluster.run(&["put", file.path.to_str().unwrap()]).expect_success();
    }
    files
}

/// Waits until every blob has full redundancy and no repair is pending.
fn wait_healed(cluster: &DevCluster, blobs: usize) {
    wait::until_true("every blob has full redundancy", HEAL_DEADLINE, || {
        let status: Status = cluster.run(&["status", "--json"]).expect_success().json();
        status.redundancy.get("1") == Some(&(blobs as u64)) && status.pending_repairs == 0
    });
}

#[test]
#[ignore = "extends disk_with_io_errors_is_rebuilt_and_can_be_remounted"]
fn node_survives_lost_disk_and_accepts_replacement() {
    let cluster = DevCluster::start(ClusterOptions::small().devices(2));
    let files = put_files(&cluster);
    let before = wait::until("the masters have the node's current usage", START_DEADLINE, || {
        let node = node_devices(&cluster, "node-2");
        let is_used = node.devices.iter().all(|device| device.used_bytes > SMALL_FILE_BYTES);
        (is_used && node.chunks == files.len() as u64).then_some(node)
    });
    assert_eq!(before.devices.iter().map(|device| device.name.as_str()).collect::<Vec<_>>(), ["device-1", "device-2"]);
    for device in &before.devices {
        assert!(device.limit_bytes > device.used_bytes, "{before:?}");
    }

    cluster.kill("node-2");
    fs::remove_dir_all(cluster.data("node-2").join("device-2")).unwrap();
    cluster.dev_start("node-2").expect_success();
    cluster.kill("node-2");
    let output = cluster.log("node-2");
    assert!(output.contains("device device-2 is missing") && output.contains("--without-device device-2"), "{output}");

    let config = cluster.dir().join("config/node-2.toml");
    let arguments = ["node", "--config", config.to_str().unwrap(), "--without-device", "device-2"];
    let without = ForegroundDaemon::start(&arguments, &cluster.scratch_dir("without").join("node-2.log"));
    cluster.wait_nodes(START_DEADLINE, "active", &["node-2"]);
    for file in &files {
        tools::assert_get_matches(&cluster, file);
    }
    wait_healed(&cluster, files.len());
    cluster.wait_clean(HEAL_DEADLINE);
    let healed = node_devices(&cluster, "node-2");
    assert_eq!((healed.devices.len(), healed.chunks), (1, before.chunks), "{healed:?}");

    drop(without);
    cluster.dev_start("node-2").expect_success();
    let renewed = node_devices(&cluster, "node-2");
    assert_eq!((renewed.devices.len(), renewed.chunks), (2, before.chunks), "{renewed:?}");
    // New writes go to the empty disk.
    let more = workload::random_file(&cluster.scratch_dir("source"), "more", BIG_FILE_BYTES, 99);
    cluster.run(&["put", more.path.to_str().unwrap()]).expect_success();
    wait::until_true("the empty disk receives data", START_DEADLINE, || {
        node_devices(&cluster, "node-2").devices[1].used_bytes > BIG_FILE_BYTES / 4
    });
    for file in files.iter().chain([&more]) {
        tools::assert_get_matches(&cluster, file);
    }
    cluster.wait_clean(HEAL_DEADLINE);
}
