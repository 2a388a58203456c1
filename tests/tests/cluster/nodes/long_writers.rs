//! Goal: a file that stays open survives any number of nodes that fail one after the other (S47), and a pause or
//! disconnection of its mount (S66).

use std::fs::{self, File};
use std::io::{BufRead, BufReader, ErrorKind, Write};
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};

use cairn_tests::private_network::in_private_network;
use cairn_tests::{COMMAND_DEADLINE, ClusterOptions, CommandOutput, DevCluster, fuse, wait, workload};
use nix::sys::signal::Signal;

/// One row of the default layout.
const ROW_BYTES: usize = 256 << 10;
/// Longer than the session timeout, a mount's request deadline and the timeouts of its connections.
const OUTAGE: Duration = Duration::from_secs(35);

/// An open file, and the bytes written to it.
struct OpenFile {
    name: &'static str,
    file: File,
    written: Vec<u8>,
}

impl OpenFile {
    fn start(mount: &Path, name: &'static str, length: usize) -> Self {
        let mut open_file = Self { name, file: File::create(mount.join(name)).unwrap(), written: Vec::new() };
        open_file.append(length);
        open_file
    }

    fn append(&mut self, length: usize) {
        let bytes = workload::random_bytes(self.written.len() as u64 + 1, length);
        self.file.write_all(&bytes).unwrap_or_else(|error| panic!("cannot write {}: {error}", self.name));
        self.written.extend(bytes);
    }

    /// Appends and commits, then verifies the contents through another mount.
    fn finish(mut self, other_mount: &Path) {
        self.append(ROW_BYTES + 100);
        self.file.sync_all().unwrap_or_else(|error| panic!("cannot commit {}: {error}", self.name));
        assert!(fs::read(other_mount.join(self.name)).unwrap() == self.written, "{} differs", self.name);
    }
}

/// Python script that executes each line of its input. `append` and `finish` work as in [`OpenFile`].
const INTERPRETER: &str = r#"
import os, sys, threading
ROW = 256 << 10
# The mount has no copy of the rows of such a file.
LONG = 36 * ROW
written = {}
def append(file, length):
    written.setdefault(file, []).append(os.urandom(length))
    assert file.write(written[file][-1]) == length
def finish(file, other_mount):
    append(file, ROW + 100)
    os.fsync(file.fileno())
    assert open(f"{other_mount}/{file.name}", "rb").read() == b"".join(written[file]), file.name
def stream(file, until):
    while not os.path.exists(until) and len(written[file]) < 256:
        append(file, 4 * ROW)
for line in sys.stdin:
    exec(line)
    print("done", flush=True)
"#;

/// A process that holds files open on a mount that will be paused. The test cannot hold them itself: every process that
/// any test starts would close its inherited copies, and wait for the mount.
struct Program {
    child: Child,
    output: BufReader<ChildStdout>,
}

impl Program {
    fn start(mount: &Path) -> Self {
        let mut python = Command::new("python3");
        python.args(["-I", "-c", INTERPRETER]).current_dir(mount).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = python.spawn().expect("python3 is installed");
        Self { output: BufReader::new(child.stdout.take().unwrap()), child }
    }

    #[track_caller]
    fn run(&mut self, statements: &str) {
        writeln!(self.child.stdin.as_ref().unwrap(), "{statements}").unwrap();
        let mut response = String::new();
        self.output.read_line(&mut response).unwrap();
        assert_eq!(response, "done\n", "failed: {statements}");
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        // After a panic the mount may still be paused. The program then ends with the mount.
        if !std::thread::panicking() {
            assert!(self.child.wait().unwrap().success());
        }
    }
}

fn wait_ready(cluster: &DevCluster) {
    cluster.run(&["ready", "--wait", "--timeout", "50s"]).expect_success();
}

#[test]
#[ignore = "extends s47_open_file_survives_successive_node_pauses"]
fn s47_open_files_survive_a_rolling_restart_of_all_nodes() {
    if !fuse::is_usable() {
        return;
    }
    let cluster = DevCluster::start(ClusterOptions::one_master().mounted());
    let mount = cluster.mount_path();
    let mut busy = OpenFile::start(&mount, "busy", 4 * ROW_BYTES);
    let idle = [("empty", 0), ("short", 100), ("idle", 4 * ROW_BYTES), ("large", 160 * ROW_BYTES)];
    let idle = idle.map(|(name, length)| OpenFile::start(&mount, name, length));
    for node in cluster.node_names() {
        let process = cluster.process(&node);
        process.signal(Signal::SIGTERM);
        process.wait_for_exit(COMMAND_DEADLINE);
        busy.append(2 * ROW_BYTES);
        cluster.dev_start(&node).expect_success();
        busy.append(2 * ROW_BYTES);
        wait_ready(&cluster);
    }
    let second = cluster.mount("second");
    for open_file in idle.into_iter().chain([busy]) {
        open_file.finish(second.path());
    }
}

/// With one code chunk, the next restart would destroy a segment that `ready --wait` had not waited for.
#[test]
#[ignore = "extends s47_open_file_survives_successive_node_pauses"]
fn s47_ready_waits_until_open_files_are_restored() {
    if !fuse::is_usable() {
        return;
    }
    let cluster = DevCluster::start(ClusterOptions::small());
    let mount = cluster.mount("first");
    let mut program = Program::start(mount.path());
    // Reading a row back waits until it is on the data nodes.
    program.run("log = open('log', 'w+b', 0); append(log, LONG); os.pread(log.fileno(), 4 * ROW, 0)");

    mount.process().signal(Signal::SIGSTOP);
    cluster.kill("node-1");
    cluster.restart_daemons(&["node-1"]);
    let (waited, looked) = (cluster.run(&["ready", "--wait", "--timeout", "500ms"]), cluster.run(&["ready"]));
    mount.process().signal(Signal::SIGCONT);
    assert!(looked.expect_success().stderr.contains("a lost chunk: 1"));
    // On a very busy machine the masters already consider the mount silent, and only warn.
    assert!(waited.code() == Some(5) || waited.stderr.contains("cannot rebuild"), "{waited}");

    for node in ["node-2", "node-3"] {
        wait::until_true("the masters receive the mount's heartbeat", COMMAND_DEADLINE, || {
            !cluster.run(&["ready"]).stderr.contains("cannot")
        });
        wait_ready(&cluster);
        cluster.kill(node);
        cluster.restart_daemons(&[node]);
    }
    wait_ready(&cluster);
    let second = cluster.mount("second");
    program.run(&format!("finish(log, '{}')", second.path().display()));
}

#[test]
fn s47_open_file_survives_successive_node_pauses() {
    if !fuse::is_usable() {
        return;
    }
    let cluster = DevCluster::start(ClusterOptions::one_master().mounted());
    let mut open_file = OpenFile::start(&cluster.mount_path(), "log", 4 * ROW_BYTES);
    let losses = || cluster.log("mount").matches("node failed during a write").count();
    for node in ["node-1", "node-2", "node-3"] {
        let before = losses();
        cluster.freeze(node);
        open_file.append(2 * ROW_BYTES);
        wait::until_true("the mount detects the node failure", COMMAND_DEADLINE, || losses() > before);
        let restored = || cluster.log("mount").matches("restored an unsealed chunk").count();
        let before = restored();
        cluster.thaw(node);
        wait::until_true("the chunk is restored", COMMAND_DEADLINE, || restored() > before);
    }
    open_file.finish(cluster.mount("second").path());
}

/// From the second pause on, the only free node still has the cells of another chunk.
#[test]
#[ignore = "extends s47_open_file_survives_successive_node_pauses"]
fn s47_node_that_returns_from_a_pause_replaces_another_node() {
    if !fuse::is_usable() {
        return;
    }
    let cluster = DevCluster::start(ClusterOptions::small().nodes(4));
    cluster.kill("node-4");
    let mount = cluster.mount("first");
    let mut program = Program::start(mount.path());
    program.run("log = open('log', 'w+b', 0); append(log, LONG)");
    // A node that stops before it acknowledges its cells loses its chunk. An uncached read waits for the data nodes.
    program.run("os.posix_fadvise(log.fileno(), 0, 0, os.POSIX_FADV_DONTNEED); os.pread(log.fileno(), ROW, 4 * ROW)");
    cluster.restart_daemons(&["node-4"]);
    for node in ["node-1", "node-2", "node-3"] {
        wait_ready(&cluster);
        cluster.freeze(node);
        // This exceeds the send buffers, so the write waits until the node is replaced.
        program.run("append(log, 128 * ROW)");
        cluster.thaw(node);
        cluster.wait_nodes(COMMAND_DEADLINE, "active", &[node]);
    }
    let second = cluster.mount("second");
    program.run(&format!("finish(log, '{}')", second.path().display()));
}

#[test]
#[ignore = "extends s47_open_file_survives_successive_node_pauses"]
fn s47_reading_an_open_file_waits_for_unreachable_nodes() {
    if !fuse::is_usable() {
        return;
    }
    let cluster = DevCluster::start(ClusterOptions::one_master().mounted());
    let mut program = Program::start(&cluster.mount_path());
    program.run("log = open('log', 'w+b', 0); append(log, LONG)");
    // A node that stops before it acknowledges its cells loses its chunk. An uncached read waits for the data nodes.
    program.run("os.posix_fadvise(log.fileno(), 0, 0, os.POSIX_FADV_DONTNEED); os.pread(log.fileno(), ROW, 4 * ROW)");
    let paused = ["node-1", "node-2", "node-3"];
    for node in paused {
        cluster.freeze(node);
    }
    program.run("os.posix_fadvise(log.fileno(), 0, 0, os.POSIX_FADV_DONTNEED); read = []");
    program.run("reader = threading.Thread(target=lambda: read.append(os.pread(log.fileno(), ROW, 0)))");
    program.run("reader.start()");
    wait::until_true("the mount detects the failures", COMMAND_DEADLINE, || {
        let log = cluster.log("mount");
        log.contains("(does not respond to pings") || log.contains("writes are waiting for storage nodes")
    });
    for node in paused {
        cluster.thaw(node);
    }
    program.run("reader.join(); assert read == [written[log][0][:ROW]]");
    cluster.wait_nodes(COMMAND_DEADLINE, "active", &paused);
    let second = cluster.mount("second");
    program.run(&format!("finish(log, '{}')", second.path().display()));
}

/// Waits for [`OUTAGE`]. The duration is the fault under test, so there is no event to wait for.
fn wait_out_outage() {
    let start = Instant::now();
    wait::until_true_polling_slowly("the outage is over", 2 * OUTAGE, || start.elapsed() >= OUTAGE);
}

#[test]
#[ignore = "extends s66_disconnected_mount_keeps_open_files_and_new_writes"]
fn s66_a_paused_mount_keeps_its_open_files() {
    if !fuse::is_usable() {
        return;
    }
    let cluster = DevCluster::start(ClusterOptions::small()).without_history();
    cluster.run(&["settings", "set", "--collection-grace", "2s"]).expect_success();
    let (paused, other) = (cluster.mount("paused"), cluster.mount("other"));
    let content = workload::random_bytes(1, 4 * ROW_BYTES);
    fs::write(other.path().join("deleted"), &content).unwrap();
    let mut program = Program::start(paused.path());
    program.run("reader = open('deleted', 'rb', 0)");
    // The deletion is collected only after every session has reported its open files.
    fs::write(other.path().join("marker"), &content).unwrap();
    cluster.run(&["rm", "marker"]).expect_success();
    wait::until_true("the mount has reported its open file", COMMAND_DEADLINE, || cluster.fsck(&[]).deleted_blobs == 0);
    program.run("exclusive = open('exclusive', 'xb', 0); append(exclusive, 4 * ROW)");
    let stop = cluster.scratch_dir("signals").join("stop");
    program.run("busy = open('busy', 'wb', 0); append(busy, 32 * ROW)");
    program
        .run(&format!("thread = threading.Thread(target=stream, args=(busy, '{}')); thread.start()", stop.display()));

    paused.process().signal(Signal::SIGSTOP);
    fs::write(&stop, "").unwrap();
    cluster.run(&["rm", "deleted"]).expect_success();
    wait_out_outage();
    let created = File::create_new(other.path().join("exclusive"));
    paused.process().signal(Signal::SIGCONT);
    assert_eq!(created.expect_err("the name should still be reserved").kind(), ErrorKind::AlreadyExists);

    let copy = cluster.scratch_dir("copies").join("deleted");
    program.run(&format!("open('{}', 'wb', 0).write(reader.readall())", copy.display()));
    assert!(fs::read(copy).unwrap() == content, "the deleted file differs");
    program.run(&format!("thread.join(); finish(exclusive, '{0}'); finish(busy, '{0}')", other.path().display()));
}

#[test]
fn s66_disconnected_mount_keeps_open_files_and_new_writes() {
    if !fuse::is_usable() {
        return;
    }
    in_private_network(|| {
        let cluster = DevCluster::start(ClusterOptions::small().mounted());
        let mut log = OpenFile::start(&cluster.mount_path(), "log", ROW_BYTES);
        let idle = OpenFile::start(&cluster.mount_path(), "idle", ROW_BYTES);
        let set_link = |state| {
            CommandOutput::run(Command::new("ip").args(["link", "set", "lo", state]), COMMAND_DEADLINE)
                .expect_success();
        };
        set_link("down");
        log.append(ROW_BYTES);
        wait_out_outage();
        log.append(ROW_BYTES);
        set_link("up");
        wait_ready(&cluster);
        let second = cluster.mount("second");
        log.finish(second.path());
        idle.finish(second.path());
    });
}

#[test]
fn s66_a_killed_mount_releases_its_reserved_names_without_the_timeout() {
    if !fuse::is_usable() {
        return;
    }
    let cluster = DevCluster::start(ClusterOptions::small().secure().mounted());
    let key = cluster.credentials("administrator");
    let other = cluster.mount_with("other", &["--access-key", key.to_str().unwrap()]);
    let _reserved = File::create_new(cluster.mount_path().join("lock")).unwrap();
    let create = || File::create_new(other.path().join("lock"));
    assert_eq!(create().expect_err("the name should be reserved").kind(), ErrorKind::AlreadyExists);
    cluster.kill("mount");
    wait::until_true("the name is free", COMMAND_DEADLINE, || create().is_ok());
}
