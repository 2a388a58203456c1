//! Goal: an elected master is replaced if its disk hangs or fails, but not if its disk is only slow.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use cairn_tests::bare_cluster::{BareCluster, DaemonMode};
use cairn_tests::power_cut_disk::{PowerCutDisk, ProcessState};
use cairn_tests::status::ClusterStatus;
use cairn_tests::value_load::ValueLoad;
use cairn_tests::{COMMAND_DEADLINE, ForegroundDaemon, tools, wait};

/// The master with the faulty disk.
const VICTIM: &str = "master-1";
const CLIENTS: u64 = 4;
/// Time allowed for a failover on a busy machine. It is shorter than the deadline of the clients' requests.
const FAILOVER_LIMIT: Duration = Duration::from_secs(20);

#[test]
fn elected_master_with_a_frozen_disk_is_replaced_and_rejoins() {
    with_elected_victim(|cluster, disk, load| {
        disk.freeze();
        wait_for_failover(cluster, load);
        // A client that lists only the frozen master finds the elected one.
        cluster.run(&["ls", "--masters", &cluster.addresses()[0]]).expect_success();
        disk.thaw();
        elect_victim(cluster);
    });
}

#[test]
#[ignore = "extends elected_master_with_a_frozen_disk_is_replaced_and_rejoins"]
fn elected_master_whose_syncs_hang_is_replaced() {
    with_elected_victim(|cluster, _, load| {
        let _fault = inject_into_syncs(cluster, "delay_enter=600s");
        wait_for_failover(cluster, load);
    });
}

#[test]
fn elected_master_exits_if_its_disk_or_one_sync_fails() {
    with_elected_victim(|cluster, disk, load| {
        disk.shut_down();
        assert!(!cluster.wait_end(VICTIM).success());
        wait_for_failover(cluster, load);
        disk.unmount();
        disk.mount();
        cluster.start(VICTIM);
        elect_victim(cluster);

        // A repeated sync would succeed, although the kernel may have dropped the data.
        let _fault = inject_into_syncs(cluster, "error=EIO:when=1");
        assert!(!cluster.wait_end(VICTIM).success());
        let log = cluster.read_log(VICTIM);
        assert!(log.lines().last().unwrap().contains("Input/output error"), "{log}");
        wait_for_failover(cluster, load);
        disk.cut(&[], ProcessState::Stopped);
        cluster.start(VICTIM);
        elect_victim(cluster);
    });
}

#[test]
fn slow_syncs_of_the_elected_master_or_a_follower_cause_no_elections() {
    /// Number of slow syncs that must pass without an election. A busy machine may need several attempts.
    const SYNCS: usize = 20;
    with_elected_victim(|cluster, _, load| {
        let fault = inject_into_syncs(cluster, "delay_enter=200ms");
        let syncs = || fault.read_log().matches("DELAYED").count();
        let elections = || -> usize {
            cluster.names().iter().map(|name| cluster.read_log(name).matches("is no longer elected").count()).sum()
        };
        for id in ["1", "2"] {
            let is_stable = |_| {
                elect(cluster, id);
                let (before, enough) = (elections(), syncs() + SYNCS);
                wait::until_true("the master has synced", COMMAND_DEADLINE, || syncs() >= enough);
                load.wait_for_responses(1);
                elections() == before
            };
            assert!((0..3).any(is_stable), "master {id} does not stay elected");
        }
    });
}

/// Runs `test` under load, while [`VICTIM`] is elected and has its own disk. No request may fail or be lost.
fn with_elected_victim(test: impl FnOnce(&mut BareCluster, &PowerCutDisk, &ValueLoad)) {
    if !PowerCutDisk::is_usable() {
        return;
    }
    let mut cluster = BareCluster::with_masters(3, "1+0", DaemonMode::Cairn);
    let disk = PowerCutDisk::new(&cluster.root().join("faulty"));
    fs::create_dir(disk.path().join(VICTIM)).unwrap();
    cluster.configure(VICTIM, "dir", disk.path().join(VICTIM).to_str().unwrap());
    cluster.start_all();
    let load = ValueLoad::start(cluster.addresses(), CLIENTS);
    elect_victim(&cluster);
    load.wait_for_responses(50);
    test(&mut cluster, &disk, &load);
    load.wait_for_responses(50);
    load.end().check();
}

/// Applies a fault of `strace` to the syncs of [`VICTIM`], until the result is dropped.
fn inject_into_syncs(cluster: &mut BareCluster, fault: &str) -> ForegroundDaemon {
    tools::assert_installed("strace");
    let (pid, inject) =
        (cluster.process(VICTIM).unwrap().id().to_string(), format!("--inject=fsync,fdatasync:{fault}"));
    let arguments = ["-f", "-p", &pid, "--trace=fsync,fdatasync", &inject];
    let strace = ForegroundDaemon::spawn(Path::new("strace"), &arguments, &cluster.root().join("strace.log"));
    wait::until_true("strace has attached", COMMAND_DEADLINE, || strace.read_log().contains("attached"));
    strace
}

#[track_caller]
fn wait_for_failover(cluster: &BareCluster, load: &ValueLoad) {
    let start = Instant::now();
    wait::until_true("another master is elected", FAILOVER_LIMIT, || {
        elected(cluster).is_some_and(|name| name != VICTIM)
    });
    load.wait_for_responses(50);
    println!("longest gap in service: {:?}", load.responses().longest_gap_since(start));
}

#[track_caller]
fn elect_victim(cluster: &BareCluster) {
    elect(cluster, "1");
}

#[track_caller]
fn elect(cluster: &BareCluster, id: &str) {
    wait::until_true("the chosen master is elected", COMMAND_DEADLINE, || {
        cluster.run(&["master", "transfer-leader", id]).succeeded() && elected(cluster) == Some(format!("master-{id}"))
    });
}

fn elected(cluster: &BareCluster) -> Option<String> {
    let status: ClusterStatus = serde_json::from_slice(&cluster.run(&["status", "--json"]).stdout).ok()?;
    Some(status.elected()?.name.clone())
}
