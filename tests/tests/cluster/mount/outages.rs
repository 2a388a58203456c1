//! Goal: a temporary failure never discards bytes that `write` has accepted (S98, S99).

use std::fs::{self, File};
use std::io::{Read, Write};
use std::os::unix::process::ExitStatusExt;
use std::process::{Command, Stdio};
use std::thread;
use std::time::Duration;

use cairn_tests::host_cluster::HostCluster;
use cairn_tests::hosts::Hosts;
use cairn_tests::scale::sized;
use cairn_tests::{COMMAND_DEADLINE, ClusterOptions, DevCluster, Mount, Process, fuse, tools, wait, workload};
use nix::sys::signal::Signal;

use super::request_deadline::SHORT_DEADLINE;

const WAITING: &str = "writes are waiting for";
/// Longer than [`SHORT_DEADLINE`].
const SHORT_OUTAGE: Duration = Duration::from_secs(12);
/// Also longer than the timeouts of the streams to the nodes.
const LINK_OUTAGE: Duration = Duration::from_secs(25);

fn wait_until_waiting(mount: &Mount) {
    wait::until_true("the mount waits", COMMAND_DEADLINE, || mount.read_log().contains(WAITING));
}

/// Runs `outages/writers.py` on three hosts. `set_outage` begins and ends the fault. Returns the log of the outage.
fn writers_outlast(outage: Duration, set_outage: impl Fn(&mut HostCluster, bool)) -> Option<String> {
    if !fuse::is_usable() || !Hosts::is_supported() {
        return None;
    }
    let mut cluster = HostCluster::new(3);
    cluster.start_masters(&[1], "");
    for host in [1, 1, 2, 2, 3, 3] {
        cluster.add_node(host, "");
    }
    cluster.wait_ready();
    let mount = cluster.mount("mount", &[SHORT_DEADLINE, "-o", "directories,commit=1s"]);
    let root = cluster.dir().to_owned();
    fs::create_dir(root.join("local")).unwrap();
    let mut python = Command::new("python3");
    python.args(["-I", "-c", include_str!("outages/writers.py"), "mount", "local", "."]).current_dir(&root);
    let mut writers = python.spawn().unwrap();
    wait::until_true("the files are open", 2 * COMMAND_DEADLINE, || root.join("ready").exists());

    let logged_before = mount.read_log().len();
    set_outage(&mut cluster, true);
    fs::write(root.join("begun"), "").unwrap();
    // The duration is the fault under test.
    wait::pause(sized(outage, Duration::from_secs(90)));
    let log = mount.read_log().split_off(logged_before);
    set_outage(&mut cluster, false);
    fs::write(root.join("ended"), "").unwrap();

    let status = wait::until("the writers end", 2 * COMMAND_DEADLINE, || writers.try_wait().unwrap());
    assert!(status.success(), "{}", mount.read_log());
    let _other = cluster.mount("other", &["-o", "directories"]);
    tools::shell("diff -r local other", &root, COMMAND_DEADLINE).expect_success();
    assert!(!mount.read_log().contains("were not committed"), "{}", mount.read_log());
    Some(log)
}

#[test]
#[ignore = "extends s98_writers_outlast_a_clean_restart_of_all_servers"]
fn s98_writers_outlast_an_outage_of_their_link() {
    writers_outlast(LINK_OUTAGE, |cluster, is_out| cluster.hosts().set_connected(cluster.client_host(), !is_out));
}

/// Some nodes respond, as they do for a mount on a storage host whose link is down.
#[test]
#[ignore = "extends s98_writers_outlast_a_clean_restart_of_all_servers"]
fn s98_writers_outlast_an_outage_of_most_nodes() {
    writers_outlast(LINK_OUTAGE, |cluster, is_out| {
        for host in [2, 3] {
            cluster.hosts().set_connected(host, !is_out);
        }
    });
}

#[test]
fn s98_writers_outlast_a_clean_restart_of_all_servers() {
    writers_outlast(Duration::from_secs(3), |cluster, is_out| {
        for name in (1..=6).map(|node| format!("node-{node}")).chain(["master-1".to_owned()]) {
            if is_out { cluster.stop(&name, Signal::SIGTERM) } else { cluster.start(&name) }
        }
    });
}

#[test]
fn s99_writers_and_a_tree_copy_outlast_an_outage_of_the_masters() {
    let log = writers_outlast(SHORT_OUTAGE, |cluster, is_out| {
        if is_out { cluster.stop("master-1", Signal::SIGKILL) } else { cluster.start("master-1") }
    });
    if let Some(log) = log {
        assert_eq!(log.matches("writes are waiting for an elected master").count(), 1, "{log}");
    }
}

#[test]
#[ignore = "extends s98_writers_outlast_a_clean_restart_of_all_servers"]
fn s98_short_files_survive_a_crash_of_all_nodes_and_a_long_one_fails() {
    if !fuse::is_usable() {
        return;
    }
    let cluster = DevCluster::start(ClusterOptions::small());
    let mount = cluster.mount("mount");
    let [closed, idle, (mut long, _)] =
        [("closed", 3 << 20), ("idle", 300_000), ("long", 9 << 20)].map(|(name, length)| {
            let (mut file, bytes) = (File::create(mount.path().join(name)).unwrap(), workload::random_bytes(1, length));
            file.write_all(&bytes).unwrap();
            (file, bytes)
        });
    // Together with the first two files, these almost fill the 32 MiB of copies.
    let mut others = ["a", "b", "c", "d"].map(|name| File::create(mount.path().join(name)).unwrap());
    for file in &mut others {
        file.write_all(&vec![7; 7 << 20]).unwrap();
    }
    let nodes = ["node-1", "node-2", "node-3"];
    for node in nodes {
        cluster.kill(node);
    }
    let closing = thread::spawn(move || nix::unistd::close(closed.0));
    wait_until_waiting(&mount);
    cluster.restart_daemons(&nodes);
    closing.join().unwrap().unwrap();
    for file in others.iter().chain([&idle.0]) {
        file.sync_all().unwrap();
    }
    assert!(cluster.run(&["cat", "closed"]).expect_success().stdout == closed.1);
    assert!(cluster.run(&["cat", "idle"]).expect_success().stdout == idle.1);
    let lost = long.write_all(b"end").and_then(|()| long.sync_all()).unwrap_err();
    assert_eq!(lost.raw_os_error(), Some(libc::EIO));
}

/// The frozen master applies the first attempt late. A new request would conflict with it, and append the line again.
#[test]
fn s22_commit_without_a_response_applies_once() {
    if !fuse::is_usable() {
        return;
    }
    let cluster = DevCluster::start(ClusterOptions::small());
    let mount = cluster.mount_with("mount", &[SHORT_DEADLINE]);
    let mut log = File::options().create(true).append(true).open(mount.path().join("log")).unwrap();
    log.write_all(b"line\n").unwrap();
    cluster.freeze("master-1");
    let syncing = thread::spawn(move || log.sync_all());
    wait_until_waiting(&mount);
    let lookup = fs::metadata(mount.path().join("other")).unwrap_err();
    assert_eq!(lookup.raw_os_error(), Some(libc::EHOSTUNREACH), "a lookup keeps its deadline");
    cluster.thaw("master-1");
    syncing.join().unwrap().unwrap();
    assert_eq!(cluster.run(&["cat", "log"]).text(), "line\n");
}

#[test]
fn s98_waiting_program_can_be_killed_and_its_data_is_stored() {
    const PROGRAM: &str = "
import os, signal, sys
signal.signal(signal.SIGUSR1, lambda *_: None)
file = os.open(sys.argv[1], os.O_CREAT | os.O_WRONLY)
os.link(sys.argv[1], sys.argv[1] + '.link')
os.write(file, b'accepted')
print(flush=True)
sys.stdin.read()
os.fsync(file)";
    if !fuse::is_usable() {
        return;
    }
    let cluster = DevCluster::start(ClusterOptions::small());
    let mount = cluster.mount_with("mount", &["-o", "hardlinks=copy"]);
    let mut programs = [Signal::SIGKILL, Signal::SIGTERM].map(|signal| {
        let mut python = Command::new("python3");
        python.args(["-I", "-c", PROGRAM]).arg(mount.path().join(signal.as_str()));
        let mut child = python.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        child.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
        (child, signal)
    });
    let mut other = File::create(mount.path().join("other")).unwrap();
    cluster.kill("master-1");
    for (child, _) in &mut programs {
        child.stdin.take();
    }
    wait_until_waiting(&mount);
    other.write_all(&vec![7; 1 << 20]).expect("a waiting program blocks no other file");
    for (child, signal) in &mut programs {
        // The first signal uses up the kernel's only interrupt of the request.
        Process::new(child.id()).signal(Signal::SIGUSR1);
        Process::new(child.id()).signal(*signal);
        let status = wait::until("the program ends", Duration::from_secs(15), || child.try_wait().unwrap());
        assert_eq!(status.signal(), Some(*signal as i32));
    }
    cluster.restart_daemons(&["master-1"]);
    for name in ["SIGKILL", "SIGKILL.link", "SIGTERM", "SIGTERM.link"] {
        let is_stored = || cluster.run(&["cat", name]).text() == "accepted";
        wait::until_true("the data is stored", COMMAND_DEADLINE, is_stored);
    }
}
