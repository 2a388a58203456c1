//! Goal: nodes on disks of 16 TB write each byte of a large chunk once, and return its space.

use std::time::Duration;
use std::{fs, thread};

use cairn_tests::small_disk::SmallDisk;
use cairn_tests::{ClusterOptions, DevCluster, fuse, wait, workload};

const DEADLINE: Duration = Duration::from_mins(2);
const FILES: u64 = 8;
const FILE_BYTES: usize = 2 << 20;

fn node_bytes(cluster: &DevCluster, extension: &str) -> u64 {
    let files = fs::read_dir(cluster.data("node-1").join("db")).unwrap().map(|file| file.unwrap().path());
    let matching = files.filter(|path| path.extension().is_some_and(|ending| ending == extension));
    matching.filter_map(|path| path.metadata().ok()).map(|file| file.len()).sum()
}

#[test]
fn files_on_large_disks_bypass_the_log_and_return_their_space() {
    if !SmallDisk::is_usable() || !fuse::is_usable() {
        return;
    }
    let root = tempfile::tempdir().unwrap();
    let _disk = SmallDisk::new(root.path(), 51 << 40);
    let cluster = DevCluster::start(ClusterOptions::small().mounted().inside(root.path())).without_history();
    wait::until_true("the node writes packs", DEADLINE, || cluster.log("node-1").contains("packs are enabled"));
    let path = |number| cluster.mount_path().join(format!("file-{number}"));
    thread::scope(|scope| {
        for (number, path) in (0..FILES).map(|number| (number, path(number))) {
            scope.spawn(move || fs::write(path, workload::random_bytes(number, FILE_BYTES)).unwrap());
        }
    });
    wait::until_true("the tables are ingested", DEADLINE, || {
        node_bytes(&cluster, "sst") > FILES * FILE_BYTES as u64 / 2
    });
    assert!(node_bytes(&cluster, "log") < FILE_BYTES as u64, "the cells went through the log");
    for number in 1..FILES {
        fs::remove_file(path(number)).unwrap();
    }
    wait::until_true("one chunk is left", DEADLINE, || node_bytes(&cluster, "sst") < FILE_BYTES as u64);
    cluster.run(&["fsck", "--deep"]).expect_success();
}
