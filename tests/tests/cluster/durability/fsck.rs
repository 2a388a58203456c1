//! Goal: `cairn fsck` is accurate during concurrent writes. It reports nothing for a healthy cluster, and otherwise
//! names what is missing or orphaned. Orphans are deleted automatically.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use cairn_tests::churn::Churn;
use cairn_tests::workload::SourceFile;
use cairn_tests::{ClusterOptions, CommandOutput, DevCluster, tools, wait, workload};

use super::damaged_data::{FILE_BYTES, damage_unread_cell};

/// Number of concurrent writers. Their blobs are small, so they are numerous and go through the write-ahead log.
const WRITERS: u64 = 4;
const LOAD_BYTES: usize = 200_000;
/// Number of blobs written between two checks.
const BLOBS_BETWEEN_CHECKS: u64 = 20;
/// Time limit for sweeping orphans and collecting garbage. It exceeds the grace period of a dev cluster.
const CLEAN_DEADLINE: Duration = Duration::from_mins(2);
const COPY_DEADLINE: Duration = Duration::from_mins(1);

fn put_files(cluster: &DevCluster, prefix: &str, count: u64) -> Vec<SourceFile> {
    let source = cluster.scratch_dir("source");
    let file = |number| workload::random_file(&source, &format!("{prefix}-{number}"), 300_000 + number, number);
    let files: Vec<SourceFile> = (0..count).map(file).collect();
    for file in &files {
        cluster.run(&["put", file.path.to_str().unwrap()]).expect_success();
    }
    files
}

fn copy_directory(from: &Path, to: &Path) {
    let mut command = Command::new("cp");
    CommandOutput::run(command.arg("-a").arg(from).arg(to), COPY_DEADLINE).expect_success();
}

#[test]
#[ignore = "extends deep_fsck_reports_a_flipped_bit"]
fn fsck_under_load_reports_only_the_unreachable_node() {
    let cluster = DevCluster::start(ClusterOptions::one_master());
    cluster.run(&["settings", "set", "--collection-grace", "2s"]).expect_success();
    let files = put_files(&cluster, "file", 6);
    let load = Churn::start(cluster.addresses(), WRITERS, LOAD_BYTES);
    for _ in 0..3 {
        load.wait_written(BLOBS_BETWEEN_CHECKS);
        let report = cluster.fsck(&[]);
        assert!(report.ok, "a healthy cluster has problems: {report:#?}");
        assert!(report.chunks > 0);
    }
    cluster.kill("node-2");
    cluster.wait_nodes(CLEAN_DEADLINE, "dead", &["node-2"]);
    // Writes skip the node until it is declared dead. Those missing chunks and their repair are not under test.
    load.wait_written(BLOBS_BETWEEN_CHECKS);
    let report = cluster.fsck(&[]);
    assert_eq!(report.kinds().get("unreachable"), Some(&1), "{report:#?}");
    let false_kinds = ["missing", "different", "orphan", "lost", "uses", "blob-without-key", "key-without-blob"];
    assert!(false_kinds.iter().all(|kind| !report.kinds().contains_key(kind)), "{report:#?}");
    cluster.restart_daemons(&["node-2"]);
    load.stop();
    cluster.wait_clean(CLEAN_DEADLINE);
    for file in &files {
        tools::assert_get_matches(&cluster, file);
    }
    let deep = cluster.fsck(&["--deep"]);
    assert!(deep.ok && deep.read_blobs >= files.len() as u64, "{deep:#?}");
}

#[test]
#[ignore = "extends dead_node_chunks_are_rebuilt_and_stale_copies_deleted"]
fn rolled_back_node_is_repaired_and_swept() {
    let cluster = DevCluster::start(ClusterOptions::one_master()).without_history();
    cluster.run(&["settings", "set", "--collection-grace", "2s"]).expect_success();
    let kept = put_files(&cluster, "kept", 4);
    let deleted = put_files(&cluster, "deleted", 4);
    // Stop the node so that the copy is consistent.
    cluster.dev_kill("node-3").expect_success();
    let copy = cluster.scratch_dir("copy").join("node-3");
    copy_directory(&cluster.data("node-3"), &copy);
    cluster.restart_daemons(&["node-3"]);
    let later = put_files(&cluster, "later", 4);
    for file in &deleted {
        cluster.run(&["rm", &file.name]).expect_success();
    }
    cluster.wait_clean(CLEAN_DEADLINE);
    cluster.dev_kill("node-3").expect_success();
    std::fs::remove_dir_all(cluster.data("node-3")).unwrap();
    copy_directory(&copy, &cluster.data("node-3"));
    cluster.restart_daemons(&["node-3"]);
    wait::until_true("newer chunks are rebuilt and deleted chunks are swept", CLEAN_DEADLINE, || {
        let report = cluster.fsck(&[]);
        assert!(report.problems.iter().all(|problem| problem.node.as_deref() == Some("node-3")), "{report:#?}");
        report.ok && report.garbage_chunks == 0
    });
    let heal: serde_json::Value = cluster.run(&["heal", "status", "--json"]).expect_success().json();
    assert!(heal["rebuilt_chunks"].as_u64() >= Some(later.len() as u64), "{heal}");
    // With two other nodes down, reads depend on the rebuilt chunks.
    for name in ["node-1", "node-5"] {
        cluster.kill(name);
    }
    for file in kept.iter().chain(&later) {
        tools::assert_get_matches(&cluster, file);
    }
}

#[test]
fn deep_fsck_reports_a_flipped_bit() {
    let cluster = DevCluster::start(ClusterOptions::small());
    let small = workload::random_file(&cluster.scratch_dir("source"), "small", 100_000, 2);
    cluster.run(&["put", small.path.to_str().unwrap(), "small"]).expect_success();
    assert!(cluster.fsck(&["--deep"]).ok);
    let file = workload::random_file(&cluster.scratch_dir("source"), "file", FILE_BYTES, 1);
    cluster.run(&["put", file.path.to_str().unwrap(), "file"]).expect_success();
    let node = damage_unread_cell(&cluster, &file.path);
    assert!(cluster.fsck(&[]).ok, "a shallow check must not read cells");
    let report = cluster.fsck(&["--deep"]);
    let damaged = report.problems.iter().find(|problem| problem.kind == "damaged").expect("no damage was reported");
    assert_eq!((damaged.key.as_deref(), damaged.node.as_deref()), (Some("file"), Some(node.as_str())), "{report:#?}");
    assert_eq!(report.read_blobs, 2, "both blobs must be readable: {report:#?}");
    tools::assert_get_matches(&cluster, &file);
}
