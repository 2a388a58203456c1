//! Tests in which the elected master can only send or only receive. It must stop serving, and another master must take
//! over.

use std::collections::BTreeSet;
use std::time::Duration;

use cairn_tests::history::History;
use cairn_tests::linearizability::{STEPS_LIMIT, check};
use cairn_tests::network::Peer;
use cairn_tests::recording_client::RecordingClient;
use cairn_tests::store_group::{GroupOptions, StoreGroup, WAIT_TIMEOUT};
use tokio::time::{Instant, timeout};

use crate::LONG_LOG;
use crate::generic::connect;
use crate::load::Load;
use crate::nemesis::restrict_client;
use crate::shared_keys::{read_all, use_shared_keys};

const CLIENTS: u64 = 5;
/// The client that can reach only the previously elected master, so that it would observe stale responses.
const RESTRICTED_CLIENT: u64 = 1;
/// Time limit for another master to take over.
const FAILOVER_LIMIT: Duration = Duration::from_secs(6);
/// Number of attempts. The machine may stall during one, but a master that fails to step down is slow in all of them.
const ATTEMPTS: usize = 3;

#[tokio::test(flavor = "multi_thread")]
async fn test_failover_if_elected_master_cannot_receive() {
    cut_one_way(|elected, other| (other, elected)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn test_failover_if_elected_master_cannot_send() {
    cut_one_way(|elected, other| (elected, other)).await;
}

async fn cut_one_way(direction: impl Fn(Peer, Peer) -> (Peer, Peer)) {
    let group = StoreGroup::start(&GroupOptions { size: 5, limits: LONG_LOG, seed: rand::random() }).await;
    let history = History::default();
    group.elected().await;
    let load = Load::start(connect(&group, 0, CLIENTS, &history).await, use_shared_keys);
    let witness = RecordingClient::new(0, group.client(0).await, &history);
    load.warm_up().await;
    let mut all = Vec::new();
    while all.len() < ATTEMPTS && all.iter().all(|took| *took > FAILOVER_LIMIT) {
        all.push(measure_failover(&group, &load, &witness, &direction).await);
    }
    println!("failover times: {all:?}");
    assert!(all.iter().any(|took| *took <= FAILOVER_LIMIT), "every failover was too slow: {all:?}");
    let used = timeout(WAIT_TIMEOUT, load.finish()).await.expect("some operations never completed");
    read_all(&witness, used).await;
    assert!(group.network().stats().cut_off > 0, "inconclusive: no cut link affected a request");
    check(&history.operations(), STEPS_LIMIT).unwrap();
}

/// Cuts the elected master's links to the other masters in one direction, until another master has served some
/// requests. Returns the failover time.
async fn measure_failover(
    group: &StoreGroup,
    load: &Load<BTreeSet<String>>,
    witness: &RecordingClient,
    direction: impl Fn(Peer, Peer) -> (Peer, Peer),
) -> Duration {
    let elected = group.elected().await;
    restrict_client(group, RESTRICTED_CLIENT, &[elected]);
    for other in group.ids().into_iter().filter(|id| *id != elected) {
        let (from, to) = direction(Peer::Master(elected), Peer::Master(other));
        group.network().cut(from, to);
    }
    let cut_at = Instant::now();
    timeout(WAIT_TIMEOUT, witness.append("after the cut", "x")).await.expect("no other master took over");
    let took = cut_at.elapsed();
    timeout(WAIT_TIMEOUT, load.wait_for_operations(200)).await.expect("the new master stopped serving");
    assert_ne!(group.elected().await, elected);
    group.network().heal();
    took
}
