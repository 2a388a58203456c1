//! Goal: a cluster that spans three datacenters reads locally, sends each copy across a link once, and survives the
//! loss of one datacenter.

use std::fmt::Write;
use std::fs;
use std::path::Path;
use std::time::Duration;

use cairn_tests::bare_cluster::create_cluster_directory;
use cairn_tests::binary::cairn_binary;
use cairn_tests::datacenters::{Datacenters, Traffic};
use cairn_tests::status::{ClusterStatus, KeyStatus};
use cairn_tests::workload::{SourceFile, checksum, random_file, tree};
use cairn_tests::{COMMAND_DEADLINE, CommandOutput, ForegroundDaemon, fuse, tools, wait};
use tempfile::TempDir;

const DATACENTERS: usize = 3;
const FILE_BYTES: u64 = 32 << 20;
/// Allowance for heartbeats, elections, lookups and packet overhead.
const CONTROL_BYTES: u64 = FILE_BYTES / 16;
/// Number of read attempts, of which one must stay local. A reader skips a slow node, so a stalled machine can cause a
/// remote read.
const READS: usize = 5;
/// Time allowed for all nodes to become active after startup or after a datacenter reconnects.
const ACTIVE_DEADLINE: Duration = Duration::from_mins(1);

/// A cluster with one master and several nodes in each datacenter.
struct MultiSiteCluster {
    // Field order matters: the daemons must stop before their networks and directories are removed.
    daemons: Vec<ForegroundDaemon>,
    datacenters: Datacenters,
    nodes: usize,
    root: TempDir,
}

impl MultiSiteCluster {
    fn start(layout: &str, nodes_each: usize) -> Self {
        let (datacenters, root) = (Datacenters::new(DATACENTERS), create_cluster_directory());
        let mut cluster = Self { daemons: Vec::new(), datacenters, nodes: nodes_each * DATACENTERS, root };
        for number in cluster.datacenters.numbers() {
            cluster.start_daemon(number, "master", &format!("master-{number}"), &cluster.master(number, layout));
            for node in 1..=nodes_each {
                let name = format!("node-{number}-{node}");
                cluster.start_daemon(number, "node", &name, &cluster.node(number, node));
            }
        }
        cluster.wait_active();
        cluster
    }

    fn start_daemon(&mut self, number: usize, kind: &str, name: &str, config: &str) {
        let file = self.root.path().join(format!("{name}.toml"));
        let dir = self.directory(name);
        let config = format!("name = {name:?}\ndir = \"{}\"\ninsecure = true\n{config}", dir.display());
        fs::write(&file, config).unwrap();
        let arguments = [kind, "--config", file.to_str().unwrap()];
        let daemon = self.datacenters.daemon(number, &cairn_binary(), &arguments, &file.with_extension("log"));
        self.daemons.push(daemon);
    }

    fn master(&self, number: usize, layout: &str) -> String {
        let listen = format!("{}:7001", self.datacenters.address(number));
        let mut config = format!("id = {number}\nlisten = {listen:?}\nlayout = {layout:?}\n");
        for (id, address) in (1..).zip(self.addresses()) {
            write!(config, "[[members]]\nid = {id}\nname = \"master-{id}\"\naddress = {address:?}\n").unwrap();
        }
        config
    }

    fn node(&self, number: usize, node: usize) -> String {
        let listen = format!("{}:{}", self.datacenters.address(number), 7100 + node);
        format!("listen = {listen:?}\nmasters = {:?}\nlocality = [\"dc={number}\"]\n", self.addresses())
    }

    fn addresses(&self) -> Vec<String> {
        self.datacenters.numbers().map(|number| format!("{}:7001", self.datacenters.address(number))).collect()
    }

    /// Runs `cairn` in datacenter `number`, with the matching locality.
    fn run(&self, number: usize, arguments: &[&str]) -> CommandOutput {
        let mut command = self.datacenters.command(number, &cairn_binary());
        command.args(arguments).env("CAIRN_MASTERS", self.addresses().join(","));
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
        let mut command = self.datacenters.command(number, Path::new("bash"));
        command.args(["-c", script, "bash"]).arg(cairn_binary()).arg(&file.path).current_dir(self.root.path());
        command.env("CAIRN_MASTERS", self.addresses().join(",")).env("CAIRN_LOCALITY", format!("dc={number}"));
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

    #[track_caller]
    fn wait_active(&self) {
        wait::until_true("every node is active", ACTIVE_DEADLINE, || {
            let response = self.run(1, &["status", "--json"]);
            response.succeeded() && {
                let nodes = response.json::<ClusterStatus>().nodes;
                nodes.iter().filter(|node| node.state == "active").count() == self.nodes
            }
        });
    }

    fn traffic(&self) -> Vec<Traffic> {
        self.datacenters.numbers().map(|number| self.datacenters.traffic(number)).collect()
    }

    /// Runs `work` and returns the traffic that it caused on each link.
    fn traffic_of(&self, work: impl FnOnce()) -> Vec<Traffic> {
        let before = self.traffic();
        work();
        self.traffic().into_iter().zip(before).map(|(after, before)| after.since(before)).collect()
    }

    fn directory(&self, name: &str) -> std::path::PathBuf {
        let directory = self.root.path().join(name);
        fs::create_dir_all(&directory).unwrap();
        directory
    }
}

fn one_file(directory: &Path) -> SourceFile {
    random_file(directory, "file", FILE_BYTES, 1)
}

#[test]
fn writes_cross_each_link_once_and_reads_stay_local() {
    if !Datacenters::is_supported() {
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
    for number in cluster.datacenters.numbers() {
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
    if !Datacenters::is_supported() || !fuse::is_usable() {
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
    cluster.datacenters.set_connected(2, false);
    wait::until_true("the other two datacenters elect a master", COMMAND_DEADLINE, || {
        cluster.run(3, &["stat", &file.name]).succeeded()
    });
    cluster.assert_reads(3, &file);
}

#[test]
fn files_stay_readable_with_any_datacenter_disconnected() {
    if !Datacenters::is_supported() {
        return;
    }
    tools::assert_installed("ip");
    let cluster = MultiSiteCluster::start("4+2", 2);
    let files = tree(&cluster.directory("source"), 6, 1);
    for file in &files {
        cluster.put(1, file);
    }
    assert_eq!(cluster.endangered(1), (3, 0));
    for lost in cluster.datacenters.numbers() {
        let reader = lost % DATACENTERS + 1;
        cluster.datacenters.set_connected(lost, false);
        wait::until_true("the other two datacenters elect a master", COMMAND_DEADLINE, || {
            cluster.run(reader, &["stat", &files[0].name]).succeeded()
        });
        for file in &files {
            cluster.assert_reads(reader, file);
        }
        cluster.datacenters.set_connected(lost, true);
        cluster.wait_active();
    }
}

#[test]
fn status_reports_endangered_and_lost_files() {
    if !Datacenters::is_supported() {
        return;
    }
    tools::assert_installed("ip");
    // With five chunks in three datacenters, some datacenter holds two, but the layout tolerates the loss of only one.
    let cluster = MultiSiteCluster::start("4+1", 2);
    let file = one_file(&cluster.directory("source"));
    cluster.put(1, &file);
    wait::until_true("the status reports the file as endangered", ACTIVE_DEADLINE, || cluster.endangered(1) == (3, 1));
    let lost = cluster.datacenters.numbers().find(|number| {
        let others =
            cluster.datacenters.numbers().find(|other| other != number).expect("there should be another datacenter");
        let shown = cluster.run(others, &["stat", &file.name, "--json"]).expect_success().json::<KeyStatus>();
        let here = format!("node-{number}-");
        shown.chunks.iter().filter(|chunk| chunk.node.as_ref().is_some_and(|node| node.starts_with(&here))).count() == 2
    });
    let lost = lost.expect("one datacenter should hold two chunks");
    let reader = lost % DATACENTERS + 1;
    cluster.datacenters.set_connected(lost, false);
    wait::until_true("the status reports the file as lost", ACTIVE_DEADLINE, || {
        let response = cluster.run(reader, &["status", "--json"]);
        response.succeeded() && response.json::<ClusterStatus>().lost_keys == [file.name.clone()]
    });
    cluster.datacenters.set_connected(lost, true);
    cluster.wait_active();
    cluster.assert_reads(reader, &file);
}
