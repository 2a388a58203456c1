//! Tests for the repair grace period: dead nodes that return, and cases in which the repair does not wait.

use std::time::Duration;

use cairn_proto::wire;
use tokio::time::timeout;

use super::{DEAD, GRACE_EXPIRED, nodes_of, repair_after, segment_of};
use crate::fakes::TestCluster;
use crate::state::keys;

#[tokio::test(start_paused = true)]
async fn nothing_is_rebuilt_if_node_returns_within_grace_period() {
    let world = TestCluster::new(7).await;
    let session = world.session().await;
    world.put(session, 1, "a").await;
    let before = segment_of(&world, "a").await;
    let away = nodes_of(&before)[2];
    world.nodes.with(away, |node| node.up = false);
    for _ in 0..5 {
        repair_after(&world, Duration::from_secs(10)).await;
    }
    let report = world.leader.repair.report();
    assert_eq!((report.pending, report.awaited, report.awaited_s), (1, 1, Some(15)));
    assert!(!world.leader.repair.is_idle(), "rebalancing should pause while a node is awaited");
    world.nodes.with(away, |node| node.up = true);
    repair_after(&world, Duration::from_secs(1)).await;
    let report = world.leader.repair.report();
    assert_eq!((report.pending, report.awaited_s, report.rebuilt_chunks), (0, None, 0));
    assert_eq!((segment_of(&world, "a").await, world.count(keys::REPAIRS)), (before, 0));
}

#[tokio::test(start_paused = true)]
async fn segment_without_spare_chunks_is_repaired_immediately() {
    let world = TestCluster::new(8).await;
    let session = world.session().await;
    world.put(session, 1, "a").await;
    let away = nodes_of(&segment_of(&world, "a").await);
    for number in &away[..2] {
        world.nodes.with(*number, |node| node.up = false);
    }
    repair_after(&world, DEAD).await;
    let left = nodes_of(&segment_of(&world, "a").await);
    let count = away[..2].iter().filter(|number| left.contains(number)).count();
    assert_eq!((left.len(), count), (6, 1), "only one chunk should be rebuilt, which restores one spare chunk");
}

#[tokio::test(start_paused = true)]
async fn rebuild_is_cancelled_when_node_returns() {
    let world = TestCluster::new(7).await;
    let session = world.session().await;
    world.put(session, 1, "a").await;
    let before = segment_of(&world, "a").await;
    let away = nodes_of(&before)[2];
    let spare = (1..=7).find(|number| !nodes_of(&before).contains(number)).unwrap();
    world.nodes.with(away, |node| node.up = false);
    tokio::time::advance(GRACE_EXPIRED).await;
    world.poll_nodes().await;
    world.nodes.with(spare, |node| node.stuck = true);
    let job = &world.leader.repair;
    job.scan().await.unwrap();
    let repair = tokio::spawn(job.clone().repair_batch(job.take().unwrap()));
    while world.count(keys::REPAIRS) == 0 {
        tokio::task::yield_now().await;
    }
    world.nodes.with(away, |node| node.up = true);
    world.nodes.with(spare, |node| node.stuck = false);
    world.poll_nodes().await;
    job.scan().await.unwrap();
    timeout(Duration::from_secs(1), repair).await.expect("the rebuild should be cancelled").unwrap().unwrap();
    repair_after(&world, Duration::from_secs(1)).await;
    assert_eq!((segment_of(&world, "a").await, world.count(keys::REPAIRS), job.pending()), (before, 0, 0));
    world.leader.collection().round().await.unwrap();
    assert_eq!(world.count(keys::GARBAGE), 0, "the partially rebuilt chunk should be deleted");
}

#[tokio::test(start_paused = true)]
async fn drains_count_on_a_dead_node_until_it_is_replaced() {
    let world = TestCluster::new(6).await;
    let old = world.nodes.info(3);
    world.nodes.with(3, |node| node.up = false);
    repair_after(&world, GRACE_EXPIRED).await;
    assert_eq!(world.leader.nodes.staying(&[]).len(), 6);
    let new = wire::NodeInfo { name: old.name, ..world.nodes.add_at(8, &old.address) };
    world.leader.nodes.join(None, new).await.unwrap();
    repair_after(&world, DEAD).await;
    assert_eq!(world.leader.nodes.staying(&[]).len(), 6);
}

#[tokio::test(start_paused = true)]
async fn replaced_node_is_repaired_without_grace_period() {
    let world = TestCluster::new(6).await;
    let session = world.session().await;
    world.put(session, 1, "a").await;
    let old = world.nodes.info(3);
    let new = wire::NodeInfo { name: old.name, ..world.nodes.add_at(8, &old.address) };
    world.leader.nodes.join(None, new).await.unwrap();
    repair_after(&world, DEAD).await;
    assert_eq!(nodes_of(&segment_of(&world, "a").await), [1, 2, 4, 5, 6, 8]);
}
