//! Goal: a cluster under load goes from an earlier version to this one and back, one daemon at a time.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use cairn_tests::binary::{cairn_binary, profile_directory};
use cairn_tests::workload::{self, SourceFile};
use cairn_tests::{CommandOutput, Machine, StopOnDrop, fuse};

/// The version that wrote `formats/1`.
const EARLIER: &str = "b327958";
/// Where a program of it may be, so that it need not be built.
const EARLIER_PROGRAM: &str = "CAIRN_OTHER";
const BUILD_DEADLINE: Duration = Duration::from_hours(1);
const DEADLINE: Duration = Duration::from_mins(3);
const FILE_BYTES: u64 = 500_000;
/// Exit code of a start that the masters did not count in time.
const NOT_READY: i32 = 5;

/// Builds the earlier version from the history of this repository, once.
fn earlier_program() -> PathBuf {
    if let Some(named) = std::env::var_os(EARLIER_PROGRAM) {
        return named.into();
    }
    let target = profile_directory().with_file_name(format!("earlier-{EARLIER}"));
    let program = target.join("release/cairn");
    if !program.exists() {
        let script = "set -e; mkdir -p \"$0/source\"; git archive \"$1\" | tar -x -C \"$0/source\"; cd \"$0/source\"
            exec cargo build --release --locked -p cairn-fs --bin cairn";
        let mut build = Command::new("bash");
        // The archive has what is below the folder that it is asked for in.
        build.args(["-c", script]).arg(&target).arg(EARLIER).current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/.."));
        build.env("CARGO_TARGET_DIR", &target).env("CARGO_PROFILE_RELEASE_LTO", "off");
        build.env("CARGO_PROFILE_RELEASE_OPT_LEVEL", "0").env("CARGO_PROFILE_RELEASE_DEBUG", "0");
        CommandOutput::run(&mut build, BUILD_DEADLINE).expect_success();
    }
    program
}

struct Cluster<'a> {
    dir: &'a Path,
}

impl Cluster<'_> {
    #[track_caller]
    fn run(&self, program: &Path, arguments: &[&str]) -> CommandOutput {
        let mut command = Command::new(program);
        command.args(arguments).env("CAIRN_CONFIG", self.dir.join("cairn.toml")).env_remove("CAIRN_MASTERS");
        CommandOutput::run(&mut command, DEADLINE)
    }

    #[track_caller]
    fn dev(&self, program: &Path, arguments: &[&str]) -> CommandOutput {
        let dir = self.dir.to_str().expect("the test's folder has a plain name");
        self.run(program, &[&["dev"], arguments, &["--dir", dir]].concat())
    }

    /// Stops a daemon in order, and starts it with another program.
    #[track_caller]
    fn restart(&self, daemon: &str, program: &Path) -> CommandOutput {
        let pid = std::fs::read_to_string(self.dir.join("run").join(format!("{daemon}.pid"))).unwrap();
        let pid = pid.split_whitespace().next().unwrap();
        let stop = format!("kill -TERM {pid}; while kill -0 {pid} 2>/dev/null; do sleep 0.05; done");
        CommandOutput::run(Command::new("bash").args(["-c", &stop]), DEADLINE).expect_success();
        self.dev(program, &["start", daemon])
    }

    /// Restarts a daemon with another program, and waits for the cluster.
    #[track_caller]
    fn exchange(&self, daemon: &str, program: &Path) {
        let mut started = self.restart(daemon, program);
        // The earlier masters keep a node suspect if it answers a heartbeat before it joins. The guide has the remedy.
        let has_earlier_masters = daemon.starts_with("node") && program == cairn_binary();
        if has_earlier_masters && started.code() == Some(NOT_READY) {
            started = self.restart(daemon, program);
        }
        started.expect_success();
        self.run(&cairn_binary(), &["ready", "--wait", "--timeout", "60s"]).expect_success();
    }

    fn get(&self, program: &Path, file: &SourceFile) {
        let copy = self.dir.join(format!("got-{}", file.name));
        self.run(program, &["get", &file.name, copy.to_str().unwrap()]).expect_success();
        assert_eq!(std::fs::read(&copy).unwrap(), std::fs::read(&file.path).unwrap(), "{}", file.name);
        std::fs::remove_file(copy).unwrap();
    }
}

#[test]
#[ignore = "full size"]
fn a_loaded_cluster_is_upgraded_one_daemon_at_a_time_and_goes_back() {
    let earlier = earlier_program();
    let _machine = Machine::exclusive();
    let root = tempfile::Builder::new().prefix("upgrade-").tempdir_in(profile_directory()).unwrap();
    let (dir, source) = (root.path().join("dev"), root.path().join("source"));
    std::fs::create_dir_all(&source).unwrap();
    let cluster = Cluster { dir: &dir };
    cluster.dev(&earlier, &["--daemon", "--masters", "3", "--nodes", "6"]).expect_success();
    let now = cairn_binary();
    let names: Vec<String> =
        (1..=6).map(|n| format!("node-{n}")).chain((1..=3).map(|n| format!("master-{n}"))).collect();
    let (stop, written) = (AtomicBool::new(false), AtomicU64::new(0));
    thread::scope(|scope| {
        // A client of each version writes, and reads what the other wrote.
        let clients = [(&earlier, &now), (&now, &earlier)].map(|(writer, reader)| {
            let (cluster, source, stop, written) = (&cluster, &source, &stop, &written);
            scope.spawn(move || {
                let mut files = Vec::new();
                while !stop.load(Ordering::Relaxed) {
                    let number = written.fetch_add(1, Ordering::Relaxed);
                    let file = workload::random_file(source, &format!("file-{number}"), FILE_BYTES, number);
                    cluster.run(writer, &["put", file.path.to_str().unwrap()]).expect_success();
                    cluster.get(reader, &file);
                    files.push(file);
                }
                files
            })
        });
        let stopping = StopOnDrop(&stop);
        let exchange_all = |program: &Path| names.iter().for_each(|name| cluster.exchange(name, program));
        exchange_all(&now);
        fuse::notice("every daemon is of this version");
        exchange_all(&earlier);
        drop(stopping);
        for client in clients {
            for file in client.join().unwrap() {
                cluster.get(&earlier, &file);
            }
        }
    });
    cluster.run(&earlier, &["fsck"]).expect_success();
    cluster.dev(&earlier, &["stop"]).expect_success();
}
