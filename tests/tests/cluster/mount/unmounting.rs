//! Goal: an unmount cuts off no program unless it is forced, and a forced one ends promptly and lists its losses.

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use cairn_tests::{COMMAND_DEADLINE, ClusterOptions, CommandOutput, DevCluster, Mount, fuse, tools, wait};
use nix::sys::signal::Signal;
use nix::unistd::Uid;
use serde_json::Value;

/// Shorter than the deadline of a request.
const FORCE_DEADLINE: Duration = Duration::from_secs(20);

/// Script that uses a detached mount, first as a working directory and then through a bind mount.
const USERS_SCRIPT: &str = r#"
    top=$PWD; mkdir m bound
    start() { : > log; cairn mount m > log 2>&1 & server=$!; until grep -q '^mounted at' log; do sleep 0.1; done; }
    unmount() { cairn umount "$top/m" 2>&1 | grep -o '^detached\|^unmounted'; }
    start; cd m; unmount; echo one > f; cd "$top"; wait $server
    start; mount --bind m bound; unmount; echo two >> bound/f; umount bound; wait $server
    start; cat m/f; unmount; wait $server"#;

/// Program that has the files `synced`, `written` and `mapped` open. It syncs `written` for each line of its input.
const WRITER: &str = r#"
import mmap, os, sys
synced, written, mapped = (open(name, "w+b", buffering=0) for name in ("synced", "written", "mapped"))
for file in (synced, mapped):
    file.write(b"none")
    os.fsync(file)
written.write(b"data")
pages = mmap.mmap(mapped.fileno(), 4)
pages[:] = b"data"
print(flush=True)
for _ in sys.stdin:
    os.fsync(written)
"#;

fn cluster() -> Option<DevCluster> {
    if !fuse::is_usable() || !Uid::effective().is_root() {
        fuse::notice("skipped: bind mounts and umount -f need root and FUSE");
        return None;
    }
    Some(DevCluster::start(ClusterOptions::small()))
}

fn mount_with_writer(cluster: &DevCluster, name: &str) -> (Mount, Child) {
    let mount = cluster.mount_with(name, &["--prefix", &format!("{name}/")]);
    let mut command = Command::new("python3");
    command.args(["-Ic", WRITER]).current_dir(mount.path()).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut writer = command.spawn().unwrap();
    assert!(BufReader::new(writer.stdout.take().unwrap()).lines().next().is_some(), "the writer failed");
    (mount, writer)
}

fn start_sync(mount: &Mount, writer: &mut Child) {
    writer.stdin.as_mut().unwrap().write_all(b"\n").unwrap();
    wait::until_true("fsync waits", COMMAND_DEADLINE, || fuse::waiting_requests(mount.path()) > 0);
}

fn force(cluster: &DevCluster, mount: &Mount) -> CommandOutput {
    CommandOutput::run(cluster.cairn(&["umount", "--force"]).arg(mount.path()), FORCE_DEADLINE)
}

#[track_caller]
fn assert_lists_loss(output: &str) {
    let (_, list) = output.split_once("some changes were not committed").expect(output);
    assert!(list.contains("written: ") && !list.contains("synced: "), "{output}");
}

#[test]
fn s43_detached_mount_serves_working_directories_and_bind_mounts() {
    let Some(cluster) = cluster() else { return };
    let output = tools::shell_in_namespace(USERS_SCRIPT, &cluster.scratch_dir("work"), &cluster).expect_success();
    assert_eq!(output.text(), "detached\ndetached\none\ntwo\nunmounted\n");
}

#[test]
#[ignore = "extends s43_open_files_are_stored_after_force_or_the_end_of_a_login_session"]
fn s43_forced_unmount_lists_its_losses_while_requests_or_the_last_commits_wait() {
    let Some(cluster) = cluster() else { return };
    let [mut syncing, mut aborted, stopping] = ["a", "b", "c"].map(|name| mount_with_writer(&cluster, name));
    cluster.freeze("master-1");
    stopping.0.process().signal(Signal::SIGTERM);

    start_sync(&aborted.0, &mut aborted.1);
    // The command may report a busy mount, which the mount's process then detaches.
    let _ = CommandOutput::run(Command::new("umount").arg("-f").arg(aborted.0.path()), FORCE_DEADLINE);

    start_sync(&syncing.0, &mut syncing.1);
    assert_lists_loss(&force(&cluster, &syncing.0).expect_code(1).stderr);

    wait::until_true("the last commits begin", COMMAND_DEADLINE, || stopping.0.read_log().contains("still open"));
    let forced = force(&cluster, &stopping.0).expect_code(1).stderr;
    assert!(forced.contains("mapped: "), "{forced}");

    for (mut mount, mut writer) in [syncing, aborted, stopping] {
        assert_eq!(mount.wait_end(FORCE_DEADLINE).code(), Some(1));
        assert_lists_loss(&mount.read_log());
        assert!(!fuse::is_mounted(mount.path()));
        writer.wait().unwrap();
    }
}

#[test]
fn s43_open_files_are_stored_after_force_or_the_end_of_a_login_session() {
    let Some(cluster) = cluster() else { return };
    let [forced, signalled] = ["a", "b"].map(|name| mount_with_writer(&cluster, name));
    signalled.0.process().signal(Signal::SIGTERM);
    signalled.0.process().signal(Signal::SIGHUP);
    assert_lists_loss(&force(&cluster, &forced.0).expect_code(1).stderr);
    for (mut mount, mut writer) in [forced, signalled] {
        assert_eq!(mount.wait_end(COMMAND_DEADLINE).code(), Some(1), "{}", mount.read_log());
        writer.wait().unwrap();
        let _ = force(&cluster, &mount).expect_code(3);
    }
    assert_eq!(cluster.run(&["cat", "a/mapped", "b/mapped"]).expect_success().text(), "none".repeat(2));
    let status: Value = cluster.run(&["status", "--json"]).json();
    for saved in status["unfinished_versions"]["first"].as_array().unwrap() {
        let [key, at] = ["key", "at"].map(|field| saved[field].as_str().unwrap());
        cluster.run(&["revert", key, "--at", at]).expect_success();
    }
    let stored = cluster.run(&["cat", "a/written", "a/mapped", "b/written", "b/mapped"]).expect_success();
    assert_eq!(stored.text(), "data".repeat(4));
}
