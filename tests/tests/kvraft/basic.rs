//! Tests without crashes or partitions.

use std::time::Duration;

use cairn_tests::history::History;
use cairn_tests::linearizability::{STEPS_LIMIT, check};
use cairn_tests::network::FaultRates;
use cairn_tests::recording_client::RecordingClient;
use cairn_tests::scale::Scale;
use cairn_tests::store_group::{GroupOptions, StoreGroup};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::LONG_LOG;
use crate::generic::{GenericTest, connect};

/// The Raft heartbeat interval.
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(100);

#[tokio::test(flavor = "multi_thread")]
async fn test_basic() {
    GenericTest { clients: 1, ..GenericTest::RELIABLE }.run().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn test_concurrent() {
    GenericTest::RELIABLE.run().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn test_unreliable() {
    GenericTest { unreliable: true, ..GenericTest::RELIABLE }.run().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn test_unreliable_one_key() {
    const CLIENTS: u64 = 5;
    const APPENDS: u64 = 10;
    let options = GroupOptions { size: 3, limits: LONG_LOG, seed: rand::random() };
    println!("network seed: {}", options.seed);
    let group = StoreGroup::start(&options).await;
    group.elected().await;
    group.network().set_rates(FaultRates::UNRELIABLE);
    let history = History::default();
    let reader = RecordingClient::new(0, group.client(0).await, &history);
    reader.put("k", "").await;
    let mut appending = JoinSet::new();
    for client in connect(&group, 0, CLIENTS, &history).await {
        appending.spawn(async move {
            for number in 0..APPENDS {
                let token = format!("x {} {number} y", client.id());
                client.append("k", token).await;
            }
        });
    }
    appending.join_all().await;
    let value = reader.get("k").await;
    for client in 1..=CLIENTS {
        let places: Vec<usize> = (0..APPENDS)
            .map(|number| {
                let token = format!("x {client} {number} y");
                assert_eq!(value.matches(&token).count(), 1, "{token:?} in {value:?}");
                value.find(&token).unwrap()
            })
            .collect();
        assert!(places.is_sorted(), "client {client} in {value:?}");
    }
    let stats = group.network().stats();
    assert!(stats.requests_lost > 0 && stats.responses_lost > 0, "inconclusive: no request or no response was lost");
    check(&history.operations(), STEPS_LIMIT).unwrap();
}

/// An append must be replicated immediately instead of waiting for the next heartbeat.
#[tokio::test(flavor = "multi_thread")]
async fn test_speed() {
    let group = StoreGroup::start(&GroupOptions { size: 3, limits: LONG_LOG, seed: 1 }).await;
    group.elected().await;
    let client = RecordingClient::new(1, group.client(1).await, &History::default());
    let mut times = Vec::new();
    for number in 0..Scale::from_environment().appends {
        let begun = Instant::now();
        client.append("k", format!("x {number} y")).await;
        times.push(begun.elapsed());
    }
    times.sort_unstable();
    let median = times[times.len() / 2];
    println!("median latency of {} appends: {median:?}", times.len());
    assert!(median < HEARTBEAT_INTERVAL / 2, "the median append latency is too high: {median:?}");
}
