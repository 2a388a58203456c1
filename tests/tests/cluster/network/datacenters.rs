//! Goal: a cluster that spans three datacenters reads locally, sends each copy across a link once, and survives the
//! loss of one datacenter.

use std::fs;
use std::path::Path;

use cairn_tests::binary::cairn_binary;
use cairn_tests::host_cluster::HostCluster;
use cairn_tests::hosts::{Hosts, Traffic};
use cairn_tests::status::{ClusterStatus, KeyStatus};
use cairn_tests::workload::{SourceFile, checksum, random_file, tree};
use cairn_tests::{COMMAND_DEADLINE, CommandOutput, fuse, tools, wait};

/// Each datacenter is one host.
const DATACENTERS: [usize; 3] = [1, 2, 3];
const FILE_BYTES: u64 = 32 << 20;
/// Allowance for heartbeats, elections, lookups and packet overhead.
const CONTROL_BYTES: u64 = FILE_BYTES / 16;
/// Number of read attempts, of which one must stay local. A reader skips a slow node, so a stalled machine can cause a
/// remote read.
const READS: usize = 5;

/// A cluster with one master and several nodes in each datacenter.
struct MultiSiteCluster {
    servers: HostCluster,
}

impl MultiSiteCluster {
    fn start(layout: &str, nodes_each: usize) -> Self {
        let mut servers = HostCluster::new(DATACENTERS.len());
        servers.start_masters(&DATACENTERS, &format!("layout = '{layout}'"));
        for number in DATACENTERS.repeat(nodes_each) {
            servers.add_node(number, &format!("locality = ['dc={number}']"));
        }
        servers.wait_ready();
        Self { servers }
    }

    /// Runs `cairn` in datacenter `number`, with the matching locality.
    fn run(&self, number: usize, arguments: &[&str]) -> CommandOutput {
        let mut command = self.servers.cairn_on(number, arguments);
        CommandOutput::run(command.env("CAIRN_LOCALITY", format!("dc={number}")), COMMAND_DEADLINE)
    }

    #[track_caller]
    fn put(&self, number: usize, file: &SourceFile) {
        self.run(number, &["put", file.path.to_str().unwrap(), &file.name]).expect_success();
    }

    /// Mounts the cluster in a datacenter, copies a file into the mount, and unmounts.
    #[track_caller]
    fn copy_into_mount(&self, number: usize, file: &SourceFile) {
        let script = r#""$1" mount mount --daemon --log-file "$PWD/mount.log" || exit
            cp "$2" mount; copied=$?; "$1" umount mount && exit $copied"#;
        self.directory("mount");
        let mut command = self.servers.hosts().command(number, Path::new("bash"));
        command.args(["-c", script, "bash"]).arg(cairn_binary()).arg(&file.path).current_dir(self.servers.dir());
        command.env("CAIRN_MASTERS", self.servers.masters()).env("CAIRN_LOCALITY", format!("dc={number}"));
        CommandOutput::run(&mut command, COMMAND_DEADLINE).expect_success();
    }

    #[track_caller]
    fn assert_reads(&self, number: usize, file: &SourceFile) {
        let got = self.run(number, &["get", &file.name, "-"]).expect_success();
        assert!(checksum(&got.stdout) == file.sum, "{} read in datacenter {number} differs", file.name);
    }

    /// Returns the number of datacenters, and the number of blobs that would not survive the loss of one.
    #[track_caller]
    fn endangered(&self, number: usize) -> (u64, u64) {
        let status = self.run(number, &["status", "--json"]).expect_success().json::<ClusterStatus>();
        let level =
            status.failure_domains.iter().find(|level| level.level == "dc").expect("the nodes should have a dc label");
        (level.domains, level.endangered_blobs)
    }

    fn traffic(&self) -> Vec<Traffic> {
        DATACENTERS.into_iter().map(|number| self.servers.hosts().traffic(number)).collect()
    }

    /// Runs `work` and returns the traffic that it caused on each link.
    fn traffic_of(&self, work: impl FnOnce()) -> Vec<Traffic> {
        let before = self.traffic();
        work();
        self.traffic().into_iter().zip(before).map(|(after, before)| after.since(before)).collect()
    }

    fn directory(&self, name: &str) -> std::path::PathBuf {
        let directory = self.servers.dir().join(name);
        fs::create_dir_all(&directory).unwrap();
        directory
    }
}

fn one_file(directory: &Path) -> SourceFile {
    random_file(directory, "file", FILE_BYTES, 1)
}

#[test]
fn writes_cross_each_link_once_and_reads_stay_local() {
    if !Hosts::is_supported() {
        return;
    }
    tools::assert_installed("ip");
    let cluster = MultiSiteCluster::start("1+2", 1);
    let file = one_file(&cluster.directory("source"));
    let written = cluster.traffic_of(|| cluster.put(1, &file));
    let copies = |copies: u64| copies * FILE_BYTES..copies * (FILE_BYTES + CONTROL_BYTES);
    assert!(copies(2).contains(&written[0].sent_bytes), "{written:?}");
    for remote in &written[1..] {
        assert!(copies(1).contains(&remote.received_bytes), "{written:?}");
        assert!(remote.sent_bytes < CONTROL_BYTES, "{written:?}");
    }
    for number in DATACENTERS {
        let mut crossed = (0..READS).map(|_| {
            let read = cluster.traffic_of(|| cluster.assert_reads(number, &file));
            read.iter().map(|traffic| traffic.sent_bytes).sum::<u64>()
        });
        assert!(
            crossed.any(|bytes| bytes < CONTROL_BYTES),
            "all {READS} reads in datacenter {number} used a remote copy"
        );
    }
}

#[test]
fn s54_two_remote_copies_cross_the_link_once() {
    if !Hosts::is_supported() || !fuse::is_usable() {
        return;
    }
    tools::assert_installed("ip");
    let cluster = MultiSiteCluster::start("1+5", 2);
    let file = one_file(&cluster.directory("source"));
    let one_copy = FILE_BYTES..FILE_BYTES + CONTROL_BYTES;
    for written in
        [cluster.traffic_of(|| cluster.put(1, &file)), cluster.traffic_of(|| cluster.copy_into_mount(1, &file))]
    {
        for remote in &written[1..] {
            assert!(one_copy.contains(&remote.received_bytes), "{written:?}");
            assert!(remote.sent_bytes < CONTROL_BYTES, "{written:?}");
        }
    }
    let stat = cluster.run(1, &["stat", "--json", &file.name]).expect_success().text();
    assert_eq!(stat.matches("\"ok\"").count(), 6, "{stat}");
    // Disconnects one of the remote datacenters; the other must be able to serve the file.
    cluster.servers.hosts().set_connected(2, false);
    wait::until_true("the other two datacenters elect a master", COMMAND_DEADLINE, || {
        cluster.run(3, &["stat", &file.name]).succeeded()
    });
    cluster.assert_reads(3, &file);
}

#[test]
fn files_stay_readable_with_any_datacenter_disconnected() {
    if !Hosts::is_supported() {
        return;
    }
    tools::assert_installed("ip");
    let cluster = MultiSiteCluster::start("4+2", 2);
    let files = tree(&cluster.directory("source"), 6, 1);
    for file in &files {
        cluster.put(1, file);
    }
    assert_eq!(cluster.endangered(1), (3, 0));
    for lost in DATACENTERS {
        let reader = lost % DATACENTERS.len() + 1;
        cluster.servers.hosts().set_connected(lost, false);
        wait::until_true("the other two datacenters elect a master", COMMAND_DEADLINE, || {
            cluster.run(reader, &["stat", &files[0].name]).succeeded()
        });
        for file in &files {
            cluster.assert_reads(reader, file);
        }
        cluster.servers.hosts().set_connected(lost, true);
        cluster.servers.wait_ready();
    }
}

#[test]
#[ignore = "extends files_stay_readable_with_any_datacenter_disconnected"]
fn status_reports_endangered_and_lost_files() {
    if !Hosts::is_supported() {
        return;
    }
    tools::assert_installed("ip");
    // With five chunks in three datacenters, some datacenter holds two, but the layout tolerates the loss of only one.
    let cluster = MultiSiteCluster::start("4+1", 2);
    let file = one_file(&cluster.directory("source"));
    cluster.put(1, &file);
    wait::until_true("the status reports the file as endangered", COMMAND_DEADLINE, || cluster.endangered(1) == (3, 1));
    let lost = DATACENTERS.into_iter().find(|number| {
        let others = DATACENTERS.into_iter().find(|other| other != number).expect("there should be another datacenter");
        let shown = cluster.run(others, &["stat", &file.name, "--json"]).expect_success().json::<KeyStatus>();
        let nodes = shown.chunks.iter().filter_map(|chunk| chunk.node.as_ref());
        nodes.filter(|node| cluster.servers.host_of(node) == *number).count() == 2
    });
    let lost = lost.expect("one datacenter should hold two chunks");
    let reader = lost % DATACENTERS.len() + 1;
    cluster.servers.hosts().set_connected(lost, false);
    wait::until_true("the status reports the file as lost", COMMAND_DEADLINE, || {
        let response = cluster.run(reader, &["status", "--json"]);
        response.succeeded() && response.json::<ClusterStatus>().lost_keys == [file.name.clone()]
    });
    cluster.servers.hosts().set_connected(lost, true);
    cluster.servers.wait_ready();
    cluster.assert_reads(reader, &file);
}
