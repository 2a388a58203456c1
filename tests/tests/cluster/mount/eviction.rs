//! Goal: a frozen client loses its session by eviction or in time, and replaces no other client's work afterwards.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use cairn_tests::bare_cluster::{BareCluster, DaemonMode};
use cairn_tests::binary::cairn_binary;
use cairn_tests::{COMMAND_DEADLINE, ClusterOptions, CommandOutput, DevCluster, Mount, fuse, wait};
use nix::sys::signal::Signal;
use serde_json::{Value, json};

/// Runs each line of its input as a JSON string of statements, and then prints a line.
const INTERPRETER: &str = r#"
import errno, fcntl, json, os, sys
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor, wait
def create(name: str, data: bytes = b"") -> int:
    handle = os.open(name, os.O_RDWR | os.O_CREAT | os.O_APPEND)
    os.write(handle, data)
    return handle
def synced(name: str) -> int:
    handle = create(name, b"old")
    os.fsync(handle)
    return handle
def fails(call: Callable[..., object], *arguments: object) -> None:
    try:
        call(*arguments)
    except OSError as error:
        assert error.errno == errno.EIO, error
    else:
        raise AssertionError(f"{call}{arguments} succeeded")
os.chdir(sys.argv[1])
for line in sys.stdin:
    exec(json.loads(line))
    print(flush=True)
"#;

/// A process that keeps files open. The test cannot: each command that it starts would flush them on the frozen mount.
struct Program<'a> {
    python: Child,
    mount: &'a Mount,
}

impl<'a> Program<'a> {
    fn start(mount: &'a Mount) -> Self {
        let mut python = Command::new("python3");
        python.args(["-c", INTERPRETER]).arg(mount.path()).stdin(Stdio::piped()).stdout(Stdio::piped());
        Self { python: python.spawn().unwrap(), mount }
    }

    #[track_caller]
    fn run(&mut self, statements: &str) {
        writeln!(self.python.stdin.as_mut().unwrap(), "{}", json!(statements)).unwrap();
        let length = BufReader::new(self.python.stdout.as_mut().unwrap()).read_line(&mut String::new()).unwrap();
        assert_eq!(length, 1, "{statements} failed; the mount's log:\n{}", self.mount.read_log());
    }
}

impl Drop for Program<'_> {
    fn drop(&mut self) {
        self.mount.process().signal(Signal::SIGCONT);
        self.python.kill().and_then(|()| self.python.wait()).unwrap();
    }
}

fn freeze(mount: &Mount) {
    mount.process().signal(Signal::SIGSTOP);
    mount.process().wait_stopped(COMMAND_DEADLINE);
}

fn listed(cluster: &DevCluster, mount: &Mount) -> Option<Value> {
    let list: Value = cluster.run(&["client", "list", "--json"]).expect_success().json();
    let purpose = format!("mount {}", mount.path().display());
    list["clients"].as_array().unwrap().iter().find(|client| client["purpose"] == purpose).cloned()
}

fn has_line(log: &str, parts: &[&str]) -> bool {
    log.lines().any(|line| parts.iter().all(|part| line.contains(part)))
}

fn stored(cluster: &DevCluster, key: &str) -> String {
    cluster.run(&["cat", key]).expect_success().text()
}

/// Returns the contents of the version of `key` that has `end`.
fn kept(run: &dyn Fn(&[&str]) -> CommandOutput, key: &str, end: &str) -> String {
    let listed = run(&["versions", key, "--json"]).expect_success().text();
    let version = listed.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()).find(|it| it["end"] == end);
    run(&["cat", key, "--at", version.expect(&listed)["at"].as_str().unwrap()]).expect_success().text()
}

/// Starts a cluster in which the session of a silent mount ends after `open_file_timeout`.
fn impatient_cluster(open_file_timeout: &str) -> (BareCluster, Mount) {
    let mut cluster = BareCluster::with_masters(1, "1+0", DaemonMode::Cairn);
    let timing = [("session_timeout", "2s"), ("open_file_timeout", open_file_timeout)];
    let timing = timing.map(|(key, value)| (key.to_owned(), value.into()));
    cluster.configure("master-1", "timing", toml::Table::from_iter(timing));
    cluster.add_node("node-1", DaemonMode::Cairn);
    cluster.start_all();
    cluster.run(&["ready", "--wait"]).expect_success();
    let (root, masters) = (cluster.root(), cluster.addresses().join(","));
    let mount = Mount::start(&root.join("frozen"), &masters, &[], &root.join("frozen.log"));
    (cluster, mount)
}

/// Freezes `mount` until its session has ended.
fn sleep_through_timeout(cluster: &BareCluster, mount: &Mount) {
    freeze(mount);
    wait::until_true("the session ends", COMMAND_DEADLINE, || {
        !cluster.run(&["client", "list"]).expect_success().text().contains("frozen")
    });
}

#[test]
fn s100_mount_that_has_slept_commits_what_it_still_has() {
    if !fuse::is_usable() {
        return;
    }
    let (cluster, mount) = impatient_cluster("4s");
    let run = |arguments: &[&str]| cluster.run(arguments);
    let mut program = Program::start(&mount);
    program.run(
        "log, large = synced('log'), create('large', b'x' * 3_000_000)
os.write(log, b' before')
rerun = os.open('rerun', os.O_WRONLY | os.O_CREAT | os.O_TRUNC)
os.write(rerun, b'first run')",
    );
    sleep_through_timeout(&cluster, &mount);
    fs::write(cluster.root().join("source"), "second run").unwrap();
    run(&["put", "source", "rerun"]).expect_success();
    mount.process().signal(Signal::SIGCONT);
    program.run(
        "for handle in log, large: os.write(handle, b' after'); os.close(handle)
assert ThreadPoolExecutor(1).submit(os.close, rerun).exception().errno == errno.ESTALE",
    );
    let contents = ["log", "large", "rerun"].map(|key| run(&["cat", key]).expect_success().text());
    assert!(
        contents == ["old before after", &("x".repeat(3_000_000) + " after"), "second run"],
        "{}",
        mount.read_log()
    );
    assert_eq!(kept(&run, "rerun", "refused"), "first run");

    // Another client may have taken the lock and relied on the last commit.
    program.run("locked = synced('locked'); fcntl.flock(locked, fcntl.LOCK_EX); os.write(locked, b' new')");
    sleep_through_timeout(&cluster, &mount);
    mount.process().signal(Signal::SIGCONT);
    program.run("fails(os.fsync, locked)");
    assert_eq!([run(&["cat", "locked"]).text(), kept(&run, "locked", "unfinished")], ["old", "old new"]);
}

#[test]
fn s100_evicted_mount_commits_nothing_from_its_old_session() {
    if !fuse::is_usable() {
        return;
    }
    let cluster = DevCluster::start(ClusterOptions::small());
    let mount = cluster.mount("frozen");
    let mut program = Program::start(&mount);
    program.run(
        "idle, appended, cut = synced('idle'), synced('appended'), synced('cut')
os.write(appended, b'stale')
os.ftruncate(cut, 0)
lost = [appended, cut, create('empty'), create('inline', b'stale'), create('large', b'x' * 3_000_000)]",
    );
    let keys = ["appended", "cut", "empty", "inline", "large"];
    let client = wait::until("a heartbeat lists the open writes", COMMAND_DEADLINE, || {
        listed(&cluster, &mount).filter(|client| client["open_write_keys"] == json!(keys))
    });
    assert!(client["version"].as_str().unwrap().starts_with(cairn_proto::VERSION), "{client}");
    freeze(&mount);

    let session = client["session"].to_string();
    let preview = cluster.run(&["client", "evict", &session]).expect_code(2);
    assert!(keys.iter().all(|key| preview.text().contains(key)) && preview.stderr.contains("--yes"), "{preview}");
    let evict = ["client", "evict", client["host"].as_str().unwrap(), "--yes", "--json"];
    let report: Value = cluster.run(&evict).expect_success().json();
    assert_eq!((&report["evicted"], &report["clients"][0]["open_writes"]), (&json!(true), &json!(keys.len())));
    assert!(has_line(&cluster.log("master-1"), &["an administrator's command", "evict client", &session, "frozen"]));
    cluster.kill("master-1");
    cluster.restart_daemons(&["master-1"]);
    assert_eq!(cluster.run(&["client", "evict", &session, "--yes"]).code(), Some(3));

    mount.process().signal(Signal::SIGCONT);
    wait::until_true("the mount reports the losses of the idle program", COMMAND_DEADLINE, || {
        cluster.run(&["status", "--json"]).json::<Value>()["lost_writes"][0]["count"] == keys.len()
    });
    program
        .run("for handle in lost: fails(os.write, handle, b'more'); fails(os.fsync, handle); fails(os.close, handle)");
    assert_eq!(cluster.run(&["ls"]).expect_success().text(), "appended\ncut\nidle\n");
    let saved = ["appended", "inline", "large"].map(|key| kept(&|arguments| cluster.run(arguments), key, "unfinished"));
    assert!(saved == ["oldstale".to_owned(), "stale".to_owned(), "x".repeat(3_000_000)], "the data was not saved");
    program.run("os.write(idle, b'new'); os.close(idle); os.close(create('appended', b'new'))");
    assert_eq!(["appended", "cut", "idle"].map(|key| stored(&cluster, key)), ["oldnew", "old", "oldnew"]);
    assert_ne!(listed(&cluster, &mount).unwrap()["session"], client["session"]);
}

#[test]
fn s100_unlinked_file_passes_no_old_data_to_its_link() {
    if !fuse::is_usable() {
        return;
    }
    let cluster = DevCluster::start(ClusterOptions::small());
    let mount = cluster.mount_with("linking", &["-o", "hardlinks=copy"]);
    let mut program = Program::start(&mount);
    program.run("first = synced('first'); os.link('first', 'link'); os.unlink('first'); os.write(first, b'stale')");
    let session = listed(&cluster, &mount).unwrap()["session"].to_string();
    cluster.run(&["client", "evict", &session, "--yes"]).expect_success();
    wait::until_true("the mount notices the eviction", COMMAND_DEADLINE, || mount.read_log().contains("was evicted"));
    program.run("fails(os.close, first)");
    assert_eq!(stored(&cluster, "link"), "old");
}

#[test]
fn s100_changes_that_wait_for_the_masters_end_with_the_eviction() {
    if !fuse::is_usable() {
        return;
    }
    let cluster = DevCluster::start(ClusterOptions::small());
    let mount = cluster.mount("waiting");
    wait::until_true("the mount defers changes", COMMAND_DEADLINE, || mount.read_log().contains("watch connected"));
    let mut program = Program::start(&mount);
    program.run(
        "mode, appended, cut = synced('mode'), synced('appended'), synced('cut')
os.write(appended, b'stale')
os.ftruncate(cut, 0)
lost = [appended, cut, create('inline', b'stale')]",
    );
    let session = listed(&cluster, &mount).unwrap()["session"].to_string();
    cluster.freeze("master-1");
    program.run(
        "pool = ThreadPoolExecutor(3)
syncs = [pool.submit(os.fsync, handle) for handle in lost]
assert not wait(syncs, 0.5).done
os.fchmod(mode, 0o606)",
    );
    freeze(&mount);
    cluster.kill("master-1");
    cluster.dev_start("master-1").expect_success();
    cluster.run(&["client", "evict", &session, "--yes"]).expect_success();

    mount.process().signal(Signal::SIGCONT);
    program.run("assert all(sync.exception() for sync in syncs); fails(os.fsync, mode)");
    assert_eq!(["appended", "cut"].map(|key| stored(&cluster, key)), ["old", "old"]);
    assert_eq!(cluster.run(&["stat", "inline"]).code(), Some(3));
    assert_ne!(cluster.run(&["stat", "mode", "--json"]).expect_success().json::<Value>()["mode"], "0606");
}

#[test]
fn s80_s100_eviction_releases_a_lock_and_the_log_names_its_holder() {
    if !fuse::is_usable() {
        return;
    }
    let cluster = DevCluster::start(ClusterOptions::small());
    let (mount, other) = (cluster.mount("frozen"), cluster.mount("other"));
    let mut program = Program::start(&mount);
    program.run("lock = create('first'); fcntl.flock(lock, fcntl.LOCK_EX); os.rename('first', 'renamed')");
    freeze(&mount);
    let client = listed(&cluster, &mount).unwrap();
    assert_eq!((&client["locks"], &client["lock_keys"]), (&json!(1), &json!(["renamed"])));
    let waiter = File::open(other.path().join("renamed")).unwrap();
    waiter.try_lock().unwrap_err();
    cluster.run(&["client", "evict", &client["session"].to_string(), "--yes"]).expect_success();
    waiter.try_lock().unwrap();

    mount.process().signal(Signal::SIGCONT);
    let pid = format!("pid={}", program.python.id());
    wait::until_true("the log names the file and the process", COMMAND_DEADLINE, || {
        has_line(&mount.read_log(), &["a lock was lost", "renamed", &pid, "python"])
    });
    fs::write(mount.path().join("data"), "stale").unwrap_err();
    program.run("fails(fcntl.flock, lock, fcntl.LOCK_UN)");
    fs::write(mount.path().join("data"), "new").unwrap();
    assert_eq!(stored(&cluster, "data"), "new");
}

#[test]
#[ignore = "extends s66_disconnected_mount_keeps_open_files_and_new_writes"]
fn s66_elections_do_not_restart_the_timeout_of_a_frozen_mount() {
    /// Longer than the session timeout, and half of the open file timeout.
    const TERM: Duration = Duration::from_secs(4);
    if !fuse::is_usable() {
        return;
    }
    let (mut cluster, mount) = impatient_cluster("8s");
    let masters = cluster.addresses().join(",");
    let run = |arguments: [&str; 2]| {
        let mut cairn = Command::new(cairn_binary());
        CommandOutput::run(cairn.args(arguments).args(["--masters", &masters]), COMMAND_DEADLINE).expect_success()
    };
    let mut program = Program::start(&mount);
    program.run("fcntl.flock(create('lock'), fcntl.LOCK_EX)");
    let is_locked = || run(["stat", "lock"]).text().contains("Locked");
    assert!(is_locked());
    freeze(&mount);
    for _ in 0..8 {
        if wait::within(TERM, || (!is_locked()).then_some(())).is_some() {
            return;
        }
        cluster.kill("master-1");
        cluster.start("master-1");
        run(["ready", "--wait"]);
    }
    panic!("the frozen mount still holds its lock");
}
