//! Goal: acknowledged writes survive a power cut under load. As a control, the same cuts must lose data when syncs are
//! disabled.

use std::fs::{self, OpenOptions};
use std::io::Write;
use std::time::{Duration, Instant};

use cairn_proto::transport::ReservedAddress;
use cairn_tests::bare_cluster::{BareCluster, DaemonMode};
use cairn_tests::blob_load::BlobLoad;
use cairn_tests::linearizability::{NotLinearizable, STEPS_LIMIT, check};
use cairn_tests::power_cut_disk::{PowerCutDisk, ProcessState};
use cairn_tests::scale::{Scale, sized};
use cairn_tests::value_load::ValueLoad;
use cairn_tests::vote_request::VoteRequester;
use cairn_tests::{Mount, Process, fuse, http, wait, workload};
use nix::sys::signal::Signal;
use rand::RngExt;

const CLIENTS: u64 = 8;
/// Time limit for daemons to respond after a power cut. A damaged daemon never does.
const RESTART_DEADLINE: Duration = Duration::from_secs(30);
/// Number of cuts after which a run without syncs must have lost data.
const CONTROL_CUTS: u32 = 5;
/// Log messages that indicate data loss. They come from the journal, the directory checks, `RocksDB`, and the
/// comparisons of a master with the other masters and with its clients.
const SIGNS_OF_LOSS: [&str; 8] = [
    "Restore the complete",
    "restore the complete directory",
    "Corruption",
    "no data to send",
    "replicated store has failed",
    "has lost log entries",
    "has seen changes that this master lacks",
    // Even the first entries of the log are gone.
    "record cluster is damaged: the record is missing",
];

/// A failure after a power cut.
#[derive(Debug, thiserror::Error)]
enum CutFailure {
    /// Acknowledged data was lost.
    #[error("{0}")]
    Loss(String),
    /// Any other failure, which does not indicate data loss.
    #[error("{0}")]
    Other(String),
}

impl CutFailure {
    /// Classifies the daemons' failure to restart by searching their logs for signs of data loss.
    fn from_logs(why: &str, cluster: &BareCluster) -> Self {
        let what = format!("{why}: {}", cluster.log_tails());
        let is_lost = |name: &String| SIGNS_OF_LOSS.iter().any(|sign| cluster.read_log(name).contains(sign));
        if cluster.names().iter().any(is_lost) { Self::Loss(what) } else { Self::Other(what) }
    }
}

/// Asserts that a run without syncs lost data. Otherwise the tests with syncs prove nothing.
#[track_caller]
fn assert_data_lost(outcome: Result<(), CutFailure>) {
    match outcome {
        Err(CutFailure::Loss(what)) => println!("detected data loss: {what}"),
        other => panic!("inconclusive: the cuts did not discard unsynced data: {other:?}"),
    }
}

#[test]
fn acknowledged_values_survive_power_cuts_of_all_masters() {
    if PowerCutDisk::is_usable() {
        let cuts = Scale::from_environment().power_cuts;
        cut_masters(3, DaemonMode::Cairn, cuts).unwrap_or_else(|failure| panic!("{failure}"));
    }
}

/// A single master writes its log from two alternating threads.
#[test]
#[ignore = "extends acknowledged_values_survive_power_cuts_of_all_masters"]
fn acknowledged_values_survive_power_cuts_of_a_single_master() {
    if PowerCutDisk::is_usable() {
        let cuts = Scale::from_environment().power_cuts;
        cut_masters(1, DaemonMode::Cairn, cuts).unwrap_or_else(|failure| panic!("{failure}"));
    }
}

#[test]
fn masters_without_sync_lose_data() {
    if PowerCutDisk::is_usable() {
        for masters in [3, 1] {
            assert_data_lost(cut_masters(masters, DaemonMode::Unsynced, CONTROL_CUTS));
        }
    }
}

/// Cuts the power to masters that share one disk, while clients read and write values.
fn cut_masters(masters: u64, program: DaemonMode, cuts: u32) -> Result<(), CutFailure> {
    let mut cluster = BareCluster::with_masters(masters, "1+0", program).with_short_logs();
    let disk = PowerCutDisk::new(&cluster.disk());
    cluster.start_all();
    let load = ValueLoad::start(cluster.addresses(), CLIENTS);
    load.warm_up();
    for cut in 0..cuts {
        load.wait_for_responses(rand::rng().random_range(50..300));
        load.responses().require_load(Duration::from_secs(1));
        let processes = cluster.processes();
        assert!(cut > 0 || processes.len() as u64 == masters, "inconclusive: a master exited before the first cut");
        if let Err(failure) = cut_and_restart(&mut cluster, &disk, &load, &processes) {
            load.abandon();
            return Err(failure);
        }
    }
    let ended = load.end();
    let verdict = check(&ended.history.operations(), STEPS_LIMIT);
    println!("{} responses; {} failures; {verdict:?}", ended.responses.count(), ended.failures.len());
    verdict.map_err(|error| match error {
        NotLinearizable::Violation { .. } => CutFailure::Loss(error.to_string()),
        NotLinearizable::OutOfSteps { .. } => CutFailure::Other(error.to_string()),
    })?;
    if ended.failures.is_empty() {
        Ok(())
    } else {
        Err(CutFailure::Other(format!("requests failed: {:?}", ended.failures)))
    }
}

/// Cuts the power, and waits until the masters serve again.
fn cut_and_restart(
    cluster: &mut BareCluster,
    disk: &PowerCutDisk,
    load: &ValueLoad,
    processes: &[Process],
) -> Result<(), CutFailure> {
    // A master can detect the loss from the previous cut after the others serve again, and exit at any time.
    for process in processes {
        process.signal(Signal::SIGSTOP);
    }
    wait::until_true("each master is paused or has exited", RESTART_DEADLINE, || {
        processes.iter().all(|process| process.is_stopped() || !process.is_alive())
    });
    let count = cluster.names().len();
    if cluster.processes().len() < count {
        return Err(CutFailure::from_logs("a master exited between two cuts", cluster));
    }
    disk.cut(processes, ProcessState::Stopped);
    let returned_at = Instant::now();
    cluster.start_all();
    let outcome = wait::within(RESTART_DEADLINE, || {
        let ended = cluster.processes().len() < count;
        ended
            .then_some(Err("a master exited unexpectedly"))
            .or_else(|| load.responses().recovery_time_after(returned_at).map(Ok))
    });
    let serves = outcome.unwrap_or(Err("no master responds after the cut"));
    serves.map(drop).map_err(|why| CutFailure::from_logs(why, cluster))
}

#[test]
fn granted_vote_survives_a_power_cut() {
    if PowerCutDisk::is_usable() {
        cut_voter(DaemonMode::Cairn).unwrap_or_else(|failure| panic!("{failure}"));
    }
}

#[test]
fn voter_without_sync_loses_its_vote() {
    if PowerCutDisk::is_usable() {
        assert_data_lost(cut_voter(DaemonMode::Unsynced));
    }
}

/// Has master 1 vote for master 3, cuts the power, and requests its vote for master 2 in the same term. Votes within a
/// term are ordered by candidate, so the second request must be refused.
fn cut_voter(program: DaemonMode) -> Result<(), CutFailure> {
    const TERM: u64 = 1_000_000;
    let mut cluster = BareCluster::with_masters(3, "1+0", program);
    let disk = PowerCutDisk::new(&cluster.disk());
    cluster.start_all();
    let load = ValueLoad::start(cluster.addresses(), CLIENTS);
    load.warm_up();
    load.abandon();
    // Leave no leader and no other candidate.
    cluster.kill("master-2");
    cluster.kill("master-3");
    let requester = VoteRequester::new(&cluster, 1);
    wait::until_true("the vote is granted", RESTART_DEADLINE, || {
        requester.request_vote(3, TERM).is_ok_and(|vote| vote.granted)
    });
    disk.cut(&cluster.processes(), ProcessState::Stopped);
    cluster.start("master-1");
    let response = wait::within(RESTART_DEADLINE, || requester.request_vote(2, TERM).ok());
    let Some(response) = response else { return Err(CutFailure::from_logs("the voter did not restart", &cluster)) };
    let vote = response.vote.unwrap_or_default();
    if response.granted || (vote.term, vote.master) != (TERM, 3) {
        return Err(CutFailure::Loss(format!(
            "the voter voted for 3 in term {TERM}, but after the cut responds {response:?}"
        )));
    }
    Ok(())
}

#[test]
fn sealed_blobs_survive_power_cuts() {
    if PowerCutDisk::is_usable() {
        let cuts = Scale::from_environment().power_cuts;
        cut_node(DaemonMode::Cairn, cuts, ProcessState::Stopped).unwrap_or_else(|failure| panic!("{failure}"));
    }
}

/// The first cut hits logged chunks. The second follows the seal that makes a deferred pack due.
#[test]
fn medium_files_of_one_writer_survive_power_cuts() {
    if !PowerCutDisk::is_usable() {
        return;
    }
    let mut cluster = BareCluster::with_masters(1, "1+0", DaemonMode::Cairn);
    cluster.add_node("node-1", DaemonMode::Cairn);
    let disk = PowerCutDisk::new(&cluster.disk());
    cluster.start_all();
    wait::until_true("packs are enabled", RESTART_DEADLINE, || {
        cluster.read_log("node-1").contains("packs are enabled")
    });
    for seeds in [0..2, 2..rand::rng().random_range(15..18)] {
        let files: Vec<_> =
            seeds.map(|seed| workload::random_file(cluster.root(), &format!("f{seed}"), 1_000_000, seed)).collect();
        for file in &files {
            cluster.run(&["put", &file.name, &file.name]).expect_success();
        }
        disk.cut(&cluster.processes(), ProcessState::Stopped);
        cluster.start_all();
        wait::until_true_polling_slowly("the node is back", RESTART_DEADLINE, || cluster.run(&["ready"]).succeeded());
        for file in &files {
            assert_eq!(workload::checksum(&cluster.run(&["cat", &file.name]).expect_success().stdout), file.sum);
        }
    }
}

/// The node pauses before the ingestion of the first batch, or before it removes the directories of its tables.
#[test]
fn files_survive_a_power_cut_before_their_tables_are_ingested() {
    if !PowerCutDisk::is_usable() {
        return;
    }
    let mut cluster = BareCluster::with_masters(1, "1+0", DaemonMode::Cairn);
    cluster.add_node("node-1", DaemonMode::Cairn);
    let disk = PowerCutDisk::new(&cluster.disk());
    cluster.start_all();
    let await_node = |cluster: &BareCluster| {
        wait::until_true_polling_slowly("the node is back", RESTART_DEADLINE, || cluster.run(&["ready"]).succeeded());
    };
    let staged = |cluster: &BareCluster| -> Vec<_> {
        let directories = fs::read_dir(cluster.data("node-1").join("staging")).unwrap();
        directories.map(|directory| directory.unwrap().path().join("table.sst")).collect()
    };
    for (point, seeds) in [("table-ingesting", 0..3), ("table-ingested", 3..6)] {
        cluster.kill("node-1");
        cluster.start_with_pause("node-1", point);
        cluster.arm("node-1");
        await_node(&cluster);
        let files: Vec<_> =
            seeds.map(|seed| workload::random_file(cluster.root(), &format!("f{seed}"), 3 << 20, seed)).collect();
        for file in &files {
            cluster.run(&["put", &file.name, &file.name]).expect_success();
        }
        assert!(staged(&cluster).len() >= files.len(), "inconclusive: the tables are not pending at {point}");
        wait::until_true("the ingestion has moved a table", RESTART_DEADLINE, || {
            point == "table-ingesting" || staged(&cluster).iter().any(|table| !table.exists())
        });
        disk.cut(&cluster.processes(), ProcessState::Stopped);
        cluster.start_all();
        await_node(&cluster);
        for file in &files {
            assert_eq!(workload::checksum(&cluster.run(&["cat", &file.name]).expect_success().stdout), file.sum);
        }
    }
}

/// The cuts follow the change to short rows, an inline last row, and a merge.
#[test]
fn synced_appends_survive_power_cuts() {
    if !PowerCutDisk::is_usable() || !fuse::is_usable() {
        return;
    }
    let mut cluster = BareCluster::with_masters(1, "2+1", DaemonMode::Cairn);
    for node in ["node-1", "node-2", "node-3"] {
        cluster.add_node(node, DaemonMode::Cairn);
    }
    let disk = PowerCutDisk::new(&cluster.disk());
    let start = |cluster: &mut BareCluster| {
        cluster.start_all();
        wait::until_true_polling_slowly("the nodes are up", RESTART_DEADLINE, || cluster.run(&["ready"]).succeeded());
    };
    start(&mut cluster);
    let (path, masters) = (cluster.root().join("mount"), cluster.addresses().join(","));
    let _mount = Mount::start(&path, &masters, &[], &cluster.root().join("mount.log"));
    let mut log = OpenOptions::new().create(true).append(true).open(path.join("log")).unwrap();
    let mut written = Vec::new();
    for seeds in [0..9, 9..13, 13..66] {
        for record in seeds.map(|seed| workload::random_bytes(seed, 4096)) {
            log.write_all(&record).and_then(|()| log.sync_all()).unwrap();
            written.extend_from_slice(&record);
        }
        disk.cut(&cluster.processes(), ProcessState::Stopped);
        start(&mut cluster);
        assert!(cluster.run(&["cat", "log"]).expect_success().stdout == written);
        let status: serde_json::Value = cluster.run(&["stat", "log", "--json"]).expect_success().json();
        assert_eq!(status["cell_size"], 8 << 10, "inconclusive: the log has ordinary rows");
    }
    cluster.run(&["fsck", "--deep"]).expect_success();
}

#[test]
fn relayed_files_survive_power_cuts() {
    if !PowerCutDisk::is_usable() {
        return;
    }
    let (mut cluster, nodes) = (BareCluster::with_masters(1, "2+1", DaemonMode::Cairn), ["node-1", "node-2", "node-3"]);
    let ports = nodes.map(|_| ReservedAddress::on_loopback().unwrap());
    let addresses = ports.each_ref().map(|port| port.address().to_string());
    for (node, address) in nodes.iter().zip(&addresses) {
        cluster.add_node(node, DaemonMode::Cairn);
        cluster.configure(node, "http", address.as_str());
    }
    let disk = PowerCutDisk::new(&cluster.disk());
    let wait_ready = |cluster: &BareCluster| {
        wait::until_true_polling_slowly("the nodes are up", RESTART_DEADLINE, || cluster.run(&["ready"]).succeeded());
    };
    cluster.start_all();
    wait_ready(&cluster);
    // Their chunks are logged, packed, and in tables of their own.
    let sizes = [400_000, 1_500_000, 6_000_000];
    let files = sizes.map(|size| workload::random_file(cluster.root(), &format!("f{size}"), size, size));
    for file in &files {
        cluster.run(&["put", &file.name, "--write-path", "relay"]).expect_success();
    }
    let relayed: u64 = addresses.iter().filter_map(|node| http::metric(node, "cairn_node_relayed_bytes_total")).sum();
    assert!(relayed > 6_000_000, "inconclusive: only {relayed} bytes were relayed");
    disk.cut(&cluster.processes(), ProcessState::Stopped);
    cluster.start_all();
    wait_ready(&cluster);
    cluster.run(&["fsck", "--deep"]).expect_success();
    cluster.kill(nodes[0]);
    for file in &files {
        assert_eq!(workload::checksum(&cluster.run(&["cat", &file.name]).expect_success().stdout), file.sum);
    }
}

/// Unsynced data is then partially written, and must not be mistaken for damage.
#[test]
#[ignore = "extends sealed_blobs_survive_power_cuts"]
fn sealed_blobs_survive_power_cuts_under_running_daemons() {
    if PowerCutDisk::is_usable() {
        let cuts = Scale::from_environment().power_cuts;
        cut_node(DaemonMode::Cairn, cuts, ProcessState::Running).unwrap_or_else(|failure| panic!("{failure}"));
    }
}

#[test]
fn node_without_sync_loses_data() {
    if PowerCutDisk::is_usable() {
        assert_data_lost(cut_node(DaemonMode::Unsynced, CONTROL_CUTS, ProcessState::Stopped));
    }
}

/// Cuts the power to the masters and one node that share a disk, while clients write small and large blobs without
/// redundancy. The masters always sync.
fn cut_node(node: DaemonMode, cuts: u32, process_state: ProcessState) -> Result<(), CutFailure> {
    let mut cluster = BareCluster::with_masters(sized(1, 3), "1+0", DaemonMode::Cairn);
    cluster.add_node("node-1", node);
    let disk = PowerCutDisk::new(&cluster.disk());
    for _ in 0..cuts {
        cluster.start_all();
        let load = BlobLoad::start(cluster.addresses());
        load.run_until(rand::rng().random_range(40..160));
        println!("{:.0} blobs per second", load.rate());
        let before = load.committed();
        disk.cut(&cluster.processes(), process_state);
        let after = load.abandon();
        let committed = if process_state == ProcessState::Running { before } else { after };
        cluster.start_all();
        let read = committed.read_all(&cluster.addresses(), RESTART_DEADLINE);
        println!("{} blobs committed, {} bytes: {read:?}", committed.count(), committed.bytes());
        read.map_err(|missing| {
            let why = missing.to_string();
            if missing.is_lost() { CutFailure::Loss(why) } else { CutFailure::from_logs(&why, &cluster) }
        })?;
        for process in cluster.processes() {
            process.kill();
        }
    }
    Ok(())
}
