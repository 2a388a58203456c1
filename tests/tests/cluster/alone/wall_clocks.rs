//! Goal: a jump of one master's wall clock under load has no effect, except that an elected master hands over.

use std::time::{Duration, Instant};

use cairn_fs::client::{Client, ClientOptions};
use cairn_proto::wire;
use cairn_tests::bare_cluster::{BareCluster, DaemonMode};
use cairn_tests::value_load::ValueLoad;
use cairn_tests::wait;

const CLIENTS: u64 = 8;
const SECOND_MS: i64 = 1000;
const HOUR_MS: i64 = 3600 * SECOND_MS;
/// Successive offsets applied to each master's clock. The last one restores the clock.
const OFFSETS_MS: [i64; 5] = [HOUR_MS, -HOUR_MS, 10 * SECOND_MS, -10 * SECOND_MS, 0];
/// Number of responses between two jumps. They take about a second, during which the lease is extended.
const RESPONSES_PER_JUMP: usize = 300;
/// Time after which a lease expires unless it is extended.
const LEASE_PERIOD: Duration = Duration::from_secs(2);
const DEADLINE: Duration = Duration::from_secs(10);
/// Attempts per jump. A stalled machine can cause one election, but a dependency on the clock causes one every time.
const TRIES: usize = 3;

#[test]
fn wall_clock_jumps_do_not_affect_cluster() {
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
                assert!(
                    disturbed.len() < TRIES,
                    "{name}: every jump from {from_ms} to {to_ms} ms disturbed the cluster: {disturbed:?}"
                );
            }
            from_ms = to_ms;
        }
    }
    let ended = load.end();
    println!("{} responses", ended.responses.count());
    ended.check();
    for name in cluster.names() {
        let output = cluster.read_log(&name);
        assert!(!output.contains("session timed out"), "{name} expired a session:\n{output}");
    }
}

/// Moves a master's clock under load. Fails with a description if a needless election or a pause follows.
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
    let hands_over = to_ms != 0 && name == cluster.master_at(&before.address);
    if hands_over {
        wait::until_true(&format!("{name} hands over"), DEADLINE, || lease().address != before.address);
    }
    load.wait_for_responses(RESPONSES_PER_JUMP);
    let (after, gap) = (lease(), load.responses().longest_gap_since(jumps_at));
    if !hands_over && (after.epoch, &after.address) != (before.epoch, &before.address) {
        return Err(format!("{} was elected after {}", after.address, before.address));
    }
    if gap < LEASE_PERIOD { Ok(()) } else { Err(format!("no response for {gap:?}")) }
}
