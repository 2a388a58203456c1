//! Goal: acknowledged writes survive killing every daemon, and `cairn dev` keeps its data across restarts.

use std::fs;

use cairn_tests::status::ListedNode;
use cairn_tests::{
    COMMAND_DEADLINE, ClusterOptions, DevCluster, ForegroundDaemon, Process, fuse, tools, wait, workload,
};

#[test]
fn files_survive_killing_all_daemons() {
    if !fuse::is_usable() {
        return;
    }
    let scale = cairn_tests::scale::Scale::from_environment();
    let cluster = DevCluster::start(ClusterOptions::default().mounted());
    let (big, tree) = tools::copy_big_file_and_tree(&cluster, scale);

    cluster.kill_everything();
    cluster.restart();
    tools::assert_read_back(&cluster.mount_path(), tree.iter().chain([&big]));
    tools::assert_read_back(cluster.mount("second").path(), tree.iter().take(20));
}

/// Number of times that all daemons are killed during a copy.
const KILLS: u64 = 2;
/// Size of a test file whose chunks are large enough to be stored in table files.
const COPIED_BYTES: u64 = 64 << 20;

#[test]
#[ignore = "extends files_survive_killing_all_daemons"]
fn daemons_restart_after_repeated_kills_during_a_copy() {
    let cluster = DevCluster::start(ClusterOptions::small());
    let kept = workload::random_file(&cluster.scratch_dir("source"), "kept", COPIED_BYTES / 8, 1);
    cluster.run(&["put", kept.path.to_str().unwrap(), "kept"]).expect_success();
    let copied = workload::random_file(&cluster.scratch_dir("source"), "copied", COPIED_BYTES, 2);
    let path = copied.path.to_str().unwrap();
    let staging = cluster.data("node-1").join("staging");
    for kill in 0..KILLS {
        std::thread::scope(|scope| {
            let copying = scope.spawn(|| cluster.run(&["put", path, "copied"]));
            wait::until_true("a table is being written", COMMAND_DEADLINE, || {
                copying.is_finished() || fs::read_dir(&staging).unwrap().next().is_some()
            });
            assert!(!copying.is_finished(), "kill {kill} came too late");
            cluster.kill_everything();
            cluster.restart();
        });
        tools::assert_get_matches(&cluster, &kept);
    }
}

#[test]
#[ignore = "extends files_survive_killing_all_daemons"]
fn restarted_cluster_keeps_its_keys() {
    let cluster = DevCluster::start(ClusterOptions::small());
    let file = workload::random_file(&cluster.scratch_dir("source"), "file", 3_000_000, 1);
    cluster.run(&["put", file.path.to_str().unwrap(), "file"]).expect_success();
    let identity = cluster.status().cluster;

    cluster.dev_stop().expect_success();
    let daemons = cluster.daemons();
    assert!(daemons.iter().all(|daemon| daemon.pid.is_none()), "some daemons are still running: {daemons:?}");
    cluster.restart();

    assert_eq!(cluster.status().cluster, identity);
    tools::assert_get_matches(&cluster, &file);
    let again = cluster.start_command(cairn_tests::COMMAND_DEADLINE).expect_success();
    assert!(again.stderr.len() + again.stdout.len() > 0, "starting a running cluster printed nothing: {again}");
    tools::assert_get_matches(&cluster, &file);
}

fn node_state(cluster: &DevCluster, name: &str) -> String {
    let listed: Vec<ListedNode> = cluster.run(&["node", "list", "--json"]).expect_success().json();
    listed.into_iter().find(|node| node.name == name).expect("the node is listed").state
}

fn drain(cluster: &DevCluster, name: &str) {
    cluster.run(&["node", "drain", name, "--yes"]).expect_success();
    wait::until_true(&format!("{name} is empty"), COMMAND_DEADLINE, || node_state(cluster, name) == "drained");
}

#[test]
fn cluster_starts_if_a_removed_node_exits_early() {
    let cluster = DevCluster::start(ClusterOptions::small().nodes(4).layout("2+1"));
    let first_process = cluster.process("node-3");
    drain(&cluster, "node-3");
    cluster.run(&["node", "remove", "node-3", "--yes"]).expect_success();
    first_process.kill_if_alive();
    cluster.freeze("node-4");
    wait::until_true("node-4 is no longer active", COMMAND_DEADLINE, || node_state(&cluster, "node-4") != "active");

    let pid_file = cluster.dir().join("run/node-3.pid");
    let started = std::thread::scope(|scope| {
        let starting = scope.spawn(|| cluster.start_command(COMMAND_DEADLINE));
        let second_process = || Process::from_pid_file(&pid_file).filter(|process| *process != first_process);
        wait::until("node-3 is started again", COMMAND_DEADLINE, second_process).wait_for_exit(COMMAND_DEADLINE);
        cluster.thaw("node-4");
        starting.join().unwrap().expect_success()
    });
    assert!(started.stderr.lines().any(|line| line.contains("node-3") && line.contains("removed")), "{started}");
    assert_eq!(node_state(&cluster, "node-4"), "active");
}

#[test]
#[ignore = "extends files_survive_killing_all_daemons"]
fn cluster_restarts_with_drained_and_removed_daemons() {
    let cluster = DevCluster::start(ClusterOptions::default().nodes(6).layout("2+1"));
    let file = workload::random_file(&cluster.scratch_dir("source"), "file", 3_000_000, 1);
    cluster.run(&["put", file.path.to_str().unwrap(), "file"]).expect_success();
    drain(&cluster, "node-2");
    drain(&cluster, "node-3");
    cluster.run(&["node", "remove", "node-3", "--yes"]).expect_success();
    cluster.run(&["node", "maintenance", "node-4", "--for", "1h"]).expect_success();
    let elected = cluster.elected();
    let removed = cluster.master_names().into_iter().find(|name| *name != elected).unwrap();
    cluster.run(&["master", "remove", removed.rsplit_once('-').unwrap().1]).expect_success();

    cluster.dev_stop().expect_success();
    let started = cluster.start_command(COMMAND_DEADLINE).expect_success();
    let expected =
        [("node-2", "draining"), ("node-3", "removed"), ("node-4", "maintenance"), (removed.as_str(), "removed")];
    let daemons = cluster.daemons();
    for (name, state) in expected {
        let output = started.stderr.lines().any(|line| line.contains(name) && line.contains(state));
        assert!(output, "the output does not report {name} as {state}: {started}");
        assert_eq!(daemons.iter().find(|daemon| daemon.name == name).unwrap().state, state, "{name}");
    }
    assert_eq!(daemons.iter().filter(|daemon| daemon.state == "ready").count(), daemons.len() - expected.len());
    tools::assert_get_matches(&cluster, &file);
    cluster.dev_stop().expect_success();
    cluster.restart();
    let again = cluster.dev_kill("node-2").expect_success();
    assert!(cluster.dev_start("node-2").expect_success().stderr.contains("draining"), "{again}");
    assert_removal_is_reported_while_no_master_responds(&cluster, &removed);
}

/// A master that has recorded its removal exits at its next start, before the other masters need to be running.
fn assert_removal_is_reported_while_no_master_responds(cluster: &DevCluster, removed: &str) {
    wait::until_true("the removed master has recorded its removal and exited", COMMAND_DEADLINE, || {
        cluster.data(removed).join("removed").exists()
            && cluster.daemons().iter().any(|daemon| daemon.name == removed && daemon.pid.is_none())
    });
    let members: Vec<String> = cluster.master_names().into_iter().filter(|name| name != removed).collect();
    for name in &members {
        cluster.freeze(name);
    }
    let log = cluster.scratch_dir("test-logs").join("dev.log");
    let mut dev = ForegroundDaemon::start(&["dev", "--daemon", "--dir", cluster.dir().to_str().unwrap()], &log);
    wait::until_true("dev reports the removed master", COMMAND_DEADLINE, || dev.read_log().contains(removed));
    assert!(dev.read_log().contains(&format!(" {removed:10} removed")), "{}", dev.read_log());
    for name in &members {
        cluster.thaw(name);
    }
    assert!(dev.wait_for_exit(COMMAND_DEADLINE).success(), "{}", dev.read_log());
}

#[test]
fn dev_kills_and_starts_single_daemons() {
    let cluster = DevCluster::start(ClusterOptions::small());
    let before = cluster.process("node-2");
    cluster.dev_kill("node-2").expect_success();
    assert!(!before.is_alive());
    let daemons = cluster.daemons();
    let node = daemons.iter().find(|daemon| daemon.name == "node-2").expect("a killed daemon is still listed");
    assert_eq!(node.pid, None, "{node:?}");

    cluster.restart_daemons(&["node-2"]);
    assert!(cluster.process("node-2").is_alive());
    assert_ne!(cluster.process("node-2"), before);
    let unknown = cluster.dev_kill("node-99").expect_failure();
    assert!(unknown.stderr.contains("node-99"), "{unknown}");
}
