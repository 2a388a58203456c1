//! Goal: masters that are put back to an older copy of their data say so, and delete nothing of what is newer before somebody
//! has decided that.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use cairn_tests::status::ListedNode;
use cairn_tests::workload::SourceFile;
use cairn_tests::{COMMAND_DEADLINE, ClusterOptions, CommandOutput, DevCluster, Machine, tools, wait, workload};

/// From an order to its end, on a machine that has other work too.
const DEADLINE: Duration = Duration::from_mins(3);
/// Above what the masters keep.
const FILE_BYTES: u64 = 300_000;
const CHUNKS_PER_FILE: u64 = 6;
/// In which a sweep has begun and deleted what it found, several times over.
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

fn copy_folder(from: &Path, to: &Path) {
    let mut command = Command::new("cp");
    CommandOutput::run(command.arg("-a").arg(from).arg(to), COMMAND_DEADLINE).expect_success();
}

/// Where the data of each master lies, and where its copy does.
fn folders(cluster: &DevCluster) -> Vec<(PathBuf, PathBuf)> {
    let copies = cluster.scratch_dir("copies");
    cluster.master_names().iter().map(|name| (cluster.data(name), copies.join(name))).collect()
}

#[test]
fn masters_put_back_to_an_older_copy_delete_nothing_before_that_is_accepted() {
    let _machine = Machine::shared();
    let cluster = DevCluster::start(ClusterOptions::default().nodes(7));
    let older = put_files(&cluster, "older");
    let deleted = put_files(&cluster, "deleted");
    cluster.dev_stop().expect_success();
    for (data, copy) in folders(&cluster) {
        copy_folder(&data, &copy);
    }
    cluster.restart();
    // Elections that the copy lacks: its masters will have a lower epoch than the nodes have seen.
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
    // Otherwise nodes go on deleting what the masters of that time had deleted.
    let stored = CHUNKS_PER_FILE * (older.len() + later.len()) as u64;
    wait::until_true("nodes have the chunks of no other files", DEADLINE, || cluster.stored_chunks() == stored);

    cluster.dev_stop().expect_success();
    for (data, copy) in folders(&cluster) {
        fs::remove_dir_all(&data).unwrap();
        copy_folder(&copy, &data);
    }
    cluster.restart();
    let status: serde_json::Value = cluster.run(&["status", "--json"]).expect_success().json();
    assert!(status["older_state"]["node"].as_str().is_some_and(|node| node.starts_with("node-")), "{status}");
    let ready = cluster.run(&["ready"]).expect_code(5);
    assert!(ready.stderr.contains("older copy"), "{ready}");
    let refused = cluster.run(&["put", older[0].path.to_str().unwrap(), "new"]).expect_code(5);
    assert!(refused.stderr.contains("cairn status"), "{refused}");
    // It has all nodes looked through for what nothing names.
    let report = cluster.fsck(&[]);
    assert!(report.kinds().contains_key("orphan"), "{report:?}");
    let swept = wait::within(SWEEP_TIME, || (cluster.stored_chunks() != stored).then_some(()));
    assert!(swept.is_none(), "{} chunks are left of {stored}", cluster.stored_chunks());
    for file in &older {
        tools::assert_get_matches(&cluster, file);
    }

    let asked = cluster.run(&["master", "accept-older-state"]).expect_success().text();
    assert!(asked.contains("accept-older-state --yes"), "{asked}");
    assert!(later.iter().all(|file| asked.contains(&file.name)), "{asked}");
    let undecided = cluster.run(&["ready"]).expect_code(5);
    assert!(undecided.stderr.contains("older copy"), "{undecided}");
    cluster.run(&["master", "accept-older-state", "--yes"]).expect_success();
    cluster.run(&["ready", "--wait"]).expect_success();
    cluster.run(&["put", older[0].path.to_str().unwrap(), "new"]).expect_success();
    wait::until_true("what the older copy does not know is deleted", DEADLINE, || cluster.stored_chunks() < stored);
    for file in &older {
        tools::assert_get_matches(&cluster, file);
    }
}
