//! Goal: a copy survives the loss of nodes that it writes to. The writer leaves a chunk missing if the layout allows
//! it, and otherwise switches to another node (S47).

use std::fs;
use std::process::{Child, Command};
use std::time::Duration;

use cairn_tests::disk_usage::allocated_bytes;
use cairn_tests::process::Process;
use cairn_tests::scale::Scale;
use cairn_tests::workload::SourceFile;
use cairn_tests::{ClusterOptions, DevCluster, fuse, tools, wait, workload};
use nix::sys::signal::Signal;

/// Time allowed for a process to stop after `SIGSTOP`.
const STOP_DEADLINE: Duration = Duration::from_secs(10);
/// Stripe size of the default layout, which puts 16 MiB on each target.
const STRIPE_BYTES: u64 = 64 << 20;

/// Starts `cp` into the mount, and pauses it once it has written `bytes`.
fn copy_stopped_at(cluster: &DevCluster, file: &SourceFile, bytes: u64) -> Child {
    let target = cluster.mount_path().join(&file.name);
    let mut copy = Command::new("cp").arg(&file.path).arg(&target).spawn().expect("cannot start cp");
    wait::until_true("the copy has written enough data", tools::BULK_DEADLINE, || {
        fs::metadata(&target).is_ok_and(|metadata| metadata.len() >= bytes)
    });
    let process = Process::new(copy.id());
    process.signal(Signal::SIGSTOP);
    process.wait_stopped(STOP_DEADLINE);
    assert!(copy.try_wait().unwrap().is_none(), "inconclusive: the copy finished before a node was killed");
    copy
}

fn finish(mut copy: Child) {
    Process::new(copy.id()).signal(Signal::SIGCONT);
    let status = wait::until("the copy ends", tools::BULK_DEADLINE, || copy.try_wait().unwrap());
    assert!(status.success(), "cp: {status}");
}

/// Kills the `count` nodes that store the most data, and returns their names.
fn kill_fullest(cluster: &DevCluster, count: usize) -> Vec<String> {
    let mut names = cluster.node_names();
    names.sort_by_cached_key(|name| std::cmp::Reverse(allocated_bytes(&cluster.data(name))));
    names.truncate(count);
    for name in &names {
        assert!(allocated_bytes(&cluster.data(name)) >= STRIPE_BYTES / 8, "inconclusive: {name} was not written to");
        cluster.kill(name);
    }
    names
}

/// Returns the state of each chunk of `key`, as reported by `cairn stat`.
fn states(cluster: &DevCluster, key: &str) -> Vec<String> {
    let stat: serde_json::Value = cluster.run(&["stat", key, "--json"]).expect_success().json();
    let chunks = stat["chunks"].as_array().expect("chunks are listed");
    chunks.iter().map(|chunk| chunk["state"].as_str().expect("a chunk has a state").to_owned()).collect()
}

#[test]
#[ignore = "extends s47_open_file_survives_successive_node_pauses"]
fn copy_survives_loss_of_two_of_seven_nodes() {
    if !fuse::is_usable() {
        return;
    }
    let cluster = DevCluster::start(ClusterOptions::one_master().nodes(7).mounted());
    let file = workload::random_file(
        &cluster.scratch_dir("source"),
        "file",
        Scale::from_environment().big_file_bytes.max(2 * STRIPE_BYTES),
        1,
    );
    let copy = copy_stopped_at(&cluster, &file, 3 * STRIPE_BYTES / 2);
    let killed = kill_fullest(&cluster, 2);
    finish(copy);

    tools::assert_read_back(cluster.mount("second").path(), [&file]);
    let found = states(&cluster, &file.name);
    assert_eq!((found.len(), count(&found, "missing"), count(&found, "ok")), (6, 1, 5), "{found:?}");
    cluster.restart_daemons(&killed.iter().map(String::as_str).collect::<Vec<_>>());
    wait::until_true("the missing chunk is rebuilt", tools::BULK_DEADLINE, || {
        states(&cluster, &file.name).iter().all(|state| state == "ok")
    });
    tools::assert_read_back(cluster.mount("third").path(), [&file]);
}

#[test]
#[ignore = "extends s47_open_file_survives_successive_node_pauses"]
fn writer_replaces_killed_node_if_layout_has_one_code_chunk() {
    if !fuse::is_usable() {
        return;
    }
    let cluster = DevCluster::start(ClusterOptions::small().nodes(4).mounted());
    let file = workload::random_file(&cluster.scratch_dir("source"), "file", 4 * STRIPE_BYTES, 1);
    let copy = copy_stopped_at(&cluster, &file, 3 * STRIPE_BYTES / 2);
    kill_fullest(&cluster, 1);
    finish(copy);
    tools::assert_read_back(cluster.mount("second").path(), [&file]);
    let found = states(&cluster, &file.name);
    assert_eq!((found.len(), count(&found, "ok")), (3, 3), "{found:?}");
}

fn count(states: &[String], wanted: &str) -> usize {
    states.iter().filter(|state| *state == wanted).count()
}
