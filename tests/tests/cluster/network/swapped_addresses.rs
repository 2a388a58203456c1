//! Goal: after daemons restart with each other's IP addresses, all connections recover once the host names follow.

use std::fs;
use std::time::Duration;

use cairn_tests::bare_cluster::{BareCluster, DaemonMode};
use cairn_tests::private_hosts::PrivateHosts;
use cairn_tests::private_network::in_private_network;
use cairn_tests::{COMMAND_DEADLINE, CommandOutput, ForegroundDaemon, fuse, wait, workload};
use nix::sys::signal::Signal;

const IDS: [u64; 3] = [1, 2, 3];
/// Time for which the names are wrong. Every daemon reconnects within it.
const LAG: Duration = Duration::from_secs(4);

#[test]
fn masters_with_swapped_addresses_elect_a_leader() {
    with_cluster(|hosts, cluster| {
        restart_swapped(cluster, "master");
        wait::pause(LAG);
        publish(hosts, Some("master"));
        wait_ready(cluster);
    });
}

#[test]
#[ignore = "extends clients_and_masters_follow_dns_changes"]
fn nodes_with_swapped_addresses_serve_masters_and_a_running_mount() {
    if !fuse::is_usable() {
        return;
    }
    with_cluster(|hosts, cluster| {
        let (content, path) = (workload::random_bytes(1, 300_000), cluster.root().join("mount"));
        fs::write(cluster.root().join("file"), &content).unwrap();
        run(cluster, &["put", "file", "file"]).expect_success();
        // `Mount` cannot find a mount in this thread's private mount namespace.
        fs::create_dir(&path).unwrap();
        let arguments = ["mount", path.to_str().unwrap(), "--deadline=5s", "--masters", &cluster.addresses().join(",")];
        let mut mount = ForegroundDaemon::start(&arguments, &path.with_extension("log"));
        wait::until_true("the mount shows the file", COMMAND_DEADLINE, || path.join("file").exists());
        restart_swapped(cluster, "node");
        wait::pause(LAG);
        assert!(fs::read(path.join("file")).is_err(), "inconclusive: the mount reached the right nodes");
        publish(hosts, Some("node"));
        wait_ready(cluster);
        let read = wait::until("the mount reads the file", COMMAND_DEADLINE, || fs::read(path.join("file")).ok());
        assert!(read == content);
        mount.process().signal(Signal::SIGTERM);
        assert!(mount.wait_for_exit(COMMAND_DEADLINE).success());
    });
}

/// Runs `test` on three masters and three nodes that know each other only by name.
fn with_cluster(test: impl FnOnce(&PrivateHosts, &mut BareCluster) + Send) {
    PrivateHosts::with(|hosts| {
        in_private_network(|| {
            publish(hosts, None);
            let members = IDS.map(|id| (id, format!("master-{id}.cairn.test:7001"))).to_vec();
            let listen = IDS.map(|id| (id, format!("{}:7001", ip("master", id, false))));
            let mut cluster = BareCluster::with_members(members, &listen, "2+1", DaemonMode::Cairn);
            for id in IDS {
                let name = format!("node-{id}");
                cluster.add_node(&name, DaemonMode::Cairn);
                cluster.configure(&name, "listen", format!("{}:7001", ip("node", id, false)));
                cluster.configure(&name, "advertise", format!("{name}.cairn.test:7001"));
            }
            cluster.start_all();
            wait_ready(&cluster);
            test(hosts, &mut cluster);
        });
    });
}

fn ip(kind: &str, id: u64, is_swapped: bool) -> String {
    format!("127.0.{}.{}", if kind == "master" { 1 } else { 2 }, if is_swapped { id % 3 + 1 } else { id })
}

/// Sets the names of all daemons, with the new addresses for the kind `swapped`.
fn publish(hosts: &PrivateHosts, swapped: Option<&str>) {
    let names = |kind| IDS.map(|id| (format!("{kind}-{id}.cairn.test"), ip(kind, id, swapped == Some(kind))));
    hosts.set(&["master", "node"].map(names).concat());
}

fn restart_swapped(cluster: &mut BareCluster, kind: &str) {
    for id in IDS {
        let name = format!("{kind}-{id}");
        cluster.kill(&name);
        cluster.configure(&name, "listen", format!("{}:7001", ip(kind, id, true)));
    }
    cluster.start_all();
}

fn run(cluster: &BareCluster, arguments: &[&str]) -> CommandOutput {
    CommandOutput::run(&mut cluster.cairn(arguments), 2 * COMMAND_DEADLINE)
}

#[track_caller]
fn wait_ready(cluster: &BareCluster) {
    run(cluster, &["ready", "--wait", "--redundant", "--timeout", "40s"]).expect_success();
}
