//! One master and its nodes, operated through the commands of the guide.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use cairn_tests::Mount;
use cairn_tests::bare_cluster::{BareCluster, DaemonMode};
use cairn_tests::status::{FsckReport, ListedNode};
use cairn_tests::{CommandOutput, fuse, wait};

/// Time limit for one step on a busy machine.
pub(super) const DEADLINE: Duration = Duration::from_mins(2);
const MASTER: &str = "master-1";
/// Small enough that a few files make the masters rebalance onto a new node.
const NODE_LIMIT: &str = "64MiB";
const SHORT_GRACES: &str = "session_timeout = '3s'\ncollection_grace = '500ms'\nrepair_grace = '1s'";

/// Values of the setting `history`. Only without a history are the chunks of deleted files collected during a test.
pub(super) const HISTORY_ON: &str = "1d";
pub(super) const HISTORY_OFF: &str = "off";

pub(super) struct Fixture {
    pub(super) cluster: BareCluster,
    /// Names of the running nodes.
    pub(super) running: Vec<String>,
    added: usize,
}

impl Fixture {
    pub(super) fn start(layout: &str, nodes: usize, history: &str) -> Self {
        let cluster = BareCluster::with_masters(1, layout, DaemonMode::Cairn);
        cluster.configure(MASTER, "timing", SHORT_GRACES.parse::<toml::Table>().unwrap());
        cluster.configure(MASTER, "history", history);
        let mut fixture = Self { cluster, running: Vec::new(), added: 0 };
        fixture.start_master();
        (0..nodes).for_each(|_| fixture.add_node());
        fixture.wait_active();
        fixture
    }

    pub(super) fn run(&self, arguments: &[&str]) -> CommandOutput {
        self.cluster.run(arguments)
    }

    /// Mounts the cluster. Returns `None` if FUSE is not available.
    pub(super) fn mount(&self) -> Option<Mount> {
        let (path, masters) = (self.path("mount"), self.cluster.addresses().join(","));
        fs::create_dir_all(&path).unwrap();
        fuse::is_usable().then(|| Mount::start(&path, &masters, &[], &self.path("mount.log")))
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.cluster.root().join(name)
    }

    /// Writes a file, with retries because a node that has just died or joined may refuse a write.
    pub(super) fn put(&self, key: &str, bytes: &[u8]) {
        let source = self.path("source");
        fs::write(&source, bytes).unwrap();
        wait::until_true("the file is stored", DEADLINE, || {
            self.run(&["put", source.to_str().unwrap(), key]).succeeded()
        });
    }

    pub(super) fn read(&self, key: &str) -> Result<Vec<u8>, CommandOutput> {
        let target = self.path("target");
        let got = self.run(&["get", key, target.to_str().unwrap()]);
        if !got.succeeded() {
            return Err(got);
        }
        let bytes = fs::read(&target).unwrap();
        fs::remove_file(&target).unwrap();
        Ok(bytes)
    }

    #[track_caller]
    pub(super) fn assert_reads(&self, key: &str, bytes: &[u8]) {
        match self.read(key) {
            Ok(read) => assert!(read == bytes, "{key} has the wrong contents"),
            Err(failed) => panic!("{key} cannot be read: {failed}"),
        }
    }

    fn add_node(&mut self) {
        self.added += 1;
        let name = format!("node-{}", self.added);
        self.cluster.add_node(&name, DaemonMode::Cairn);
        self.cluster.set_node_limit(&name, NODE_LIMIT);
        self.start_node(&name);
    }

    pub(super) fn grow(&mut self) {
        self.add_node();
        self.wait_active();
    }

    pub(super) fn start_node(&mut self, name: &str) {
        self.cluster.start(name);
        self.running.push(name.to_owned());
    }

    pub(super) fn stop_node(&mut self, name: &str) {
        self.cluster.kill(name);
        self.running.retain(|node| node != name);
    }

    /// Drains, removes and stops a node.
    pub(super) fn drain(&mut self, name: &str) {
        wait::until_true("the drain starts", DEADLINE, || self.run(&["node", "drain", name, "--yes"]).succeeded());
        wait::until_true("the node is removed", DEADLINE, || self.run(&["node", "remove", name, "--yes"]).succeeded());
        self.stop_node(name);
    }

    /// Kills a node and waits until its chunks are rebuilt elsewhere.
    pub(super) fn fail_node(&mut self, name: &str) {
        self.stop_node(name);
        wait::until_true("the node's chunks are rebuilt", DEADLINE, || {
            self.nodes().iter().any(|node| node.name == name && node.state == "dead" && node.chunks == 0)
        });
    }

    /// Lists the nodes. The list is empty if the master does not respond.
    pub(super) fn nodes(&self) -> Vec<ListedNode> {
        let listed = self.run(&["node", "list", "--json"]);
        if listed.succeeded() { listed.json() } else { Vec::new() }
    }

    /// Waits until the master reports every running node as active.
    pub(super) fn wait_active(&self) {
        wait::until_true("the running nodes respond", DEADLINE, || {
            let nodes = self.nodes();
            let is_active = |name: &String| nodes.iter().any(|node| node.name == *name && node.state == "active");
            self.running.iter().all(is_active)
        });
    }

    pub(super) fn back_up(&self) {
        self.run(&["master", "backup", self.path("masters").to_str().unwrap()]).expect_success();
    }

    pub(super) fn start_master(&mut self) {
        self.cluster.start(MASTER);
    }

    pub(super) fn stop_master(&mut self) {
        self.cluster.kill(MASTER);
    }

    /// Deletes the master's data and restores it from the backup, without starting the master.
    pub(super) fn lose_and_restore_master(&mut self) {
        self.stop_master();
        fs::remove_dir_all(self.cluster.data(MASTER)).unwrap();
        let (config, backup) = (self.cluster.config(MASTER), self.path("masters"));
        self.run(&["master", "restore", "--config", config.to_str().unwrap(), backup.to_str().unwrap()])
            .expect_success();
    }

    /// Waits until records and nodes agree and nothing is left to delete or rebuild.
    #[track_caller]
    pub(super) fn wait_clean(&self) {
        let mut last = None;
        let clean = wait::within(DEADLINE, || {
            let report: FsckReport = self.run(&["fsck", "--json"]).json();
            let is_clean = report.ok && report.deleted_blobs + report.garbage_chunks + report.pending_repairs == 0;
            last = Some(report);
            is_clean.then_some(())
        });
        assert!(clean.is_some(), "not clean after {DEADLINE:?}: {last:?}");
    }
}
