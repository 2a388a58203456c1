//! Goal: no request fails during a rolling upgrade from the previous release, or during the return to it. An older
//! release is refused, and its cluster can be upgraded as a whole.

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use cairn_proto::transport::ReservedAddress;
use cairn_tests::binary::{cairn_binary, other_binary, profile_directory, workspace_root};
use cairn_tests::status::ListedKey;
use cairn_tests::workload::{self, SourceFile};
use cairn_tests::{CommandOutput, ForegroundDaemon, Mount, StopOnDrop, fuse, wait};

/// The commit of 0.6.0, the last release that is refused.
const REFUSED_RELEASE: &str = "ac021729";
/// The words that every refusal of an older peer contains.
const REFUSAL: &str = "needs release 0.7.0 or later";
const BUILD_DEADLINE: Duration = Duration::from_hours(1);
const DEADLINE: Duration = Duration::from_mins(3);
/// Three full rows, of which a relay gets two.
const FILE_BYTES: u64 = 800_000;

/// Returns `CAIRN_0_6`, or else builds 0.6.0 from the Git history.
fn refused_binary() -> PathBuf {
    let build = || {
        let mut script = Command::new(workspace_root().join("tests/compat/run"));
        let output = CommandOutput::run(script.args(["binary", REFUSED_RELEASE]), BUILD_DEADLINE);
        PathBuf::from(output.expect_success().text().trim_end())
    };
    std::env::var_os("CAIRN_0_6").map_or_else(build, PathBuf::from)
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
        let pid = fs::read_to_string(self.dir.join("run").join(format!("{daemon}.pid"))).unwrap();
        let pid = pid.split_whitespace().next().unwrap();
        let stop = format!("kill -TERM {pid}; while kill -0 {pid} 2>/dev/null; do sleep 0.05; done");
        CommandOutput::run(Command::new("bash").args(["-c", &stop]), DEADLINE).expect_success();
        self.dev(program, &["start", daemon])
    }

    /// Restarts a daemon with `program` and waits until the cluster is ready.
    #[track_caller]
    fn switch_binary(&self, daemon: &str, program: &Path) {
        self.restart(daemon, program).expect_success();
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

    fn masters(&self) -> Vec<String> {
        let config: toml::Table = fs::read_to_string(self.dir.join("cairn.toml")).unwrap().parse().unwrap();
        config["masters"].clone().try_into().unwrap()
    }

    fn get(&self, program: &Path, file: &SourceFile) {
        let copy = self.dir.join(format!("got-{}", file.name));
        self.run(program, &["get", &file.name, copy.to_str().unwrap()]).expect_success();
        assert_eq!(fs::read(&copy).unwrap(), fs::read(&file.path).unwrap(), "{}", file.name);
        fs::remove_file(copy).unwrap();
    }
}

/// Copies `file` into a new directory, links to it and renames the directory. Returns the key of the copy.
fn copy_through_mount(mount: &Path, file: &SourceFile) -> String {
    let name = format!("{}.copy", file.name);
    let (temporary, renamed) = (mount.join(format!("{name}.part")), mount.join(&name));
    fs::create_dir(&temporary).unwrap();
    let contents = fs::read(&file.path).unwrap();
    let mut copy = File::create(temporary.join("data")).unwrap();
    copy.write_all(&contents).unwrap();
    copy.sync_all().unwrap();
    drop(copy);
    symlink("data", temporary.join("link")).unwrap();
    fs::rename(temporary, &renamed).unwrap();
    assert!(fs::read(renamed.join("link")).unwrap() == contents, "{name} has other contents");
    format!("{name}/data")
}

#[test]
#[ignore = "needs another release"]
fn rolling_upgrade_and_downgrade_succeed_under_load() {
    if !fuse::is_usable() {
        return;
    }
    let earlier = other_binary();
    let root = tempfile::Builder::new().prefix("upgrade-").tempdir_in(profile_directory()).unwrap();
    let (dir, source) = (root.path().join("dev"), root.path().join("source"));
    fs::create_dir_all(&source).unwrap();
    let cluster = Cluster { dir: &dir };
    let earlier_mount = root.path().join("earlier-mount");
    fs::create_dir(&earlier_mount).unwrap();
    let mounting = ["--directories", "--mount", earlier_mount.to_str().unwrap()];
    cluster.dev(&earlier, &[&["--daemon", "--masters", "3", "--nodes", "6"], &mounting[..]].concat()).expect_success();
    let (masters, log) = (cluster.masters().join(","), root.path().join("mount.log"));
    let mount = Mount::start(&root.path().join("mount"), &masters, &["-o", "directories"], &log);
    let now = cairn_binary();
    let names: Vec<String> =
        (1..=6).map(|n| format!("node-{n}")).chain((1..=3).map(|n| format!("master-{n}"))).collect();
    let (stop, written) = (AtomicBool::new(false), AtomicU64::new(0));
    thread::scope(|scope| {
        // A command and a mount of each release write files, and a command of the other release reads them.
        let sides = [(&earlier, earlier_mount.as_path(), &now), (&now, mount.path(), &earlier)];
        let clients = sides.map(|(writer, mount, reader)| {
            let (cluster, source, stop, written) = (&cluster, &source, &stop, &written);
            scope.spawn(move || {
                let mut files = Vec::new();
                while !stop.load(Ordering::Relaxed) {
                    let number = written.fetch_add(1, Ordering::Relaxed);
                    let file = workload::random_file(source, &format!("file-{number}"), FILE_BYTES, number);
                    let mut put = vec!["put", file.path.to_str().unwrap()];
                    if number.is_multiple_of(2) {
                        put.extend(["--write-path", "relay"]);
                    }
                    cluster.run(writer, &put).expect_success();
                    cluster.get(reader, &file);
                    let key = copy_through_mount(mount, &file);
                    let copied = cluster.run(reader, &["cat", &key]).expect_success().stdout;
                    assert!(copied == fs::read(&file.path).unwrap(), "{key} has other contents");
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
    drop(mount);
    // A write during a node's restart leaves a hole, which fsck reports until it is repaired.
    wait::until_true("all repairs have finished", DEADLINE, || {
        cluster.run(&earlier, &["status", "--json"]).json::<serde_json::Value>()["pending_repairs"] == 0
    });
    cluster.run(&earlier, &["fsck"]).expect_success();
    cluster.dev(&earlier, &["stop"]).expect_success();
}

#[test]
#[ignore = "needs another release"]
fn partial_upgrade_and_downgrade_with_0_6_0_are_refused() {
    if !fuse::is_usable() {
        return;
    }
    let (old, now) = (refused_binary(), cairn_binary());
    let root = tempfile::Builder::new().prefix("upgrade-").tempdir_in(profile_directory()).unwrap();
    let dir = root.path().join("dev");
    let cluster = Cluster { dir: &dir };
    let start = ["--daemon", "--masters", "1", "--nodes", "6"];
    let [kept, refused] = ["kept", "refused"].map(|name| workload::random_file(root.path(), name, FILE_BYTES, 1));
    let assert_put_is_refused = |program: &Path| {
        let output = cluster.run(program, &["put", refused.path.to_str().unwrap()]).expect_failure();
        assert!(output.stderr.contains(REFUSAL), "{output}");
    };
    cluster.dev(&old, &start).expect_success();
    cluster.run(&old, &["put", kept.path.to_str().unwrap()]).expect_success();
    assert_put_is_refused(&now);

    cluster.dev(&old, &["stop"]).expect_success();
    cluster.dev(&now, &start).expect_success();
    assert_put_is_refused(&old);
    assert_mount_is_refused(&cluster, &old, root.path());
    assert_node_is_refused(&cluster, &old, root.path());
    let log = fs::read_to_string(dir.join("log/master-1.log")).unwrap();
    assert!(log.lines().any(|line| line.contains(REFUSAL) && line.contains("runs Cairn 0.6.0")), "{log}");

    // No feature of 0.7.0 was used, so only the raised state stops the old master.
    let output = cluster.restart("master-1", &old).expect_failure();
    assert!(output.to_string().contains("format"), "{output}");
    cluster.dev(&now, &["start", "master-1"]).expect_success();

    cluster.run(&now, &["ready", "--wait", "--timeout", "60s"]).expect_success();
    let status: serde_json::Value = cluster.run(&now, &["status", "--json"]).json();
    assert_eq!(status["nodes"].as_array().unwrap().len(), 6, "{status}");
    let listed = cluster.run(&now, &["ls", "--json"]).expect_success().json_lines::<ListedKey>();
    assert_eq!(listed.into_iter().map(|file| file.key).collect::<Vec<_>>(), ["kept"]);
    cluster.get(&now, &kept);
    cluster.run(&now, &["fsck", "--deep"]).expect_success();
    cluster.dev(&now, &["stop"]).expect_success();
}

fn assert_mount_is_refused(cluster: &Cluster<'_>, program: &Path, scratch: &Path) {
    let path = scratch.join("mount");
    fs::create_dir(&path).unwrap();
    let arguments = ["mount", path.to_str().unwrap(), "--masters", &cluster.masters().join(",")];
    let mut mount = ForegroundDaemon::spawn(program, &arguments, &scratch.join("mount.log"));
    assert!(!mount.wait_for_exit(DEADLINE).success() && mount.read_log().contains(REFUSAL), "{}", mount.read_log());
    assert!(!fuse::is_mounted(&path));
}

fn assert_node_is_refused(cluster: &Cluster<'_>, program: &Path, scratch: &Path) {
    let [listen, http] = [(); 2].map(|()| ReservedAddress::on_loopback().unwrap());
    let settings = [
        "name = 'old-node'".to_owned(),
        format!("dir = '{}'", scratch.join("node").display()),
        format!("listen = '{}'", listen.address()),
        format!("http = '{}'", http.address()),
        format!("masters = {:?}", cluster.masters()),
    ];
    let config = scratch.join("node.toml");
    fs::write(&config, settings.join("\n")).unwrap();
    let arguments = ["node", "--config", config.to_str().unwrap()];
    let node = ForegroundDaemon::spawn(program, &arguments, &scratch.join("node.log"));
    let refused = wait::within(DEADLINE, || node.read_log().contains(REFUSAL).then_some(()));
    assert!(refused.is_some(), "{}", node.read_log());
}
