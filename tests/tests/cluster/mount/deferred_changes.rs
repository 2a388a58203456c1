//! Goal: deferred attribute changes apply exactly once, are durable on request, and are never lost silently.
//! Deletions are not deferred.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use cairn_fs::client::{Client, ClientOptions};
use cairn_proto::records::{Attributes, Key};
use cairn_tests::bare_cluster::{BareCluster, DaemonMode};
use cairn_tests::binary::cairn_binary;
use cairn_tests::{COMMAND_DEADLINE, ClusterOptions, CommandOutput, DevCluster, Mount, TwoMounts, fuse, tools, wait};
use nix::sys::signal::Signal;
use tokio::runtime::Runtime;

/// Well above a mount's request deadline of 30 s.
const OUTAGE_DEADLINE: Duration = Duration::from_mins(2);

/// Script that changes more files than fit in one Raft command, deletes all but one, then syncs the directory.
const CHANGE: &str = "set -e; for n in $(seq 300); do echo $n > f$n; done
    chmod 640 f*; mv -f f7 kept; rm f*; touch -d @1000000000 kept; sync .";

#[test]
fn s65_changes_survive_killed_mount_after_directory_sync() {
    if !fuse::is_usable() {
        return;
    }
    let cluster = DevCluster::start(ClusterOptions::small().mounted());
    let mount = cluster.mount("second");
    tools::shell(CHANGE, mount.path(), tools::BULK_DEADLINE).expect_success();
    mount.process().kill();
    assert_eq!(cluster.run(&["ls"]).expect_success().text(), "kept\n");
    let kept = cluster.mount_path().join("kept");
    assert_eq!(fs::read_to_string(&kept).unwrap(), "7\n");
    let kept = fs::metadata(&kept).unwrap();
    let changed = kept.modified().unwrap().duration_since(std::time::UNIX_EPOCH).unwrap();
    assert_eq!((kept.permissions().mode() & 0o7777, changed.as_secs()), (0o640, 1_000_000_000));
}

#[test]
fn s65_deletion_spares_what_another_mount_writes_after_it() {
    let Some(mounts) = TwoMounts::start() else { return };
    mounts.run(
        r#"
for name in map(str, range(20)):
    write(name, b"old")
    os.unlink(f"{there}/{name}")
    write(name, b"new", "ab")
    assert stored(name) == b"new", name
"#,
    );
}

fn chmod(path: &Path, mode: u32) {
    fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
}

/// Waits until the mount's watch is connected. Before that it defers nothing.
fn wait_until_deferring(mount: &Mount) {
    wait::until_true("the mount's watch is connected", COMMAND_DEADLINE, || {
        mount.read_log().contains("watch connected")
    });
}

/// Creates files and returns a mount that has their entries cached, so that changing them needs no request.
fn mount_with_cached(cluster: &DevCluster, names: &[&str]) -> Mount {
    let source = cluster.scratch_dir("source").join("file");
    fs::write(&source, "contents").unwrap();
    chmod(&source, 0o644);
    for name in names {
        cluster.run(&["put", source.to_str().unwrap(), name]).expect_success();
    }
    let mount = cluster.mount("deferring");
    wait_until_deferring(&mount);
    // The commit opens the client session, and advances the log so that later responses can be cached.
    tools::shell("echo x > first; ls -l", mount.path(), COMMAND_DEADLINE).expect_success();
    mount
}

/// Crashes the master after it has applied a mount's `chmod 600`, and keeps it down beyond the mount's deadline.
/// Another client then sets the mode to 640 before the mount reconnects. Returns the result of the next `fsync` of the
/// directory.
fn lose_response_to_chmod(mut cluster: BareCluster, loses_session: bool) -> io::Result<()> {
    cluster.add_node("node-1", DaemonMode::Cairn);
    cluster.add_node("node-2", DaemonMode::Cairn);
    cluster.start_with_failpoint("master-1", "request-carried-out");
    cluster.start_all();
    let masters = cluster.addresses().join(",");
    let ready = ["ready", "--wait", "--masters", &masters];
    CommandOutput::run(Command::new(cairn_binary()).args(ready), COMMAND_DEADLINE).expect_success();
    let mount = Mount::start(
        &cluster.root().join("mount"),
        &masters,
        &[super::request_deadline::SHORT_DEADLINE],
        &cluster.root().join("mount.log"),
    );
    wait_until_deferring(&mount);
    let path = mount.path().join("file");
    wait::until_true("the file is written", COMMAND_DEADLINE, || fs::write(&path, "contents").is_ok());

    cluster.arm("master-1");
    chmod(&path, 0o600);
    wait::until_true("the mount's first request times out", OUTAGE_DEADLINE, || {
        mount.read_log().contains("cannot send deferred changes to the masters")
    });
    mount.process().signal(Signal::SIGSTOP);
    cluster.start("master-1");
    let (runtime, key) = (Runtime::new().unwrap(), Key::try_from("file").unwrap());
    let connect = || runtime.block_on(Client::connect(ClientOptions::new(cluster.addresses(), "test"))).ok();
    let other = wait::until("the master is back", COMMAND_DEADLINE, connect);
    let stored = || runtime.block_on(other.entry(&key)).unwrap().unwrap();
    let entry = stored();
    assert_eq!(entry.attributes.mode, 0o600, "the master should have applied the change before it crashed");
    if loses_session {
        let sessions = || runtime.block_on(other.status()).unwrap().sessions;
        wait::until_true("the mount's session expires", OUTAGE_DEADLINE, || sessions() == 0);
    }
    runtime.block_on(other.set_attributes(&key, entry.blob, Attributes { mode: 0o640, ..entry.attributes })).unwrap();
    let log_length = mount.read_log().len();
    mount.process().signal(Signal::SIGCONT);
    // Until the mount has noticed the end of the outage, a request may fail immediately.
    wait::until_true("the mount reconnects", COMMAND_DEADLINE, || {
        mount.read_log()[log_length..].contains("watch connected")
    });

    let synced = File::open(mount.path()).unwrap().sync_all();
    assert_eq!(stored().attributes.mode, 0o640, "the change was applied twice");
    wait::until_true("the mount shows the mode", COMMAND_DEADLINE, || {
        fs::metadata(&path).unwrap().mode() & 0o777 == 0o640
    });
    synced
}

#[test]
#[ignore = "extends s65_change_applies_once_after_lost_response_and_expired_session"]
fn s65_change_applies_once_after_lost_response() {
    if !fuse::is_usable() {
        return;
    }
    lose_response_to_chmod(BareCluster::with_masters(1, "1+1", DaemonMode::Cairn), false).unwrap();
}

#[test]
fn s65_change_applies_once_after_lost_response_and_expired_session() {
    if !fuse::is_usable() {
        return;
    }
    let cluster = BareCluster::with_masters(1, "1+1", DaemonMode::Cairn);
    let timing = ["session_timeout", "open_file_timeout"].map(|key| (key.to_owned(), "5s".into()));
    cluster.configure("master-1", "timing", toml::Table::from_iter(timing));
    let synced = lose_response_to_chmod(cluster, true);
    assert_eq!(synced.unwrap_err().kind(), io::ErrorKind::TimedOut, "fsync should report an unknown outcome");
}

#[test]
fn s43_umount_reports_lost_deferred_changes() {
    if !fuse::is_usable() {
        return;
    }
    let cluster = DevCluster::start(ClusterOptions::small());
    let mut mount = mount_with_cached(&cluster, &["private"]);
    cluster.freeze("master-1");
    chmod(&mount.path().join("private"), 0o600);
    let refused = cluster.run(&["umount", mount.path().to_str().unwrap()]).expect_code(1);
    assert_eq!(mount.wait_end(COMMAND_DEADLINE).code(), Some(1));
    for output in [refused.stderr, mount.read_log()] {
        assert!(output.contains("private: cannot change the file's attributes"), "{output}");
    }
}

#[test]
fn s65_fsync_of_a_file_waits_for_its_attributes_and_reports_their_loss() {
    if !fuse::is_usable() {
        return;
    }
    let cluster = DevCluster::start(ClusterOptions::small());
    let mount = mount_with_cached(&cluster, &["read", "written"]);
    let reader = File::open(mount.path().join("read")).unwrap();
    let writer = File::options().append(true).open(mount.path().join("written")).unwrap();
    // Both syncs can only succeed after the master has resumed.
    for (file, key) in [(&reader, "read"), (&writer, "written")] {
        cluster.freeze("master-1");
        file.set_permissions(Permissions::from_mode(0o600)).unwrap();
        std::thread::scope(|scope| {
            let sync = scope.spawn(|| file.sync_all());
            let early = wait::within(Duration::from_millis(500), || sync.is_finished().then_some(()));
            cluster.thaw("master-1");
            assert_eq!(early, None, "fsync of {key} returned without the masters");
            sync.join().unwrap().unwrap();
        });
        assert_eq!(stored_mode(&cluster, key), "0600");
    }

    // The mount acknowledges this change although the file has been renamed at the masters.
    cluster.run(&["mv", "written", "moved"]).expect_success();
    writer.set_permissions(Permissions::from_mode(0o640)).and_then(|()| writer.sync_all()).unwrap();
    assert_eq!(stored_mode(&cluster, "moved"), "0640");

    cluster.run(&["rm", "read"]).expect_success();
    reader.set_permissions(Permissions::from_mode(0o640)).and_then(|()| reader.sync_all()).unwrap_err();
}

fn stored_mode(cluster: &DevCluster, key: &str) -> String {
    let stat: serde_json::Value = cluster.run(&["stat", key, "--json"]).expect_success().json();
    stat["mode"].as_str().unwrap().to_owned()
}
