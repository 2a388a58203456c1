//! Nodes and devices that are stopped or lost.

use std::fs;
use std::io::Write;
use std::process::Stdio;

use cairn_tests::bare_cluster::BareCluster;
use cairn_tests::status::ClusterStatus;
use cairn_tests::{ForegroundDaemon, wait, workload};
use nix::sys::signal::Signal;

use super::daemons::{MASTERS, add_node, configure, start};
use super::lost_files::{back_up, restore_lost_files};
use super::message::Advice;
use super::operator::{DEADLINE, Operator};

#[test]
fn stopped_nodes_return_to_service() {
    let mut cluster = configure(3, "1+2");
    let operator = start(&mut cluster);
    operator.run("cairn node maintenance node-1 --for 1h");
    operator.follow(&operator.wait_for("nodes_in_maintenance"), "cairn node undrain", &[("NODE", "node-1")]);
    operator.assert_healthy();

    cluster.kill("node-1");
    operator.wait_for("new_files_degraded").says("return them to service");
    operator.store("degraded", 700_000, "");
    cluster.kill("node-2");
    operator.wait_for("too_few_nodes").says("return them to service");
    operator.follow(&operator.wait_for("no_spare_chunk"), "cairn heal status", &[]);
    operator.wait_for("nodes_down").says("start them");
    cluster.start_all();
    operator.assert_healthy();
}

fn lose(cluster: &mut BareCluster, node: &str) {
    cluster.kill(node);
    fs::remove_dir_all(cluster.data(node)).unwrap();
}

/// Drains and removes a node, which `advice` names with `placeholder`.
#[track_caller]
fn remove(operator: &Operator, advice: &Advice, placeholder: &str, node: &str) {
    operator.follow(advice, "cairn node drain", &[(placeholder, node)]);
    operator.run_until_success(&advice.command("cairn node remove", &[(placeholder, node)]));
}

#[test]
fn lost_nodes_are_replaced() {
    let mut cluster = configure(3, "2+1");
    let operator = start(&mut cluster);
    let status: ClusterStatus = cluster.run(&["status", "--json"]).expect_success().json();
    lose(&mut cluster, "node-1");
    operator.follow(&operator.wait_for("repairs_pending"), "cairn heal status", &[]);
    let advice = operator.wait_for("nodes_down");
    advice.says("add a node");
    add_node(&mut cluster, "node-4");
    remove(&operator, &advice, "NODE", "node-1");
    operator.assert_healthy();

    lose(&mut cluster, "node-2");
    cluster.start("node-2");
    let id = &status.node("node-2").id;
    let advice = operator.wait_for_text("nodes_down", &format!("replaced nodes: node-2 with the id {id}"));
    remove(&operator, &advice, "ID", id);
    operator.assert_healthy();
}

#[test]
fn files_of_lost_nodes_are_restored_from_a_backup() {
    let mut cluster = configure(2, "1+1");
    let operator = start(&mut cluster);
    back_up(&operator, "saved");
    lose(&mut cluster, "node-1");
    lose(&mut cluster, "node-2");
    let advice = operator.wait_for("files_lost");
    operator.run(&format!("{} || [ $? = 5 ]", advice.command("cairn fsck", &[]))).says("large");
    advice.says("if their disks are lost, replace them");
    add_node(&mut cluster, "node-3");
    add_node(&mut cluster, "node-4");
    restore_lost_files(&operator, &advice, "saved");
    for node in ["node-1", "node-2"] {
        remove(&operator, &operator.wait_for("nodes_down"), "NODE", node);
    }
    operator.assert_healthy();
}

fn set_devices(cluster: &BareCluster, names: &[&str]) {
    let device = |name: &&str| {
        let text = format!("name = '{name}'\ndir = '{}'\nlimit = '256MiB'", cluster.data(name).display());
        text.parse::<toml::Table>().unwrap()
    };
    cluster.configure("node-1", "devices", names.iter().map(device).collect::<Vec<_>>());
}

#[test]
fn offline_device_is_mounted_or_given_up() {
    let mut cluster = configure(2, "1+1");
    cluster.unset("node-1", "limit");
    set_devices(&cluster, &["good", "bad"]);
    let operator = start(&mut cluster);
    let unmount = |cluster: &mut BareCluster| {
        cluster.kill("node-1");
        operator.run("mv disk/bad disk/away");
        cluster.start("node-1");
        operator.wait_for("devices_offline")
    };
    unmount(&mut cluster).says("mount them");
    operator.run("mv -T disk/away disk/bad");
    operator.assert_healthy();

    let advice = unmount(&mut cluster);
    advice.says("stop its node");
    cluster.kill("node-1");
    let config = cluster.config("node-1");
    let command = advice.command("cairn node --config", &[("FILE", config.to_str().unwrap()), ("DEVICE", "bad")]);
    let arguments: Vec<&str> = command.split(' ').skip(1).collect();
    let node = ForegroundDaemon::start(&arguments, &cluster.root().join("once.log"));
    wait::until_true("the node is active", DEADLINE, || node.read_log().contains("joined the cluster"));
    drop(node);
    advice.says("remove the device from that file, and start the node");
    set_devices(&cluster, &["good"]);
    cluster.start("node-1");
    operator.store_files();
    operator.assert_healthy();
}

/// Runs `outage` while a writer has a file open.
fn with_open_file(cluster: &mut BareCluster, outage: impl FnOnce(&mut BareCluster, &Operator)) {
    let operator = start(cluster);
    // The writer cannot buffer this much, so its segment is open.
    let contents = workload::random_bytes(1, 16 << 20);
    let mut put = cluster.cairn(&["put", "-", "open"]).stdin(Stdio::piped()).spawn().unwrap();
    put.stdin.as_mut().unwrap().write_all(&contents).unwrap();
    outage(cluster, &operator);
    operator.assert_healthy();
    assert!(put.wait().unwrap().success());
    operator.expect_file("open", contents);
    operator.assert_healthy();
}

#[test]
fn open_file_rebuilds_its_chunk_when_the_node_returns() {
    with_open_file(&mut configure(3, "1+2"), |cluster, operator| {
        cluster.kill("node-1");
        let advice = operator.wait_for("open_files_degraded");
        operator.follow(&advice, "cairn client list", &[]);
        advice.says("start or add nodes");
        cluster.start("node-1");
    });
}

#[test]
fn open_file_waits_for_a_suspect_node() {
    let mut cluster = configure(3, "1+2");
    for name in MASTERS {
        cluster.configure(name, "timing", toml::toml! { node_dead = "10m" });
    }
    with_open_file(&mut cluster, |cluster, operator| {
        let node = cluster.process("node-1").unwrap();
        node.signal(Signal::SIGSTOP);
        operator.wait_for("open_files_restoring").says("wait");
        node.signal(Signal::SIGCONT);
    });
}

#[test]
fn check_of_a_restarted_node_ends_by_itself() {
    let mut cluster = configure(2, "1+1");
    for name in MASTERS {
        cluster.configure(name, "timing", toml::toml! { node_suspect = "10m" node_dead = "20m" });
    }
    let operator = start(&mut cluster);
    let joins = |cluster: &BareCluster| cluster.read_log("node-1").matches("joined the cluster").count();
    // A pause prolongs the check, unless it comes too late.
    let advice = wait::until("the masters check the node", DEADLINE, || {
        cluster.kill("node-1");
        let before = joins(&cluster);
        cluster.start("node-1");
        wait::until_true("the node has joined", DEADLINE, || joins(&cluster) > before);
        let node = cluster.process("node-1").unwrap();
        node.signal(Signal::SIGSTOP);
        let status = cluster.run(&["status", "--json"]);
        node.signal(Signal::SIGCONT);
        Advice::of(&status.succeeded().then(|| status.json())?, "redundancy_unknown")
    });
    advice.says("wait");
    operator.assert_healthy();
}
