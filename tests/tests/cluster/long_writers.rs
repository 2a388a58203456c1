//! Goal: a file that stays open survives any number of nodes that fail one after the other (S47).

use std::fs::{self, File};
use std::io::Write;
use std::path::Path;

use cairn_tests::{COMMAND_DEADLINE, ClusterOptions, DevCluster, Machine, fuse, wait, workload};
use nix::sys::signal::Signal;

/// One row of the default layout.
const ROW_BYTES: usize = 256 << 10;

/// An open file, and the bytes written to it.
struct Recording {
    name: &'static str,
    file: File,
    written: Vec<u8>,
}

impl Recording {
    fn start(mount: &Path, name: &'static str, length: usize) -> Self {
        let mut recording = Self { name, file: File::create(mount.join(name)).unwrap(), written: Vec::new() };
        recording.append(length);
        recording
    }

    fn append(&mut self, length: usize) {
        let bytes = workload::random_bytes(self.written.len() as u64 + 1, length);
        self.file.write_all(&bytes).unwrap_or_else(|error| panic!("cannot write {}: {error}", self.name));
        self.written.extend(bytes);
    }

    /// Appends and commits, then checks the bytes through another mount.
    fn finish(mut self, other_mount: &Path) {
        self.append(ROW_BYTES + 100);
        self.file.sync_all().unwrap_or_else(|error| panic!("cannot commit {}: {error}", self.name));
        assert!(fs::read(other_mount.join(self.name)).unwrap() == self.written, "{} differs", self.name);
    }
}

fn wait_ready(cluster: &DevCluster) {
    cluster.run(&["ready", "--wait", "--timeout", "50s"]).expect_success();
}

#[test]
fn s47_open_files_survive_a_rolling_restart_of_all_nodes() {
    if !fuse::is_usable() {
        return;
    }
    let _machine = Machine::shared();
    let cluster = DevCluster::start(ClusterOptions::one_master().mounted());
    let mount = cluster.mount_path();
    let mut busy = Recording::start(&mount, "busy", 4 * ROW_BYTES);
    let idle = [("empty", 0), ("short", 100), ("idle", 4 * ROW_BYTES), ("large", 160 * ROW_BYTES)];
    let idle = idle.map(|(name, length)| Recording::start(&mount, name, length));
    for node in cluster.node_names() {
        let process = cluster.process(&node);
        process.signal(Signal::SIGTERM);
        process.wait_gone(COMMAND_DEADLINE);
        busy.append(2 * ROW_BYTES);
        cluster.dev_start(&node).expect_success();
        busy.append(2 * ROW_BYTES);
        wait_ready(&cluster);
    }
    let second = cluster.mount("second");
    for recording in idle.into_iter().chain([busy]) {
        recording.finish(second.path());
    }
}

/// With one code chunk, the next restart would destroy a segment that `ready --wait` had not waited for.
#[test]
fn s47_ready_waits_until_open_files_are_restored() {
    if !fuse::is_usable() {
        return;
    }
    let _machine = Machine::shared();
    let cluster = DevCluster::start(ClusterOptions::small());
    let mount = cluster.mount("first");
    let recording = Recording::start(mount.path(), "log", 4 * ROW_BYTES);
    // Reading the file back waits until its rows are on the data nodes.
    assert!(fs::read(mount.path().join("log")).unwrap() == recording.written);

    mount.process().signal(Signal::SIGSTOP);
    cluster.kill("node-1");
    cluster.revive(&["node-1"]);
    let (waited, looked) = (cluster.run(&["ready", "--wait", "--timeout", "500ms"]), cluster.run(&["ready"]));
    mount.process().signal(Signal::SIGCONT);
    assert!(looked.expect_success().stderr.contains("a lost chunk: 1"));
    // On a very busy machine the masters already consider the mount silent, and only warn.
    assert!(waited.code() == Some(5) || waited.stderr.contains("cannot restore"), "{waited}");

    for node in ["node-2", "node-3"] {
        wait::until_true("the mount is heard", COMMAND_DEADLINE, || !cluster.run(&["ready"]).stderr.contains("cannot"));
        wait_ready(&cluster);
        cluster.kill(node);
        cluster.revive(&[node]);
    }
    wait_ready(&cluster);
    recording.finish(cluster.mount("second").path());
}

#[test]
fn s47_an_open_file_survives_nodes_that_pause_one_after_the_other() {
    if !fuse::is_usable() {
        return;
    }
    let _machine = Machine::shared();
    let cluster = DevCluster::start(ClusterOptions::one_master().mounted());
    let mut recording = Recording::start(&cluster.mount_path(), "log", 4 * ROW_BYTES);
    let losses = || cluster.log("mount").matches("lost a node in mid-write").count();
    for node in ["node-1", "node-2", "node-3"] {
        let before = losses();
        cluster.freeze(node);
        recording.append(2 * ROW_BYTES);
        wait::until_true("the mount gives the node up", COMMAND_DEADLINE, || losses() > before);
        let restored = || cluster.log("mount").matches("restored an unsealed chunk").count();
        let before = restored();
        cluster.thaw(node);
        wait::until_true("the chunk is restored", COMMAND_DEADLINE, || restored() > before);
    }
    recording.finish(cluster.mount("second").path());
}
