//! Goal: a cluster under load survives a rolling upgrade from an earlier release, and a rolling downgrade.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use cairn_tests::binary::{cairn_binary, profile_directory, workspace_root};
use cairn_tests::workload::{self, SourceFile};
use cairn_tests::{CommandOutput, StopOnDrop, fuse, wait};

/// The release that wrote `formats/1`.
const EARLIER_RELEASE: &str = "b327958";
/// Environment variable with the path of the binary to use instead. `make compat` names the previous release.
const EARLIER_BINARY_VARIABLE: &str = "CAIRN_OTHER";
const BUILD_DEADLINE: Duration = Duration::from_hours(1);
const DEADLINE: Duration = Duration::from_mins(3);
/// Three full rows, of which a relay gets two.
const FILE_BYTES: u64 = 800_000;
/// Exit code of `cairn dev start` if the daemon is not ready in time.
const NOT_READY: i32 = 5;

/// Returns the binary of the earlier release, and builds it from the Git history if necessary.
fn earlier_binary() -> PathBuf {
    if let Some(named) = std::env::var_os(EARLIER_BINARY_VARIABLE) {
        return named.into();
    }
    let target = profile_directory().with_file_name(format!("earlier-{EARLIER_RELEASE}"));
    let program = target.join("release/cairn");
    if !program.exists() {
        let script = "set -e; mkdir -p \"$0/source\"; git archive \"$1\" | tar -x -C \"$0/source\"; cd \"$0/source\"
            exec cargo build --release --locked -p cairn-fs --bin cairn";
        let mut build = Command::new("bash");
        // `git archive` includes only the current directory.
        build.args(["-c", script]).arg(&target).arg(EARLIER_RELEASE).current_dir(workspace_root());
        build.env("CARGO_TARGET_DIR", &target).env("CARGO_PROFILE_RELEASE_LTO", "off");
        build.env("CARGO_PROFILE_RELEASE_OPT_LEVEL", "0").env("CARGO_PROFILE_RELEASE_DEBUG", "0");
        CommandOutput::run(&mut build, BUILD_DEADLINE).expect_success();
    }
    program
}

struct Cluster<'a> {
    dir: &'a Path,
}

impl Drop for Cluster<'_> {
    fn drop(&mut self) {
        if thread::panicking() {
            fuse::notice(&self.dev(&cairn_binary(), &["stop"]).to_string());
        }
    }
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
        let dir = self.dir.to_str().expect("the test directory's path is UTF-8");
        self.run(program, &[&["dev"], arguments, &["--dir", dir]].concat())
    }

    /// Stops a daemon gracefully and starts it with `program`.
    #[track_caller]
    fn restart(&self, daemon: &str, program: &Path) -> CommandOutput {
        let pid = std::fs::read_to_string(self.dir.join("run").join(format!("{daemon}.pid"))).unwrap();
        let pid = pid.split_whitespace().next().unwrap();
        let stop = format!("kill -TERM {pid}; while kill -0 {pid} 2>/dev/null; do sleep 0.05; done");
        CommandOutput::run(Command::new("bash").args(["-c", &stop]), DEADLINE).expect_success();
        self.dev(program, &["start", daemon])
    }

    /// Restarts a daemon with `program` and waits until the cluster is ready.
    #[track_caller]
    fn switch_binary(&self, daemon: &str, program: &Path) {
        let mut started = self.restart(daemon, program);
        // Masters of b327958 keep a node suspect if it responds to a heartbeat before it joins. The guide's workaround
        // is another restart.
        let has_earlier_masters = daemon.starts_with("node") && program == cairn_binary();
        if has_earlier_masters && started.code() == Some(NOT_READY) {
            started = self.restart(daemon, program);
        }
        started.expect_success();
        self.run(&cairn_binary(), &["ready", "--wait", "--timeout", "60s"]).expect_success();
    }

    /// Waits until `status` shows the version of `program` for every daemon.
    fn wait_for_version(&self, program: &Path) {
        let line = self.run(program, &["--version"]).expect_success().text();
        let version = line.trim().strip_prefix("cairn ").unwrap();
        wait::until_true(&format!("all daemons report {version}"), DEADLINE, || {
            let status: serde_json::Value = self.run(program, &["status", "--json"]).json();
            let mut daemons = ["masters", "nodes"].into_iter().flat_map(|kind| status[kind].as_array().unwrap());
            daemons.all(|daemon| daemon["version"] == version)
        });
    }

    fn get(&self, program: &Path, file: &SourceFile) {
        let copy = self.dir.join(format!("got-{}", file.name));
        self.run(program, &["get", &file.name, copy.to_str().unwrap()]).expect_success();
        assert_eq!(std::fs::read(&copy).unwrap(), std::fs::read(&file.path).unwrap(), "{}", file.name);
        std::fs::remove_file(copy).unwrap();
    }
}

#[test]
#[ignore = "needs another release"]
fn rolling_upgrade_and_downgrade_succeed_under_load() {
    let earlier = earlier_binary();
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
        // A client of each release writes files, and a client of the other release reads them.
        let clients = [(&earlier, &now), (&now, &earlier)].map(|(writer, reader)| {
            let (cluster, source, stop, written) = (&cluster, &source, &stop, &written);
            scope.spawn(move || {
                let mut files = Vec::new();
                while !stop.load(Ordering::Relaxed) {
                    let number = written.fetch_add(1, Ordering::Relaxed);
                    let file = workload::random_file(source, &format!("file-{number}"), FILE_BYTES, number);
                    let mut put = vec!["put", file.path.to_str().unwrap()];
                    if *writer == cairn_binary() && number.is_multiple_of(2) {
                        put.extend(["--write-path", "relay"]);
                    }
                    cluster.run(writer, &put).expect_success();
                    cluster.get(reader, &file);
                    files.push(file);
                }
                files
            })
        });
        let stopping = StopOnDrop(&stop);
        let switch_all = |program: &Path| names.iter().for_each(|name| cluster.switch_binary(name, program));
        switch_all(&now);
        cluster.wait_for_version(&now);
        fuse::notice("all daemons are upgraded");
        switch_all(&earlier);
        drop(stopping);
        for client in clients {
            for file in client.join().unwrap() {
                cluster.get(&earlier, &file);
            }
        }
    });
    // A write during a node's restart leaves a hole, which fsck reports until it is repaired.
    wait::until_true("all repairs have finished", DEADLINE, || {
        cluster.run(&earlier, &["status", "--json"]).json::<serde_json::Value>()["pending_repairs"] == 0
    });
    cluster.run(&earlier, &["fsck"]).expect_success();
    cluster.dev(&earlier, &["stop"]).expect_success();
}

#[test]
#[ignore = "needs another release"]
fn first_queue_serves_earlier_clients_and_ends_upgrade_and_downgrade() {
    let (earlier, now) = (earlier_binary(), cairn_binary());
    let root = tempfile::Builder::new().prefix("upgrade-").tempdir_in(profile_directory()).unwrap();
    let dir = root.path().join("dev");
    let cluster = Cluster { dir: &dir };
    cluster.dev(&earlier, &["--daemon", "--masters", "1", "--nodes", "6"]).expect_success();
    cluster.switch_binary("master-1", &now);
    cluster.run(&now, &["queue", "create", "q", "in-*"]).expect_success();
    for (name, bytes) in [("in-large", FILE_BYTES), ("in-small", 10), ("in-removed", 10), ("other", 10)] {
        let file = workload::random_file(root.path(), name, bytes, bytes);
        cluster.run(&earlier, &["put", file.path.to_str().unwrap()]).expect_success();
    }
    cluster.run(&earlier, &["rm", "in-removed"]).expect_success();

    let refused = cluster.restart("master-1", &earlier);
    assert!(!refused.succeeded() && refused.to_string().contains("format"), "{refused}");
    cluster.dev(&now, &["start", "master-1"]).expect_success();
    cluster.run(&now, &["ready", "--wait", "--timeout", "60s"]).expect_success();
    let (runs, script) = (root.path().join("runs"), r#"echo "$CAIRN_KEY $(wc -c)" >>"$0""#);
    let worker = ["queue", "run", "q", "--until-empty", "--", "sh", "-c", script, runs.to_str().unwrap()];
    cluster.run(&now, &worker).expect_success();
    let runs = std::fs::read_to_string(runs).unwrap();
    let mut runs: Vec<&str> = runs.lines().collect();
    runs.sort_unstable();
    assert_eq!(runs, [&format!("in-large {FILE_BYTES}"), "in-small 10"]);
    cluster.dev(&now, &["stop"]).expect_success();
}
