//! Goal: what waits affects only its own file (S107), and never replaces work that was done later (S106).

use std::fs::{self, File};
use std::io::Write;
use std::process::{Child, Command};
use std::thread;
use std::time::Duration;

use cairn_tests::host_cluster::HostCluster;
use cairn_tests::hosts::Hosts;
use cairn_tests::{COMMAND_DEADLINE, ClusterOptions, DevCluster, Mount, fuse, wait, workload};
use nix::sys::signal::Signal;

use super::request_deadline::SHORT_DEADLINE;

const MASTER_HOST: usize = 1;
const NODE_HOST: usize = 2;
/// The time for one phase of a script on a busy machine.
const PHASE_DEADLINE: Duration = Duration::from_mins(3);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Outage {
    StoppedNodes,
    UnreachableNodes,
    KilledMasters,
    LostLink,
}

impl Outage {
    fn set(self, cluster: &mut HostCluster, is_out: bool) {
        match (self, is_out) {
            (Self::StoppedNodes, true) => cluster.stop("node-1", Signal::SIGTERM),
            (Self::StoppedNodes, false) => cluster.start("node-1"),
            (Self::KilledMasters, true) => cluster.stop("master-1", Signal::SIGKILL),
            (Self::KilledMasters, false) => cluster.start("master-1"),
            (Self::UnreachableNodes, true) => cluster.hosts().cut(cluster.client_host(), NODE_HOST),
            (Self::UnreachableNodes, false) => cluster.hosts().remove_cuts(),
            (Self::LostLink, _) => cluster.hosts().set_connected(cluster.client_host(), !is_out),
        }
    }

    const fn masters(self) -> &'static str {
        if matches!(self, Self::StoppedNodes | Self::UnreachableNodes) { "masters-up" } else { "masters-down" }
    }
}

/// Starts a master with the further `settings`, a node, and a mount on a third host.
fn start(settings: &str, options: &str) -> Option<(HostCluster, Mount)> {
    if !fuse::is_usable() || !Hosts::is_supported() {
        return None;
    }
    let mut cluster = HostCluster::new(2);
    cluster.start_masters(&[MASTER_HOST], &format!("layout = '1+0'\n{settings}"));
    cluster.add_node(NODE_HOST, "");
    cluster.wait_ready();
    let mount = cluster.mount("mount", &[SHORT_DEADLINE, "-o", options]);
    Some((cluster, mount))
}

/// Runs `python`, and causes `outage` between its signals `ready` and `done`.
fn run_through(outage: Outage, cluster: &mut HostCluster, mount: &Mount, mut python: Command, arguments: &[&str]) {
    let root = cluster.dir().to_owned();
    let mut script = python.args(arguments).current_dir(&root).spawn().unwrap();
    let has_signalled = |script: &mut Child, signal: &str| {
        let probe = || (root.join(signal).exists() || script.try_wait().unwrap().is_some()).then_some(());
        wait::within(PHASE_DEADLINE, probe).is_some()
    };
    assert!(has_signalled(&mut script, "ready"), "{}", mount.read_log());
    outage.set(cluster, true);
    fs::write(root.join("begun"), "").unwrap();
    let is_done = has_signalled(&mut script, "done");
    outage.set(cluster, false);
    fs::write(root.join("ended"), "").unwrap();
    let status = wait::until("the script ends", PHASE_DEADLINE, || script.try_wait().unwrap());
    assert!(is_done && status.success(), "{outage:?}: {}", mount.read_log());
}

fn with_script(mut python: Command, script: &str) -> Command {
    python.args(["-I", "-c", &[include_str!("waiting_files/signals.py"), script].concat()]);
    python
}

fn other_files_keep_their_deadlines(outage: Outage) {
    // With so little memory, a short write already has to wait.
    let Some((mut cluster, mount)) = start("", "directories,hardlinks=copy,write_memory=1M") else { return };
    let python = with_script(Command::new("python3"), include_str!("waiting_files/other_files.py"));
    run_through(outage, &mut cluster, &mount, python, &[outage.masters()]);
    assert!(!mount.read_log().contains("were not committed"), "{}", mount.read_log());
}

#[test]
fn s107_other_files_keep_their_deadlines_while_the_nodes_are_stopped() {
    other_files_keep_their_deadlines(Outage::StoppedNodes);
}

#[test]
fn s107_other_files_keep_their_deadlines_while_the_nodes_are_unreachable() {
    other_files_keep_their_deadlines(Outage::UnreachableNodes);
}

#[test]
fn s107_other_files_keep_their_deadlines_while_the_masters_are_killed() {
    other_files_keep_their_deadlines(Outage::KilledMasters);
}

#[test]
fn s107_other_files_keep_their_deadlines_while_the_link_is_lost() {
    other_files_keep_their_deadlines(Outage::LostLink);
}

/// With one node there is no other to compare its pings with, so only the deadline of each read shows its failure.
#[test]
fn truncation_waits_for_a_silent_node_beyond_the_deadline_of_its_reads() {
    const DEADLINE: Duration = Duration::from_secs(5);
    if !fuse::is_usable() {
        return;
    }
    let cluster = DevCluster::start(ClusterOptions::small().nodes(1).layout("1+0"));
    let (data, kept) = (workload::random_bytes(1, 512 << 10), 100_000);
    fs::write(cluster.mount("writer").path().join("file"), &data).unwrap();
    let mount = cluster.mount_with("truncator", &[&format!("--deadline={DEADLINE:?}")]);
    // On a busy machine, an open may miss so short a deadline.
    let open = || File::options().write(true).open(mount.path().join("file")).ok();
    let file = wait::until("the file is open", COMMAND_DEADLINE, open);
    cluster.freeze("node-1");
    thread::scope(|scope| {
        let truncation = scope.spawn(|| file.set_len(kept as u64).and_then(|()| file.sync_all()));
        // The second read that fails decides whether the data counts as damaged.
        wait::pause(DEADLINE * 5 / 2);
        cluster.thaw("node-1");
        truncation.join().unwrap().unwrap();
    });
    assert!(cluster.run(&["cat", "file"]).expect_success().stdout == data[..kept]);
}

fn late_commits_replace_nothing(outage: Outage, settings: &str, kept_as: &str) {
    let Some((mut cluster, mount)) = start(settings, "directories") else { return };
    // The script's commands run on the master's host, which the outage does not affect.
    let cairn = cluster.cairn_on(MASTER_HOST, &[]);
    let mut python = with_script(Command::new("python3"), include_str!("waiting_files/late_commits.py"));
    python.env("CAIRN_MASTERS", cluster.masters()).arg(kept_as).arg(cairn.get_program()).args(cairn.get_args());
    run_through(outage, &mut cluster, &mount, python, &[]);
}

#[test]
fn s106_late_commits_become_refused_versions() {
    late_commits_replace_nothing(Outage::LostLink, "", "version");
}

#[test]
fn s106_late_commits_become_conflict_copies_without_the_history() {
    late_commits_replace_nothing(Outage::UnreachableNodes, "history = '0s'", "copy");
}

#[test]
fn s14_waiting_writes_need_bounded_memory() {
    const WRITERS: usize = 400;
    /// The payloads in memory, the buffered rows, and some memory for each request.
    const GROWTH_LIMIT_MIB: u64 = 64 + 96 + 96;
    let Some((mut cluster, mount)) = start("", "write_memory=1M") else { return };
    let memory_mib = || {
        let field = mount.process().status_field("RssAnon:").unwrap();
        field.split_whitespace().next().unwrap().parse::<u64>().unwrap() >> 10
    };
    let data = workload::random_bytes(1, 1 << 20);
    let files: Vec<_> = (0..WRITERS).map(|name| File::create(mount.path().join(name.to_string())).unwrap()).collect();
    let before = memory_mib();
    Outage::StoppedNodes.set(&mut cluster, true);
    let grown = thread::scope(|scope| {
        let (sender, threads) = std::sync::mpsc::channel();
        for mut file in files {
            let (data, sender) = (&data, sender.clone());
            scope.spawn(move || {
                sender.send(nix::unistd::gettid()).unwrap();
                file.write_all(data).and_then(|()| file.sync_all()).unwrap();
            });
        }
        let is_blocked = wait::within(PHASE_DEADLINE, {
            let mut calls: Vec<_> = threads.iter().take(WRITERS).map(|id| format!("/proc/{id}/wchan")).collect();
            move || {
                calls.retain(|path| fs::read_to_string(path).is_ok_and(|function| function == "0"));
                calls.is_empty().then_some(())
            }
        });
        // The kernel delivers requests in order, so the mount has read all writes when it answers this one.
        let is_missing = !mount.path().join("missing").exists();
        let is_waiting = wait::within(COMMAND_DEADLINE, || mount.read_log().contains("are waiting").then_some(()));
        let grown = memory_mib().saturating_sub(before);
        Outage::StoppedNodes.set(&mut cluster, false);
        is_blocked.and(is_waiting).filter(|()| is_missing).map(|()| grown)
    });
    println!("the mount grew by {grown:?} MiB");
    assert!(grown.is_some_and(|grown| grown < GROWTH_LIMIT_MIB), "the mount grew by {grown:?} MiB");
    for name in (0..WRITERS).step_by(57) {
        assert!(cluster.run(&["cat", &name.to_string()]).expect_success().stdout == data, "file {name} differs");
    }
}
