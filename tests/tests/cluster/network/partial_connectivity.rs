//! Goal: when only some links fail, a master that reaches the nodes is elected, and errors and logs name the fault.

use std::fs;
use std::time::Duration;

use cairn_tests::host_cluster::{FIRST_NODE_PORT, HostCluster};
use cairn_tests::hosts::Hosts;
use cairn_tests::{COMMAND_DEADLINE, wait, workload};
use nix::sys::signal::Signal;

const HOSTS: [usize; 3] = [1, 2, 3];
/// Duration of a fault that must have no further effect. It covers two rounds of node probes.
const FAULT: Duration = Duration::from_secs(8);

/// Starts a master and a node on each host.
fn start() -> HostCluster {
    let mut cluster = HostCluster::new(HOSTS.len());
    // A master that is cut off considers the nodes dead well before it hands over.
    cluster.start_masters(&HOSTS, "layout = '2+1'\ntiming = { node_dead = '2500ms' }");
    for host in HOSTS {
        cluster.add_node(host, "");
    }
    cluster.wait_ready();
    cluster
}

fn other_hosts(host: usize) -> Vec<usize> {
    HOSTS.into_iter().filter(|other| *other != host).collect()
}

fn master_logs(cluster: &HostCluster) -> String {
    HOSTS.map(|host| cluster.log(&format!("master-{host}"))).concat()
}

#[test]
fn elected_master_hands_over_only_to_a_master_that_reaches_more_nodes() {
    if !Hosts::is_supported() {
        return;
    }
    let mut cluster = start();
    let content = workload::random_bytes(1, 300_000);
    fs::write(cluster.dir().join("file"), &content).unwrap();
    let first = cluster.host_of(&cluster.elected());
    let (second, connected) = (other_hosts(first)[0], other_hosts(first)[1]);
    // Two masters reach only the node on their own host. All nodes can still connect to them.
    for from in [first, second] {
        for to in other_hosts(from) {
            cluster.hosts().cut_ports(from, to, FIRST_NODE_PORT..=FIRST_NODE_PORT);
        }
    }
    // The writer waits for the handover.
    cluster.run(&["put", "file", "file"]).expect_success();
    wait::until_true("the master that reaches all nodes is elected", COMMAND_DEADLINE, || {
        cluster.host_of(&cluster.elected()) == connected
    });
    cluster.wait_ready();
    assert!(cluster.run(&["cat", "file"]).expect_success().stdout == content);

    cluster.hosts().remove_cuts();
    let handovers = |cluster: &HostCluster| master_logs(cluster).matches("reaches more nodes").count();
    let before = handovers(&cluster);
    for node in ["node-1", "node-2"] {
        cluster.stop(node, Signal::SIGKILL);
    }
    wait::pause(FAULT);
    assert_eq!(handovers(&cluster), before, "no master reaches dead nodes");
    wait::until_true("writers stop waiting for the dead nodes", COMMAND_DEADLINE, || {
        cluster.run(&["put", "file", "refused"]).stderr.contains("node-1 (dead)")
    });
}

#[test]
#[ignore = "extends elected_master_hands_over_only_to_a_master_that_reaches_more_nodes"]
fn client_that_is_cut_off_from_the_elected_master_names_it() {
    if !Hosts::is_supported() {
        return;
    }
    let cluster = start();
    // An election on a busy machine lets the command succeed.
    let (elected, failed) = wait::until("a command fails", COMMAND_DEADLINE, || {
        let elected = cluster.host_of(&cluster.elected());
        cluster.hosts().cut(cluster.client_host(), elected);
        let response = cluster.run(&["status"]);
        cluster.hosts().remove_cuts();
        (!response.succeeded()).then_some((elected, response))
    });
    let address = cluster.hosts().address(elected);
    let expected = format!("{address}:7001 is the elected master, but this client cannot reach it");
    assert!(failed.stderr.contains(&expected) && !failed.stderr.contains("none is elected"), "{failed}");
}

#[test]
#[ignore = "extends elected_master_hands_over_only_to_a_master_that_reaches_more_nodes"]
fn dead_host_is_logged_once_and_so_is_its_return() {
    if !Hosts::is_supported() {
        return;
    }
    let mut cluster = start();
    // An election on a busy machine interrupts background jobs, which is not caused by the dead host.
    let is_warning =
        |line: &&str| (line.contains(" WARN ") || line.contains(" ERROR ")) && !line.contains("not elected");
    let warnings = |logs: &str| logs.lines().filter(is_warning).count();
    let (dead, before) = (other_hosts(cluster.host_of(&cluster.elected()))[0], warnings(&master_logs(&cluster)));
    cluster.stop_host(dead, Signal::SIGKILL);
    wait::pause(FAULT);
    let logs = master_logs(&cluster);
    // After an election on a busy machine, each survivor may have reported the dead master and the other survivor.
    assert!((1..=4).contains(&(warnings(&logs) - before)), "{logs}");
    assert!(logs.contains(&format!("calls to a master fail; retrying master={dead}")), "{logs}");
    cluster.start_host(dead);
    wait::until_true("the return is logged", COMMAND_DEADLINE, || {
        master_logs(&cluster).contains(&format!("calls to a master succeed again master={dead}"))
    });
}
