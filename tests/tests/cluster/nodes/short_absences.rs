//! Goal: a node outage shorter than the repair grace period moves no chunks, and files written during the outage reach
//! full redundancy afterwards.

use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use cairn_tests::bare_cluster::{BareCluster, DaemonMode};
use cairn_tests::binary::cairn_binary;
use cairn_tests::scale::{FULL, Scale};
use cairn_tests::status::{ClusterStatus, KeyStatus};
use cairn_tests::workload::{SourceFile, checksum, random_file};
use cairn_tests::{COMMAND_DEADLINE, CommandOutput, StopOnDrop, wait};
use nix::sys::signal::Signal;

/// Time allowed for repair after the node returns. A repair that found no target is retried after a minute.
const REPAIR_DEADLINE: Duration = Duration::from_mins(3);
/// Too large to be stored inline.
const FILE_BYTES: u64 = 300_000;
const FILES: u64 = 12;
/// Layout 2+2 leaves one spare node, which would receive any rebuilt chunks.
const NODES: usize = 5;
/// Pause after each file, without which a long absence would write gigabytes.
const WRITE_PAUSE: Duration = Duration::from_millis(200);
/// Length of the outage at full size. The short run waits only until the node is considered dead.
const LONG_ABSENCE: Duration = Duration::from_mins(5);

/// Runs `cairn` against masters that use the default timeouts.
struct Cairn(String);

impl Cairn {
    #[track_caller]
    fn run(&self, arguments: &[&str]) -> CommandOutput {
        let mut command = Command::new(cairn_binary());
        CommandOutput::run(command.args(arguments).env("CAIRN_MASTERS", &self.0), COMMAND_DEADLINE)
    }

    #[track_caller]
    fn put(&self, directory: &Path, number: u64) -> SourceFile {
        let file = random_file(directory, &format!("file-{number}"), FILE_BYTES + number, number);
        self.run(&["put", file.path.to_str().unwrap()]).expect_success();
        file
    }

    #[track_caller]
    fn chunk_nodes(&self, file: &SourceFile) -> Vec<Option<String>> {
        let found: KeyStatus = self.run(&["stat", &file.name, "--json"]).expect_success().json();
        found.chunks.into_iter().map(|chunk| chunk.node).collect()
    }

    #[track_caller]
    fn status(&self) -> ClusterStatus {
        self.run(&["status", "--json"]).expect_success().json()
    }

    #[track_caller]
    fn wait_active(&self) {
        wait::until_true("every node is active", COMMAND_DEADLINE, || {
            let response = self.run(&["status", "--json"]);
            response.succeeded() && {
                let nodes = response.json::<ClusterStatus>().nodes;
                nodes.iter().filter(|node| node.state == "active").count() == NODES
            }
        });
    }
}

#[test]
#[ignore = "extends repair_waits_until_maintenance_ends"]
fn short_node_outage_moves_no_chunks() {
    let mut cluster = BareCluster::with_masters(1, "2+2", DaemonMode::Cairn);
    for number in 1..=NODES {
        cluster.add_node(&format!("node-{number}"), DaemonMode::Cairn);
    }
    cluster.start_all();
    let cairn = Cairn(cluster.addresses().join(","));
    cairn.wait_active();
    let source = cluster.root().join("source");
    std::fs::create_dir_all(&source).unwrap();
    let mut files: Vec<SourceFile> = (0..FILES).map(|number| cairn.put(&source, number)).collect();
    let before: Vec<_> = files.iter().map(|file| cairn.chunk_nodes(file)).collect();
    assert!(
        before.iter().flatten().any(|node| node.as_deref() == Some("node-3")),
        "inconclusive: node-3 holds no chunks"
    );

    let is_over = AtomicBool::new(false);
    let written = thread::scope(|scope| {
        let stop = StopOnDrop(&is_over);
        let writer = scope.spawn(|| {
            let numbers = (FILES..).take_while(|_| !is_over.load(Ordering::Relaxed));
            numbers.map(|number| cairn.put(&source, number)).inspect(|_| wait::pause(WRITE_PAUSE)).collect::<Vec<_>>()
        });
        cluster.process("node-3").expect("the node should be running").signal(Signal::SIGTERM);
        cluster.wait_end("node-3");
        let gone = Instant::now();
        wait::until_true("repair waits for the node to return", COMMAND_DEADLINE, || {
            let heal: serde_json::Value = cairn.run(&["heal", "status", "--json"]).expect_success().json();
            heal["awaited"].as_u64().expect("`awaited` should be a number") > 0
        });
        let absence = if Scale::from_environment() == FULL { LONG_ABSENCE } else { Duration::ZERO };
        wait::until_true_polling_slowly("the outage is over", 2 * LONG_ABSENCE, || gone.elapsed() >= absence);
        cluster.start("node-3");
        cairn.wait_active();
        drop(stop);
        writer.join().expect("the writer failed")
    });
    files.extend(written);

    wait::until_true("every blob has full redundancy", REPAIR_DEADLINE, || {
        let status = cairn.status();
        status.pending_repairs == 0 && status.redundancy.iter().all(|(spare, blobs)| (spare == "2") == (*blobs > 0))
    });
    for (file, before) in files.iter().zip(before) {
        assert_eq!(cairn.chunk_nodes(file), before, "{} was moved", file.name);
    }
    for file in &files {
        let read = cairn.run(&["get", &file.name, "-"]).expect_success();
        assert!(checksum(&read.stdout) == file.sum, "{} has wrong contents", file.name);
    }
}
