//! Goal: a mount supports many writers of one file, keeps deleted files readable while they are open, and recovers from
//! an outage of the masters.

use std::fs::File;
use std::io::Read;
use std::time::{Duration, Instant};

use cairn_tests::scale::{FULL, Scale};
use cairn_tests::status::KeyStatus;
use cairn_tests::workload::{checksum, random_file};
use cairn_tests::{COMMAND_DEADLINE, ClusterOptions, DevCluster, fuse, tools, wait};

/// Maximum number of extents in a file.
const EXTENT_LIMIT: usize = 64;
/// Size of the files whose disk usage is tracked.
const LARGE_BYTES: u64 = 64 << 20;
/// Tolerance for changes in the size of the nodes' logs and tables.
const SLACK_BYTES: u64 = 24 << 20;
/// Time allowed for a deleted file's space to be freed.
const COLLECTED_DEADLINE: Duration = Duration::from_mins(2);
/// Time within which a listing must fail if no master responds.
const NO_MASTER_LIMIT: Duration = Duration::from_secs(10);
/// Time allowed for listings to work again after the masters restart.
const RECOVERY_DEADLINE: Duration = Duration::from_secs(30);

#[test]
#[ignore = "extends s67_two_mounts_that_append_to_one_file_lose_no_line"]
fn children_sharing_a_descriptor_lose_no_line() {
    if !fuse::is_usable() {
        return;
    }
    let cluster = DevCluster::start(ClusterOptions::small().mounted());
    let lines = if Scale::from_environment() == FULL { 1000 } else { 4 * EXTENT_LIMIT };
    let script = format!("exec 3> lines; for n in $(seq {lines}); do /bin/echo line $n >&3 || exit; done; exec 3>&-");
    tools::shell(&script, &cluster.mount_path(), tools::BULK_DEADLINE).expect_success();
    let compare = format!("seq -f 'line %g' {lines} | cmp - lines");
    let counted = tools::shell(&compare, &cluster.mount_path(), COMMAND_DEADLINE);
    counted.expect_success();
    let status: KeyStatus = cluster.run(&["stat", "lines", "--json"]).expect_success().json();
    let extents = status.extents.as_array().map_or(0, Vec::len);
    assert!((1..=EXTENT_LIMIT).contains(&extents), "the file has {extents} extents");
}

#[test]
fn deleted_file_stays_readable_until_closed() {
    if !fuse::is_usable() {
        return;
    }
    let rounds = if Scale::from_environment() == FULL { 10 } else { 1 };
    let cluster = DevCluster::start(ClusterOptions::small().mounted()).without_history();
    cluster.run(&["settings", "set", "--collection-grace", "2s"]).expect_success();
    let (source, mount, other) = (cluster.scratch_dir("source"), cluster.mount_path(), cluster.mount("other"));
    let empty_bytes = cluster.stored_bytes();
    let held = random_file(&source, "held", LARGE_BYTES, 1);
    tools::copy(&held.path, &mount).expect_success();
    let open = [&*mount, other.path()].map(|directory| File::open(directory.join("held")).unwrap());
    let next = random_file(&source, "next", 1 << 20, 2);
    tools::copy(&next.path, &mount.join("held")).expect_success();
    cluster.run(&["rm", "held"]).expect_success();

    // Files deleted later are collected, which shows that the held file survives only because it is open.
    for round in 0..rounds {
        let before_bytes = cluster.stored_bytes();
        let later = random_file(&source, &format!("later-{round}"), LARGE_BYTES, 3 + round);
        tools::copy(&later.path, &mount).expect_success();
        assert!(cluster.stored_bytes() > before_bytes + LARGE_BYTES - SLACK_BYTES);
        cluster.run(&["rm", &later.name]).expect_success();
        wait::until_true("a deleted file is collected", COLLECTED_DEADLINE, || {
            cluster.stored_bytes() < before_bytes + SLACK_BYTES
        });
    }
    for mut file in open {
        let mut bytes = Vec::new();
        file.read_to_end(&mut bytes).unwrap();
        assert!(checksum(&bytes) == held.sum, "the contents of the open file changed");
    }
    wait::until_true("the held file's space is freed", COLLECTED_DEADLINE, || {
        cluster.stored_bytes() < empty_bytes + SLACK_BYTES
    });
}

#[test]
#[ignore = "extends s99_writers_and_a_tree_copy_outlast_an_outage_of_the_masters"]
fn mount_fails_fast_without_masters_and_recovers() {
    if !fuse::is_usable() {
        return;
    }
    let cluster = DevCluster::start(ClusterOptions::small().mounted());
    let (source, mount) = (cluster.scratch_dir("source"), cluster.mount_path());
    let file = random_file(&source, "file", 100_000, 1);
    tools::copy(&file.path, &mount).expect_success();
    cluster.kill("master-1");

    let started = Instant::now();
    let listed = tools::shell("ls", &mount, tools::BULK_DEADLINE).expect_failure();
    let took = started.elapsed();
    assert!(took < NO_MASTER_LIMIT, "the listing failed only after {took:?}: {listed}");
    assert!(listed.stderr.contains("No route to host"), "{listed}");

    cluster.restart_daemons(&["master-1"]);
    wait::until_true("the mount can list files again", RECOVERY_DEADLINE, || {
        tools::shell("ls", &mount, tools::BULK_DEADLINE).text() == "file\n"
    });
    tools::assert_read_back(&mount, [&file]);
    let next = random_file(&source, "next", 100_000, 2);
    tools::copy(&next.path, &mount).expect_success();
}
