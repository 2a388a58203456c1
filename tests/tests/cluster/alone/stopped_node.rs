//! Goal: a node that hangs with its connections open (`SIGSTOP`) delays writers by a few seconds at most, and readers
//! never see wrong data.

use std::time::Duration;

use cairn_tests::{ClusterOptions, DevCluster, fuse, tools, workload};

const COPY_LIMIT: Duration = Duration::from_secs(6);
const SMALL_COPIES: u64 = 30;

#[test]
fn paused_node_delays_copies_by_at_most_six_seconds() {
    if !fuse::is_usable() {
        return;
    }
    let cluster = DevCluster::start(ClusterOptions::one_master().mounted());
    let source = cluster.scratch_dir("source");
    let large = workload::random_file(&source, "large", 64 << 20, 1);
    let before = workload::random_file(&source, "before", 8 << 20, 2);
    tools::copy(&before.path, &cluster.mount_path()).expect_success();
    let mut files: Vec<_> =
        (0..SMALL_COPIES).map(|n| workload::random_file(&source, &format!("small-{n}"), 1 << 20, 100 + n)).collect();
    files.insert(1, large);

    cluster.freeze("node-3");
    for file in &files {
        let took = tools::copy(&file.path, &cluster.mount_path()).expect_success().elapsed;
        assert!(took < COPY_LIMIT, "cp of {} took {took:?}", file.name);
    }
    files.push(before);
    tools::assert_read_back(cluster.mount("second").path(), &files);

    cluster.thaw("node-3");
    cluster.wait_nodes(Duration::from_secs(30), "active", &["node-3"]);
    tools::assert_read_back(cluster.mount("third").path(), &files);
}

#[test]
#[ignore = "extends paused_node_delays_copies_by_at_most_six_seconds"]
fn copy_in_progress_survives_paused_node() {
    if !fuse::is_usable() {
        return;
    }
    let cluster = DevCluster::start(ClusterOptions::one_master().mounted());
    let file = workload::random_file(&cluster.scratch_dir("source"), "file", 256 << 20, 1);
    let data = cluster.data("node-3");
    let empty = cairn_tests::disk_usage::allocated_bytes(&data);
    let took = std::thread::scope(|scope| {
        let copy = scope.spawn(|| tools::copy(&file.path, &cluster.mount_path()).expect_success().elapsed);
        cairn_tests::wait::until_true("the copy reaches the node", Duration::from_secs(30), || {
            cairn_tests::disk_usage::allocated_bytes(&data) > empty + (1 << 20)
        });
        cluster.freeze("node-3");
        copy.join().expect("the copy should succeed")
    });
    // The limit applies only to the extra time compared with an undisturbed copy.
    let undisturbed = tools::copy(&file.path, &cluster.mount_path().join("again")).expect_success().elapsed;
    assert!(took < undisturbed + COPY_LIMIT, "the copy took {took:?}, compared with {undisturbed:?} undisturbed");
    tools::assert_read_back(cluster.mount("second").path(), [&file]);
    cluster.thaw("node-3");
}
