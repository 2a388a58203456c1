//! Goal: what was acknowledged is on the disk. The power is cut below the stores while they work; the same with syncs
//! turned off must lose something, or the test shows nothing.

use std::time::{Duration, Instant};

use cairn_tests::bare_cluster::{BareCluster, DaemonMode};
use cairn_tests::blob_load::BlobLoad;
use cairn_tests::linearizability::{NotLinearizable, STEPS_LIMIT, check};
use cairn_tests::power_cut_disk::{PowerCutDisk, ProcessState};
use cairn_tests::scale::Scale;
use cairn_tests::value_load::ValueLoad;
use cairn_tests::vote_request::VoteRequester;
use cairn_tests::{Machine, Process, wait};
use rand::RngExt;

const CLIENTS: u64 = 8;
/// From the start of daemons that were cut off to the first answer. A damaged one does not come back.
const RETURN_DEADLINE: Duration = Duration::from_secs(30);
/// Cuts after which a run without syncs must have lost something.
const CONTROL_CUTS: u32 = 5;
/// What is said by a daemon that lacks what it had: by its journal, by what checks its folder, by `RocksDB`, or by the
/// Raft library once it leads with a log that is shorter than what the others know of it.
const SIGNS_OF_LOSS: [&str; 5] = [
    "Put the whole directory back",
    "restore it whole",
    "Corruption",
    "no data to send",
    "replicated store has failed",
];

/// What is wrong after a cut.
#[derive(Debug, thiserror::Error)]
enum Harm {
    /// What was there before is gone.
    #[error("{0}")]
    Loss(String),
    /// Anything else, which says nothing of the disk.
    #[error("{0}")]
    Other(String),
}

impl Harm {
    /// Daemons do not come back: because of what they find, or for another reason.
    fn of_daemons(why: &str, cluster: &BareCluster) -> Self {
        let what = format!("{why}: {}", cluster.log_tails());
        let is_lost = |name: &String| SIGNS_OF_LOSS.iter().any(|sign| cluster.read_log(name).contains(sign));
        if cluster.names().iter().any(is_lost) { Self::Loss(what) } else { Self::Other(what) }
    }
}

/// Checks that a run without syncs lost something: only then the others show that theirs are right.
#[track_caller]
fn assert_caught(outcome: Result<(), Harm>) {
    match outcome {
        Err(Harm::Loss(what)) => println!("caught: {what}"),
        other => panic!("void: the cuts do not take what is not synced: {other:?}"),
    }
}

#[test]
fn every_acknowledged_value_outlives_cuts_of_all_masters_at_once() {
    if PowerCutDisk::is_usable() {
        let _machine = Machine::shared();
        let cuts = Scale::from_environment().power_cuts;
        cut_masters(3, DaemonMode::Cairn, cuts).unwrap_or_else(|harm| panic!("{harm}"));
    }
}

/// It writes its log by two threads in turn.
#[test]
fn every_acknowledged_value_outlives_cuts_of_a_master_that_is_alone() {
    if PowerCutDisk::is_usable() {
        let _machine = Machine::shared();
        let cuts = Scale::from_environment().power_cuts;
        cut_masters(1, DaemonMode::Cairn, cuts).unwrap_or_else(|harm| panic!("{harm}"));
    }
}

#[test]
#[ignore = "full size"]
fn masters_that_sync_nothing_are_caught_by_the_same_cuts() {
    if PowerCutDisk::is_usable() {
        let _machine = Machine::shared();
        for masters in [3, 1] {
            assert_caught(cut_masters(masters, DaemonMode::Unsynced, CONTROL_CUTS));
        }
    }
}

/// Masters on one disk under clients that change and read values.
fn cut_masters(masters: u64, program: DaemonMode, cuts: u32) -> Result<(), Harm> {
    let mut cluster = BareCluster::with_masters(masters, "1+0", program).with_short_logs();
    let disk = PowerCutDisk::new(&cluster.disk());
    cluster.start_all();
    let load = ValueLoad::start(cluster.addresses(), CLIENTS);
    load.warm_up();
    for cut in 0..cuts {
        load.wait_for_responses(rand::rng().random_range(50..300));
        load.responses().require_load(Duration::from_secs(1));
        let processes = cluster.processes();
        assert!(cut > 0 || processes.len() as u64 == masters, "void: a master ended before the first cut");
        if let Err(harm) = cut_and_return(&mut cluster, &disk, &load, &processes) {
            load.abandon();
            return Err(harm);
        }
    }
    let ended = load.end();
    let verdict = check(&ended.history.operations(), STEPS_LIMIT);
    println!("{} requests answered; {} failed; {verdict:?}", ended.responses.count(), ended.failures.len());
    verdict.map_err(|error| match error {
        NotLinearizable::Violation { .. } => Harm::Loss(error.to_string()),
        NotLinearizable::OutOfSteps { .. } => Harm::Other(error.to_string()),
    })?;
    if ended.failures.is_empty() { Ok(()) } else { Err(Harm::Other(format!("requests failed: {:?}", ended.failures))) }
}

/// Cuts the power, and waits until the masters serve again.
fn cut_and_return(
    cluster: &mut BareCluster,
    disk: &PowerCutDisk,
    load: &ValueLoad,
    processes: &[Process],
) -> Result<(), Harm> {
    disk.cut(processes, ProcessState::Stopped);
    let returned_at = Instant::now();
    cluster.start_all();
    let count = cluster.names().len();
    let outcome = wait::within(RETURN_DEADLINE, || {
        let ended = cluster.processes().len() < count;
        ended
            .then_some(Err("a master ended by itself"))
            .or_else(|| load.responses().recovery_time_after(returned_at).map(Ok))
    });
    let serves = outcome.unwrap_or(Err("no master serves after the cut"));
    serves.map(drop).map_err(|why| Harm::of_daemons(why, cluster))
}

#[test]
fn a_vote_that_was_granted_outlives_a_cut() {
    if PowerCutDisk::is_usable() {
        let _machine = Machine::shared();
        cut_voter(DaemonMode::Cairn).unwrap_or_else(|harm| panic!("{harm}"));
    }
}

#[test]
fn a_voter_that_syncs_nothing_takes_its_vote_back() {
    if PowerCutDisk::is_usable() {
        let _machine = Machine::shared();
        assert_caught(cut_voter(DaemonMode::Unsynced));
    }
}

/// One master votes for the third, is cut off, and is asked for the second in the same term. Votes of one term are ordered
/// by the candidate, so that one is lower.
fn cut_voter(program: DaemonMode) -> Result<(), Harm> {
    const TERM: u64 = 1_000_000;
    let mut cluster = BareCluster::with_masters(3, "1+0", program);
    let disk = PowerCutDisk::new(&cluster.disk());
    cluster.start_all();
    let load = ValueLoad::start(cluster.addresses(), CLIENTS);
    load.warm_up();
    load.abandon();
    // Nobody leads any more, and nobody else asks for votes.
    cluster.kill("master-2");
    cluster.kill("master-3");
    let requester = VoteRequester::new(&cluster, 1);
    wait::until_true("the vote is granted", RETURN_DEADLINE, || {
        requester.request_vote(3, TERM).is_ok_and(|vote| vote.granted)
    });
    disk.cut(&cluster.processes(), ProcessState::Stopped);
    cluster.start("master-1");
    let answer = wait::within(RETURN_DEADLINE, || requester.request_vote(2, TERM).ok());
    let Some(answer) = answer else { return Err(Harm::of_daemons("the voter does not come back", &cluster)) };
    let vote = answer.vote.unwrap_or_default();
    if answer.granted || (vote.term, vote.master) != (TERM, 3) {
        return Err(Harm::Loss(format!("in term {TERM} it voted for 3 and, after the cut, says {answer:?}")));
    }
    Ok(())
}

#[test]
fn every_sealed_blob_outlives_cuts_of_its_node() {
    if PowerCutDisk::is_usable() {
        let _machine = Machine::shared();
        let cuts = Scale::from_environment().power_cuts;
        cut_node(DaemonMode::Cairn, cuts, ProcessState::Stopped).unwrap_or_else(|harm| panic!("{harm}"));
    }
}

/// What was never synced lies on the disk in pieces then, and must not pass for damage.
#[test]
fn every_sealed_blob_outlives_cuts_below_daemons_that_go_on_working() {
    if PowerCutDisk::is_usable() {
        let _machine = Machine::shared();
        let cuts = Scale::from_environment().power_cuts;
        cut_node(DaemonMode::Cairn, cuts, ProcessState::Running).unwrap_or_else(|harm| panic!("{harm}"));
    }
}

#[test]
#[ignore = "full size"]
fn a_node_that_syncs_nothing_is_caught_by_the_same_cuts() {
    if PowerCutDisk::is_usable() {
        let _machine = Machine::shared();
        assert_caught(cut_node(DaemonMode::Unsynced, CONTROL_CUTS, ProcessState::Stopped));
    }
}

/// Three masters that sync and a node on one disk, without any redundancy, under clients that write blobs small and
/// large.
fn cut_node(node: DaemonMode, cuts: u32, at_work: ProcessState) -> Result<(), Harm> {
    let mut cluster = BareCluster::with_masters(3, "1+0", DaemonMode::Cairn);
    cluster.add_node("node-1", node);
    let disk = PowerCutDisk::new(&cluster.disk());
    for _ in 0..cuts {
        cluster.start_all();
        let load = BlobLoad::start(cluster.addresses());
        load.run_until(rand::rng().random_range(40..160));
        println!("{:.0} blobs a second", load.rate());
        let before = load.committed();
        disk.cut(&cluster.processes(), at_work);
        let after = load.abandon();
        let committed = if at_work == ProcessState::Running { before } else { after };
        cluster.start_all();
        let read = committed.read_all(&cluster.addresses(), RETURN_DEADLINE);
        println!("{} blobs committed, {} bytes: {read:?}", committed.count(), committed.bytes());
        read.map_err(|missing| {
            let why = missing.to_string();
            if missing.is_lost() { Harm::Loss(why) } else { Harm::of_daemons(&why, &cluster) }
        })?;
        for process in cluster.processes() {
            process.kill();
        }
    }
    Ok(())
}
