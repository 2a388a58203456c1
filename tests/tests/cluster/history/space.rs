//! Goal: the history never makes a write fail, and yields no more than the writers need.

use std::fs::{self, File};
use std::path::Path;
use std::time::Duration;

use cairn_tests::scale::Scale;
use cairn_tests::{ClusterOptions, DevCluster, fuse, tools, wait, workload};
use serde_json::Value;

/// Three nodes with this limit hold 192 MiB in layout 2+1.
const LIMIT: &str = "96MiB";
/// Each filling writes this much, which is 85 % of the capacity.
const FILL_BYTES: u64 = 163 << 20;
/// The sizes of the files in successive fillings: one large file, files with their own tables, and logged files.
const FILE_BYTES: [u64; 3] = [FILL_BYTES, 4 << 20, 400 << 10];
const GRACE: Duration = Duration::from_millis(500);
const DEADLINE: Duration = Duration::from_mins(1);

fn status(cluster: &DevCluster) -> Value {
    cluster.run(&["status", "--json"]).expect_success().json()
}

fn empty(mount: &Path) {
    for file in fs::read_dir(mount).unwrap() {
        fs::remove_file(file.unwrap().path()).unwrap();
    }
    File::open(mount).unwrap().sync_all().unwrap();
}

#[test]
#[ignore = "extends writers_on_a_full_cluster_wait_for_deleted_data"]
fn cluster_is_filled_and_emptied_repeatedly_without_a_refused_write() {
    if !fuse::is_usable() {
        return;
    }
    let cluster = DevCluster::start(ClusterOptions::small().mounted());
    let _nodes = cluster.restart_nodes_with_limit(LIMIT);
    cluster.run(&["settings", "set", "--collection-grace", &format!("{}ms", GRACE.as_millis())]).expect_success();
    let (source, mount) = (cluster.scratch_dir("source"), cluster.mount_path());
    for (round, size_bytes) in (0..Scale::from_environment().fillings).zip(FILE_BYTES.into_iter().cycle()) {
        let file = workload::random_file(&source, &round.to_string(), size_bytes, round);
        for number in 0..FILL_BYTES / size_bytes {
            fs::copy(&file.path, mount.join(format!("{round}-{number}"))).unwrap();
        }
        tools::copy(&mount.join(format!("{round}-0")), &source.join("back")).expect_success();
        assert!(fs::read(source.join("back")).unwrap() == fs::read(&file.path).unwrap());
        fs::remove_file(&file.path).unwrap();
        empty(&mount);
        let emptied = wait::until("the history counts as free space", DEADLINE, || {
            Some(status(&cluster)).filter(|status| status["free_bytes"].as_u64() > Some(FILL_BYTES))
        });
        let held_bytes = emptied["history"]["held_bytes"].as_u64().unwrap();
        // Until the nodes have compacted the previous filling, space can be short, and a single file yields as a whole.
        let may_be_dropped = round > 0 && size_bytes == FILL_BYTES;
        assert!(
            may_be_dropped || held_bytes > FILL_BYTES / 2,
            "round {round} left only {held_bytes} bytes to undelete"
        );
    }
    assert_eq!(status(&cluster)["history"]["cut_short"], true);
    cluster.run(&["fsck"]).expect_success();
}
