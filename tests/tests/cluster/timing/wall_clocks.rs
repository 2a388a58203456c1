//! Goal: wall clocks are for people. Those of single masters jump under load, and nothing happens.

use std::time::{Duration, Instant};

use cairn_fs::client::{Client, ClientOptions};
use cairn_master::clock::{SystemClock, WallClock};
use cairn_proto::wire;
use cairn_tests::bare_cluster::{BareCluster, DaemonMode};
use cairn_tests::value_load::ValueLoad;
use cairn_tests::{Machine, wait};

const CLIENTS: u64 = 8;
const SECOND_MS: i64 = 1000;
const HOUR_MS: i64 = 3600 * SECOND_MS;
/// Where each clock is moved to in turn, and back.
const OFFSETS_MS: [i64; 5] = [HOUR_MS, -HOUR_MS, 10 * SECOND_MS, -10 * SECOND_MS, 0];
/// How far the end of a lease in its record may be from the clock of its holder: its period and some delay.
const LEASE_SLACK_MS: i64 = 4 * SECOND_MS;
/// Answers between two jumps: about a second, in which the lease is extended.
const ANSWERS: usize = 300;
/// The lease runs out if it is not extended for so long.
const LEASE_PERIOD: Duration = Duration::from_secs(2);
const DEADLINE: Duration = Duration::from_secs(10);
/// The machine may stand still for as long as a lease; a clock that matters costs an election every time.
const TRIES: usize = 3;

#[test]
#[ignore = "full size"]
fn wall_clocks_of_single_masters_that_jump_under_load_change_nothing() {
    let _machine = Machine::exclusive();
    let mut cluster = BareCluster::with_masters(3, "1+0", DaemonMode::OffsetClock);
    cluster.start_all();
    let load = ValueLoad::start(cluster.addresses(), CLIENTS);
    load.warm_up();
    let connecting = Client::connect(ClientOptions::new(cluster.addresses(), "test"));
    let client = load.runtime().block_on(connecting).unwrap();
    let lease = || load.runtime().block_on(client.leader()).unwrap().lease.unwrap();
    for name in cluster.names() {
        let mut from_ms = 0;
        for to_ms in OFFSETS_MS {
            let mut disturbed = Vec::new();
            while let Err(why) = jump(&cluster, &load, lease, &name, (from_ms, to_ms)) {
                println!("{name}, from {from_ms} to {to_ms} ms: {why}");
                disturbed.push(why);
                assert!(disturbed.len() < TRIES, "{name}, from {from_ms} to {to_ms} ms, every time: {disturbed:?}");
            }
            from_ms = to_ms;
        }
    }
    let ended = load.end();
    println!("{} answers", ended.responses.count());
    ended.check();
    for name in cluster.names() {
        let said = cluster.read_log(&name);
        assert!(!said.contains("session timed out"), "{name} ended a session:\n{said}");
    }
}

/// Has the clock of a master jump under load; says what happened if anything did.
fn jump(
    cluster: &BareCluster,
    load: &ValueLoad,
    lease: impl Fn() -> wire::LeaderLease,
    name: &str,
    (from_ms, to_ms): (i64, i64),
) -> Result<(), String> {
    cluster.move_clock(name, from_ms);
    load.responses().require_load(Duration::from_secs(1));
    let (before, jumps_at) = (lease(), Instant::now());
    cluster.move_clock(name, to_ms);
    if name == cluster.master_at(&before.address) {
        let what = format!("the lease of {name} shows a clock that is off by {to_ms} ms");
        wait::until_true(&what, DEADLINE, || shows(&lease(), to_ms) || lease().epoch != before.epoch);
    }
    load.wait_for_responses(ANSWERS);
    let (after, gap) = (lease(), load.responses().longest_gap_since(jumps_at));
    if (after.epoch, &after.address) != (before.epoch, &before.address) {
        return Err(format!("{} was elected after {}", after.address, before.address));
    }
    if gap < LEASE_PERIOD { Ok(()) } else { Err(format!("no answer for {gap:?}")) }
}

/// Whether the holder's clock was off when it wrote the record.
fn shows(lease: &wire::LeaderLease, offset_ms: i64) -> bool {
    let signed = |unix_ms: u64| i64::try_from(unix_ms).unwrap();
    let ahead_ms = signed(lease.end_at_ms) - signed(SystemClock.unix_ms());
    if offset_ms < 0 {
        // Never before the start of the lease, however far the clock jumps back.
        ahead_ms < -LEASE_SLACK_MS
    } else {
        (ahead_ms - offset_ms).abs() < LEASE_SLACK_MS
    }
}
