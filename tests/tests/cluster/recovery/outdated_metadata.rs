//! Goal: masters that are rolled back to an older copy of their data report it, and delete no newer data until an
//! administrator accepts the metadata.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use cairn_tests::bare_cluster::{BareCluster, DaemonMode};
use cairn_tests::status::ListedNode;
use cairn_tests::value_load::ValueLoad;
use cairn_tests::workload::SourceFile;
use cairn_tests::{COMMAND_DEADLINE, ClusterOptions, CommandOutput, DevCluster, tools, wait, workload};

/// Time limit for one step on a busy machine.
const DEADLINE: Duration = Duration::from_mins(3);
/// Too large to be stored inline.
const FILE_BYTES: u64 = 300_000;
const CHUNKS_PER_FILE: u64 = 6;
/// Several times as long as a sweep needs to find and delete orphans.
const SWEEP_TIME: Duration = Duration::from_secs(8);

fn put_files(cluster: &DevCluster, prefix: &str) -> Vec<SourceFile> {
    let source = cluster.scratch_dir("source");
    let file = |number| workload::random_file(&source, &format!("{prefix}-{number}"), FILE_BYTES + number, number);
    let files: Vec<SourceFile> = (0..5).map(file).collect();
    for file in &files {
        cluster.run(&["put", file.path.to_str().unwrap()]).expect_success();
    }
    files
}

fn nodes(cluster: &DevCluster) -> Vec<ListedNode> {
    cluster.run(&["node", "list", "--json"]).expect_success().json()
}

fn copy_directory(from: &Path, to: &Path) {
    let mut command = Command::new("cp");
    CommandOutput::run(command.arg("-a").arg(from).arg(to), COMMAND_DEADLINE).expect_success();
}

/// Returns each master's data directory and the path of its copy.
fn data_and_copy_paths(cluster: &DevCluster) -> Vec<(PathBuf, PathBuf)> {
    let copies = cluster.scratch_dir("copies");
    cluster.master_names().iter().map(|name| (cluster.data(name), copies.join(name))).collect()
}

#[test]
fn rolled_back_masters_delete_nothing_until_accepted() {
    let cluster = DevCluster::start(ClusterOptions::default().nodes(7)).without_history();
    cluster.run(&["settings", "set", "--collection-grace", "2s"]).expect_success();
    let older = put_files(&cluster, "older");
    let deleted = put_files(&cluster, "deleted");
    cluster.dev_stop().expect_success();
    for (data, copy) in data_and_copy_paths(&cluster) {
        copy_directory(&data, &copy);
    }
    cluster.restart();
    // The copy lacks these elections, so its masters will have a lower epoch than the nodes have seen.
    for _ in 0..3 {
        let elected = cluster.elected();
        let next = cluster.master_names().into_iter().find(|name| *name != elected).unwrap();
        cluster.run(&["master", "transfer-leader", next.trim_start_matches("master-")]).expect_success();
    }
    let later = put_files(&cluster, "later");
    for file in &deleted {
        cluster.run(&["rm", &file.name]).expect_success();
    }
    cluster.run(&["node", "drain", "node-3", "--yes"]).expect_success();
    wait::until_true("node-3 is empty", DEADLINE, || {
        nodes(&cluster).iter().any(|node| node.name == "node-3" && node.state == "drained" && node.stored_chunks == 0)
    });
    cluster.wait_clean(DEADLINE);
    // Otherwise the nodes would still be carrying out deletions from before the rollback.
    let stored = CHUNKS_PER_FILE * (older.len() + later.len()) as u64;
    wait::until_true("the deleted files' chunks are gone", DEADLINE, || cluster.stored_chunks() == stored);

    cluster.dev_stop().expect_success();
    for (data, copy) in data_and_copy_paths(&cluster) {
        fs::remove_dir_all(&data).unwrap();
        copy_directory(&copy, &data);
    }
    cluster.restart();
    let status: serde_json::Value = cluster.run(&["status", "--json"]).expect_success().json();
    assert!(status["older_state"]["node"].as_str().is_some_and(|node| node.starts_with("node-")), "{status}");
    let ready = cluster.run(&["ready"]).expect_code(5);
    assert!(ready.stderr.contains("metadata is outdated"), "{ready}");
    let refused = cluster.run(&["put", older[0].path.to_str().unwrap(), "new"]).expect_code(5);
    assert_eq!(refused.stderr.matches("cairn status").count(), 1, "{refused}");
    let listing = cluster.run(&["ls"]).expect_code(5);
    assert!(listing.stderr.contains("metadata is outdated"), "{listing}");
    assert!(!cluster.run(&["master", "remove", "3"]).succeeded());
    // `fsck` starts an orphan sweep on all nodes.
    let report = cluster.fsck(&[]);
    assert!(report.kinds().contains_key("orphan"), "{report:?}");
    wait::pause(SWEEP_TIME);
    assert_eq!(cluster.stored_chunks(), stored);
    for file in &older {
        tools::assert_get_matches(&cluster, file);
    }

    let asked = cluster.run(&["master", "accept-older-state"]).expect_success().text();
    assert!(asked.contains("cairn orphans delete --yes"), "{asked}");
    assert!(later.iter().all(|file| asked.contains(&file.name)), "{asked}");
    let undecided = cluster.run(&["ready"]).expect_code(5);
    assert!(undecided.stderr.contains("metadata is outdated"), "{undecided}");
    cluster.run(&["master", "accept-older-state", "--yes"]).expect_success();
    cluster.run(&["ready", "--wait"]).expect_success();
    cluster.run(&["put", older[0].path.to_str().unwrap(), "new"]).expect_success();
    wait::until_true("orphaned chunks are deleted", DEADLINE, || cluster.stored_chunks() < stored);
    for file in &older {
        tools::assert_get_matches(&cluster, file);
    }
}

#[test]
fn rollback_that_only_a_client_notices_is_reported_and_can_be_accepted() {
    let mut cluster = BareCluster::with_masters(1, "1+0", DaemonMode::Cairn);
    let (data, copy) = (cluster.data("master-1"), cluster.root().join("copy"));
    cluster.start_all();
    let load = ValueLoad::start(cluster.addresses(), 1);
    load.wait_for_responses(1);
    cluster.kill("master-1");
    copy_directory(&data, &copy);
    cluster.start_all();
    load.wait_for_responses(50);
    cluster.kill("master-1");
    fs::remove_dir_all(&data).unwrap();
    fs::rename(&copy, &data).unwrap();
    let reverted_at = Instant::now();
    cluster.start_all();

    let is_reported = || cluster.run(&["status", "--json"]).text().contains("recovery_unfinished");
    wait::until_true_polling_slowly("the status reports the client", DEADLINE, is_reported);
    assert!(cluster.read_log("master-1").contains("refusing a client"));
    assert_eq!(load.responses().recovery_time_after(reverted_at), None);
    cluster.run(&["master", "accept-older-state", "--yes"]).expect_success();
    load.wait_for_responses(1);
    assert!(!is_reported());
    load.abandon();
}
