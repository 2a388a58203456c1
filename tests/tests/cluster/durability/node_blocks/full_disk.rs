//! Goal: a node whose disk is full of small files can free the space of those that are deleted.

use cairn_tests::bare_cluster::{BareCluster, DaemonMode};
use cairn_tests::disk_usage::allocated_bytes;
use cairn_tests::scale::sized;
use cairn_tests::small_disk::SmallDisk;
use cairn_tests::wait;

use super::fixture::{DEADLINE, NODE, SmallNodes};

const FILE_BYTES: usize = 240 << 10;
/// Allowance for the log, the records, and deletions that are too few for a compaction.
const OVERHEAD_BYTES: u64 = 8 << 20;

#[test]
fn deleting_small_files_frees_a_full_disk() {
    if !SmallDisk::is_usable() {
        return;
    }
    let capacity_bytes = sized(60, 400) << 20;
    let cluster = BareCluster::with_masters(1, "1+0", DaemonMode::Cairn).with_short_timeouts();
    let mut nodes = SmallNodes::start(cluster, 1, capacity_bytes);
    let live_bytes = |nodes: &SmallNodes| (nodes.files.len() * FILE_BYTES) as u64;
    wait::until_true("the disk is full", DEADLINE, || {
        while nodes.put(&format!("file-{:04}", nodes.files.len()), FILE_BYTES).is_ok() {}
        live_bytes(&nodes) + OVERHEAD_BYTES > capacity_bytes
    });
    for step in [3, 1] {
        nodes.purge("file-", step);
        wait::until_true("the space has returned", DEADLINE, || {
            allocated_bytes(&nodes.cluster.data(NODE)) < live_bytes(&nodes) + OVERHEAD_BYTES
        });
        wait::until_true("the node accepts a file", DEADLINE, || nodes.put("new", FILE_BYTES).is_ok());
    }
}

#[test]
fn node_that_cannot_start_on_a_full_disk_asks_for_space() {
    if !SmallDisk::is_usable() {
        return;
    }
    let mut nodes = SmallNodes::start(BareCluster::with_masters(1, "1+0", DaemonMode::Cairn), 1, 16 << 20);
    nodes.put("kept", FILE_BYTES).unwrap();
    nodes.cluster.kill(NODE);
    nodes.disks[0].fill_up_to(0);
    nodes.cluster.start(NODE);
    assert!(!nodes.cluster.wait_end(NODE).success());
    let log = nodes.cluster.read_log(NODE);
    assert!(log.contains("free space on its disk") && !log.contains("aside"), "{log}");
    nodes.disks[0].empty();
    nodes.cluster.start(NODE);
    wait::until_true("the file is readable", DEADLINE, || nodes.cairn(&["get", "kept", "/dev/null"]).succeeded());
    nodes.assert_readable("kept");
}
