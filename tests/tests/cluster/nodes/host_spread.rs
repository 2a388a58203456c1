//! Goal: a cluster that is ready and redundant survives the loss of any host, also after hosts have rebooted.

use cairn_tests::host_cluster::HostCluster;
use cairn_tests::hosts::Hosts;
use cairn_tests::{COMMAND_DEADLINE, wait, workload};
use nix::sys::signal::Signal;
use serde_json::Value;

/// Sizes with one, two and four data chunks.
const SIZES: [usize; 3] = [5_000, 100_000, 600_000];

/// Three hosts with one master each, whose nodes have no labels.
struct Fixture {
    cluster: HostCluster,
    files: Vec<Vec<u8>>,
}

impl Fixture {
    fn start(hosts_with_nodes: &[usize]) -> Self {
        let mut cluster = HostCluster::new(3);
        cluster.start_masters(&[1, 2, 3], "");
        let mut fixture = Self { cluster, files: Vec::new() };
        fixture.add_nodes(hosts_with_nodes);
        fixture
    }

    /// Starts three nodes for each entry of `hosts`.
    fn add_nodes(&mut self, hosts: &[usize]) {
        for host in hosts.repeat(3) {
            self.cluster.add_node(host, "planned_stop = '10m'");
        }
        self.wait_redundant();
    }

    fn wait_redundant(&self) {
        self.cluster.wait_ready();
        self.cluster.run(&["ready", "--wait", "--redundant"]).expect_success();
    }

    fn write(&mut self) {
        for size in SIZES.repeat(2) {
            let (key, bytes) = (self.files.len().to_string(), workload::random_bytes(self.files.len() as u64, size));
            std::fs::write(self.cluster.dir().join(&key), &bytes).unwrap();
            self.cluster.run(&["put", &key]).expect_success();
            self.files.push(bytes);
        }
    }

    /// Stops a host, waits until its nodes are dead, and reads every file.
    fn read_without(&mut self, host: usize, signal: Signal) {
        self.cluster.stop_host(host, signal);
        wait::until_true("the host's nodes are dead", COMMAND_DEADLINE, || {
            self.cluster.try_status().is_some_and(|status| {
                status.nodes.iter().all(|node| (node.state == "dead") == (self.cluster.host_of(&node.name) == host))
            })
        });
        for (key, bytes) in self.files.iter().enumerate() {
            assert!(
                self.cluster.run(&["cat", &key.to_string()]).expect_success().stdout == *bytes,
                "file {key} differs"
            );
        }
    }

    fn heal_count(&self, field: &str) -> u64 {
        self.cluster.run(&["heal", "status", "--json"]).json::<Value>()[field].as_u64().unwrap()
    }

    fn status(&self) -> String {
        self.cluster.run(&["status"]).expect_success().text()
    }
}

#[test]
#[ignore = "extends installed_cluster_serves_a_tree_with_each_host_powered_off"]
fn files_survive_a_reboot_of_each_host_in_turn() {
    if !Hosts::is_supported() {
        return;
    }
    let mut fixture = Fixture::start(&[1, 2, 3]);
    fixture.write();
    // The nodes must announce their planned stop although the elected master stops with them.
    let first = fixture.cluster.host_of(&fixture.cluster.elected());
    fixture.read_without(first, Signal::SIGTERM);
    wait::until_true("the full-width files wait for the host", COMMAND_DEADLINE, || fixture.heal_count("awaited") >= 2);
    fixture.write();
    assert_eq!((fixture.heal_count("rebuilt_chunks"), fixture.heal_count("moved_chunks")), (0, 0));
    let mut stopped = first;
    for host in (1..=3).filter(|host| *host != first) {
        fixture.cluster.start_host(stopped);
        fixture.wait_redundant();
        fixture.read_without(host, Signal::SIGKILL);
        fixture.write();
        stopped = host;
    }
}

#[test]
#[ignore = "extends grown_cluster_is_degraded_until_its_exposed_files_are_recoded"]
fn files_of_a_single_host_spread_when_two_hosts_join() {
    if !Hosts::is_supported() {
        return;
    }
    let mut fixture = Fixture::start(&[1, 1]);
    fixture.write();
    wait::until_true("one host is healthy", COMMAND_DEADLINE, || fixture.status().contains("healthy"));
    assert!(fixture.status().contains("tolerates only the loss of disks"));
    fixture.add_nodes(&[2, 3]);
    fixture.read_without(1, Signal::SIGKILL);
}
