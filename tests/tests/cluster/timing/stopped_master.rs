//! Goal: an elected master that is paused for longer than its lease serves no stale data when it resumes.

use std::time::{Duration, Instant};

use cairn_tests::direct_requests::{DirectKind, DirectOutcome, DirectRequest, DirectRequests};
use cairn_tests::file_load::FileLoad;
use cairn_tests::scale::Scale;
use cairn_tests::value_load::ValueLoad;
use cairn_tests::{ClusterOptions, DevCluster, Process, wait};
use nix::sys::signal::Signal;

const CLIENTS: u64 = 8;
/// Time allowed for another master to take over. The lease must expire, and the clients' requests must time out.
const FAILOVER_LIMIT: Duration = Duration::from_secs(8);
const STOP_DEADLINE: Duration = Duration::from_secs(10);
/// Maximum attempts to pause the master with every kind of request in flight. A failed attempt is far shorter than the
/// lease.
const STOP_ATTEMPTS: usize = 50;
/// Minimum number of requests of each kind that the resumed master must refuse.
const MIN_REFUSED: usize = 20;

#[test]
fn paused_master_serves_no_stale_data_after_resuming() {
    let cluster = DevCluster::start(ClusterOptions::default().nodes(1).layout("1+0"));
    let masters = cluster.addresses();
    let elected = cluster.elected();
    let load = ValueLoad::start(masters.clone(), CLIENTS);
    let files = FileLoad::start(&load, masters);
    let direct = DirectRequests::start(&load, &cluster.address(&elected));
    load.warm_up();
    direct.wait_completed(500);

    let process = cluster.process(&elected);
    let stopped_at = stop_with_requests_in_flight(process, &direct);
    let pause = load.wait_for_recovery(stopped_at, FAILOVER_LIMIT);
    assert_ne!(cluster.elected(), elected);
    let resume_after = stopped_at + Scale::from_environment().stop_master;
    wait::until_true("the master has been paused for long enough", Duration::from_mins(1), || {
        Instant::now() >= resume_after
    });
    load.responses().require_load(Duration::from_secs(1));
    assert!(process.is_stopped(), "inconclusive: the master resumed early");

    let resumed_at = Instant::now();
    process.signal(Signal::SIGCONT);
    direct.wait_completed_of_each_kind(resumed_at, MIN_REFUSED);
    let requests = direct.end(&load);
    files.end();
    let ended = load.end();
    println!("{} responses, a pause of {pause:?}; {} direct requests", ended.responses.count(), requests.len());
    check_direct(&requests, stopped_at, resumed_at);
    ended.check();
}

/// Pauses a master while it has requests of every kind in flight, and returns the time of the pause.
#[track_caller]
fn stop_with_requests_in_flight(process: Process, direct: &DirectRequests) -> Instant {
    for _ in 0..STOP_ATTEMPTS {
        process.signal(Signal::SIGSTOP);
        process.wait_stopped(STOP_DEADLINE);
        let stopped_at = Instant::now();
        if direct.has_requests_in_flight_since(stopped_at) {
            return stopped_at;
        }
        process.signal(Signal::SIGCONT);
        direct.wait_completed(100);
    }
    panic!("inconclusive: the master never had every kind of request in flight");
}

/// Checks the requests sent directly to the paused master. It must serve none that was sent after the pause, because
/// another master is elected. The history check covers the requests that it did serve.
#[track_caller]
fn check_direct(requests: &[DirectRequest], stopped_at: Instant, resumed_at: Instant) {
    for kind in DirectKind::ALL {
        let of_kind = || requests.iter().filter(move |request| request.kind == kind);
        let served_before = of_kind().filter(|request| request.ended_at < stopped_at && served(request)).count();
        let was_in_flight = |request: &&DirectRequest| request.sent_at < stopped_at && request.ended_at > resumed_at;
        let in_flight = of_kind().filter(|request| was_in_flight(request) && !got_no_response(request)).count();
        let since = || of_kind().filter(|request| request.sent_at >= stopped_at);
        let refused = since().filter(|request| matches!(request.outcome, DirectOutcome::Refused(_))).count();
        println!("{kind:?}: {served_before} served before the stop, {in_flight} in flight at it, {refused} refused");
        assert!(
            served_before > 0 && in_flight > 0 && refused >= MIN_REFUSED,
            "inconclusive: too few {kind:?} requests"
        );
        let stale = since().find(|request| served(request));
        assert!(stale.is_none(), "the old master served a request after losing its lease: {stale:?}");
    }
}

fn served(request: &DirectRequest) -> bool {
    request.outcome == DirectOutcome::Served
}

/// Returns true if the request got no response, in which case it may never have reached the master.
fn got_no_response(request: &DirectRequest) -> bool {
    matches!(request.outcome, DirectOutcome::Broken(_))
}
