//! Goal: a restore recovers the files in the backup, and also newer files if the nodes still have their chunks.

mod earlier_format;
mod fixture;
mod format;
mod interruptions;
mod notifications;
mod renames;
mod restores;
mod retention;
mod seeded;
mod teams;
mod versions;

use std::fs;
use std::process::Command;
use std::time::Duration;

use cairn_tests::workload::{self, SourceFile};
use cairn_tests::{ClusterOptions, CommandOutput, DevCluster, tools};
use serde_json::Value;

/// Too large to be stored inline.
const FILE_BYTES: u64 = 300_000;
const DEADLINE: Duration = Duration::from_mins(2);

fn put_files(cluster: &DevCluster, prefix: &str, count: u64) -> Vec<SourceFile> {
    let source = cluster.scratch_dir("source");
    let file = |number| workload::random_file(&source, &format!("{prefix}-{number}"), FILE_BYTES + number, number);
    let files: Vec<SourceFile> = (0..count).map(file).collect();
    for file in &files {
        cluster.run(&["put", file.path.to_str().unwrap()]).expect_success();
    }
    files
}

fn keys(text: &str) -> Vec<Value> {
    text.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()["key"].clone()).collect()
}

#[test]
#[ignore = "extends cluster_agrees_with_the_model"]
fn restored_masters_recover_old_and_newer_files() {
    let cluster = DevCluster::start(ClusterOptions::default().nodes(3).layout("2+1"));
    let before = put_files(&cluster, "before", 3);
    let backup = cluster.scratch_dir("backup").join("masters");
    cluster.run(&["master", "backup", backup.to_str().unwrap()]).expect_success();
    let since = put_files(&cluster, "since", 3);
    // The overwritten file must take precedence over the version in the backup.
    let again = workload::random_file(&cluster.scratch_dir("again"), "before-0", FILE_BYTES, 99);
    cluster.run(&["put", again.path.to_str().unwrap()]).expect_success();
    let masters = cluster.master_names();
    for name in &masters {
        cluster.kill(name);
        fs::remove_dir_all(cluster.data(name)).unwrap();
    }

    let config = cluster.dir().join("config/master-1.toml");
    let restore = ["master", "restore", "--config", config.to_str().unwrap(), backup.to_str().unwrap()];
    let output = cluster.run(&restore).expect_success().text();
    assert!(output.contains("cairn orphans adopt --all"), "{output}");
    let occupied = cluster.run(&restore).expect_code(1);
    assert!(occupied.stderr.contains("empty directory"), "{occupied}");
    cluster.dev_start("master-1").expect_success();

    for file in &before[1..] {
        tools::assert_get_matches(&cluster, file);
    }
    let status: Value = cluster.run(&["status", "--json"]).expect_success().json();
    assert!(status["older_state"]["cause"].as_str().is_some_and(|cause| cause.contains("backup")), "{status}");
    let ready = cluster.run(&["ready"]).expect_code(5);
    assert!(ready.stderr.contains("metadata is outdated"), "{ready}");
    let orphans = cluster.run(&["orphans", "list", "--json"]).expect_success().text();
    assert_eq!(keys(&orphans), ["since-0", "since-1", "since-2", "before-0"], "{orphans}");
    for _ in 0..2 {
        cluster.run(&["orphans", "adopt", "--all"]).expect_success();
    }
    for file in since.iter().chain([&again]) {
        tools::assert_get_matches(&cluster, file);
    }
    assert_eq!(cluster.run(&["orphans", "list", "--json"]).expect_success().text(), "");
    cluster.run(&["orphans", "delete", "--yes"]).expect_success();
    cluster.run(&["ready", "--wait"]).expect_success();
    cluster.run(&["put", again.path.to_str().unwrap(), "new"]).expect_success();
    cluster.wait_clean(DEADLINE);
    for file in before[1..].iter().chain(&since).chain([&again]) {
        tools::assert_get_matches(&cluster, file);
    }
}

fn long_listing(cluster: &DevCluster) -> String {
    cluster.run(&["ls", "-l"]).expect_success().text()
}

#[test]
fn backup_restores_to_another_cluster() {
    let cluster = DevCluster::start(ClusterOptions::small());
    let mut files = put_files(&cluster, "large", 2);
    files.push(workload::random_file(&cluster.scratch_dir("source"), "small", 1000, 7));
    files.push(workload::random_file(&cluster.scratch_dir("source"), "empty", 0, 8));
    for file in &files[2..] {
        cluster.run(&["put", file.path.to_str().unwrap()]).expect_success();
    }
    let directory = cluster.scratch_dir("backup");
    let directory = directory.to_str().unwrap();
    let created = |cluster: &DevCluster| -> Value {
        cluster.run(&["backup", "create", directory, "--json"]).expect_success().json()
    };
    assert_eq!((&created(&cluster)["files"], &created(&cluster)["copied_files"]), (&4.into(), &0.into()));
    cluster.run(&["backup", "verify", directory]).expect_success();
    let listing = long_listing(&cluster);

    let other = DevCluster::start(ClusterOptions::small());
    let restored: Value = other.run(&["backup", "restore", directory, "--json"]).expect_success().json();
    assert_eq!(restored["files"], 4);
    let again: Value = other.run(&["backup", "restore", directory, "--json"]).expect_success().json();
    assert_eq!((&again["files"], &again["present"]), (&0.into(), &4.into()));
    assert_eq!(long_listing(&other), listing);
    for file in &files {
        tools::assert_get_matches(&other, file);
    }

    other.run(&["put", files[2].path.to_str().unwrap(), "large-0"]).expect_success();
    let left = other.run(&["backup", "restore", directory]).expect_code(4);
    assert!(left.stderr.contains("large-0"), "{left}");
    other.run(&["backup", "restore", directory, "--overwrite"]).expect_success();
    tools::assert_get_matches(&other, &files[0]);

    let damage =
        format!("f=$(find '{directory}/packs' -type f -size +200k | head -1); printf x | dd of=\"$f\" conv=notrunc");
    CommandOutput::run(Command::new("bash").args(["-c", &damage]), DEADLINE).expect_success();
    let damaged = other.run(&["backup", "verify", directory]).expect_code(1);
    assert!(damaged.stderr.contains("cannot restore it"), "{damaged}");
}

#[test]
fn debug_bundle_contains_status_configuration_and_logs() {
    let cluster = DevCluster::start(ClusterOptions::small());
    let bundle = cluster.scratch_dir("bundle").join("bundle.tar");
    let (file, dir) = (bundle.to_str().unwrap(), cluster.dir());
    cluster.run(&["debug", "bundle", file, "--dir", dir.to_str().unwrap()]).expect_success();
    let listed = CommandOutput::run(Command::new("tar").args(["-tvf", file]), DEADLINE).expect_success().text();
    for name in ["cluster/status.json", "cluster/node-list.json", "dev/config/node-1.toml", "dev/log/master-1.log"] {
        assert!(listed.contains(&format!("cairn-debug/{name}")), "no {name} in\n{listed}");
    }
    let status =
        CommandOutput::run(Command::new("tar").args(["-xOf", file, "cairn-debug/cluster/status.json"]), DEADLINE);
    assert_eq!(status.expect_success().json::<Value>()["keys"], 0);
}
