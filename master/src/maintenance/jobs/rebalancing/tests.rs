//! Tests for rebalancing after nodes are added, and for stopping and resuming it.

use std::time::Duration;

use super::{CHECK_INTERVAL, NO_PROGRESS_PAUSE};
use crate::fakes::TestCluster;
use crate::state::keys;

/// Capacity of each node. The 60 test blobs fill six nodes about halfway.
const LIMIT_BYTES: u64 = 600_000;
const BLOBS: u64 = 60;
/// Tolerated difference between fill levels, in percent.
const MAX_GAP_PERCENT: u64 = 5;

/// Adds a node with a capacity of `LIMIT_BYTES`.
async fn add(world: &TestCluster, number: u8) {
    let info = world.nodes.add(number);
    world.nodes.with(number, |node| node.limit_bytes = LIMIT_BYTES);
    world.leader.nodes.join(None, info).await.unwrap();
}

/// Returns a cluster of six nodes with blobs and two empty nodes.
async fn unbalanced_cluster() -> TestCluster {
    let world = TestCluster::new(6).await;
    for number in 1..=6 {
        world.nodes.with(number, |node| node.limit_bytes = LIMIT_BYTES);
    }
    world.poll_nodes().await;
    let session = world.session().await;
    for number in 1..=BLOBS {
        world.put(session, number, &number.to_string()).await;
    }
    add(&world, 7).await;
    add(&world, 8).await;
    world.poll_nodes().await;
    world.leader.repair.round().await.unwrap();
    world
}

/// Advances the clock, runs one round, and returns the number of chunks moved.
async fn moved_after(world: &TestCluster, time: Duration) -> usize {
    tokio::time::advance(time).await;
    world.poll_nodes().await;
    world.leader.rebalancing.round().await.unwrap()
}

/// Runs rebalancing to completion and returns the number of chunks moved.
async fn rebalance(world: &TestCluster) -> usize {
    let mut moved = 0;
    // Rebalancing ends with the first pass that moves nothing.
    for _ in 0..20 {
        moved += world.leader.rebalancing.round().await.unwrap();
        tokio::time::advance(Duration::from_secs(11)).await;
        world.poll_nodes().await;
        world.leader.collection().round().await.unwrap();
    }
    moved
}

/// Returns the difference between the highest and the lowest fill level, in percent.
async fn gap(world: &TestCluster) -> u64 {
    let listed = world.leader.administration.list().await.unwrap();
    let held = || listed.iter().map(|status| status.chunk_bytes);
    (held().max().unwrap() - held().min().unwrap()) * 100 / LIMIT_BYTES
}

#[tokio::test(start_paused = true)]
async fn rebalancing_fills_new_nodes_and_then_stops() {
    let world = unbalanced_cluster().await;
    assert!(gap(&world).await > MAX_GAP_PERCENT);
    assert!(rebalance(&world).await > 0);
    assert!(gap(&world).await <= MAX_GAP_PERCENT, "{}", gap(&world).await);
    assert_eq!(rebalance(&world).await, 0);
    assert_eq!((world.count(keys::REPAIRS), world.count(keys::GARBAGE)), (0, 0));
    let listed = world.leader.administration.list().await.unwrap();
    assert!(listed.iter().all(|status| status.chunks == status.stored_chunks), "the source chunks should be deleted");
    assert_eq!(world.leader.status().await.unwrap().redundancy[0].spare_chunks, 2);
}

#[tokio::test(start_paused = true)]
async fn rebalancing_stop_and_resume_survive_elections() {
    let world = unbalanced_cluster().await;
    world.leader.rebalancing.set_stopped(true).await.unwrap();
    let world = world.elect_again().await;
    assert!(world.leader.rebalancing.report().unwrap().stopped);
    assert_eq!(rebalance(&world).await, 0);
    world.leader.rebalancing.set_stopped(false).await.unwrap();
    assert!(world.leader.rebalancing.round().await.unwrap() > 0);
    let world = world.elect_again().await;
    world.leader.repair.round().await.unwrap();
    rebalance(&world).await;
    assert!(gap(&world).await <= MAX_GAP_PERCENT);
}

#[tokio::test(start_paused = true)]
async fn pass_without_a_move_is_repeated_only_after_a_change() {
    let world = TestCluster::new(6).await;
    let session = world.session().await;
    for number in 1..=BLOBS {
        world.put(session, number, &number.to_string()).await;
    }
    world.nodes.with(1, |node| node.limit_bytes = LIMIT_BYTES);
    world.leader.repair.round().await.unwrap();
    let mut scans = Vec::new();
    for _ in 0..2 {
        tokio::time::advance(NO_PROGRESS_PAUSE).await;
        world.poll_nodes().await;
        world.store.take_scans(keys::SEGMENTS);
        assert_eq!(world.leader.rebalancing.round().await.unwrap(), 0);
        scans.push(world.store.take_scans(keys::SEGMENTS));
    }
    assert_eq!(scans, [1, 0]);
    add(&world, 7).await;
    world.poll_nodes().await;
    world.leader.repair.round().await.unwrap();
    assert!(moved_after(&world, CHECK_INTERVAL).await > 0);
}

#[tokio::test(start_paused = true)]
async fn rebalancing_moves_nothing_while_repairs_are_pending() {
    let world = unbalanced_cluster().await;
    world.nodes.with(1, |node| node.up = false);
    tokio::time::advance(Duration::from_secs(6)).await;
    world.poll_nodes().await;
    for number in 7..=8 {
        world.nodes.with(number, |node| node.fail_rebuilds = true);
    }
    world.leader.repair.round().await.unwrap();
    assert!(world.leader.repair.pending() > 0);
    assert_eq!(world.leader.rebalancing.round().await.unwrap(), 0);
    assert!(world.leader.rebalancing.report().unwrap().waiting);
}
