//! Tests for repair: target selection, waiting for dead nodes, and cleanup of surplus chunks.

mod absent;
mod backlog;
mod completion;
mod cut_links;
mod findings;
mod grace_period;
mod offline_devices;
mod spread;

use std::time::Duration;

use cairn_proto::ids::{IncarnationId, SegmentId, SessionId};
use cairn_proto::wire;

use crate::fakes::TestCluster;
use crate::state::keys;
use crate::store::Epoch;

const DEAD: Duration = Duration::from_secs(6);
/// Time from a node's last response until its repair grace period has expired.
const GRACE_EXPIRED: Duration = Duration::from_secs(66);

/// Advances the clock, polls the nodes, and runs all repairs that are ready.
async fn repair_after(world: &TestCluster, time: Duration) {
    tokio::time::advance(time).await;
    world.poll_nodes().await;
    world.leader.repair.round().await.unwrap();
}

async fn segment_of(world: &TestCluster, key: &str) -> wire::Segment {
    world.look_up(key).await.unwrap().segments.remove(0)
}

fn nodes_of(segment: &wire::Segment) -> Vec<u8> {
    let mut nodes: Vec<u8> = segment.chunks.iter().filter_map(|chunk| chunk.node.first().copied()).collect();
    nodes.sort_unstable();
    nodes
}

fn id_of(segment: &wire::Segment) -> SegmentId {
    SegmentId::from_wire(&segment.id).unwrap()
}

/// Commits a blob whose chunk 1 is a hole, and collects any garbage on the node intended for that chunk.
async fn put_with_hole(world: &TestCluster, session: SessionId, key: &str) {
    let mut opened = world.open(session, 1, key, false).await.unwrap();
    opened.targets[1] = wire::NodeInfo::default();
    let request = world.written(session, 1, key, &opened, 20_000);
    world.leader.blobs.commit(request).await.unwrap();
    world.leader.collection().round().await.unwrap();
    assert_eq!(world.count(keys::GARBAGE), 0);
}

#[tokio::test(start_paused = true)]
async fn hole_is_repaired_immediately() {
    let world = TestCluster::new(6).await;
    let session = world.session().await;
    put_with_hole(&world, session, "a").await;
    assert_eq!(nodes_of(&segment_of(&world, "a").await).len(), 5);
    world.leader.repair.round().await.unwrap();
    let segment = segment_of(&world, "a").await;
    assert_eq!((nodes_of(&segment), segment.version), (vec![1, 2, 3, 4, 5, 6], 2));
    assert_eq!((world.count(keys::REPAIRS), world.leader.repair.pending()), (0, 0));
    assert_eq!(world.nodes.holders(id_of(&segment)), 6);
}

#[tokio::test(start_paused = true)]
async fn dead_node_chunks_are_rebuilt_and_deleted_when_it_returns() {
    let world = TestCluster::new(7).await;
    let session = world.session().await;
    world.put(session, 1, "a").await;
    let before = nodes_of(&segment_of(&world, "a").await);
    let (dead, spare) = (before[2], (1..=7).find(|number| !before.contains(number)).unwrap());
    world.nodes.with(dead, |node| node.up = false);
    repair_after(&world, Duration::from_secs(3)).await;
    assert_eq!(nodes_of(&segment_of(&world, "a").await), before, "a suspect node should not trigger a repair");
    repair_after(&world, GRACE_EXPIRED).await;
    let segment = segment_of(&world, "a").await;
    assert!(nodes_of(&segment).contains(&spare) && !nodes_of(&segment).contains(&dead));
    assert_eq!(world.nodes.holders(id_of(&segment)), 7);
    world.nodes.with(dead, |node| node.up = true);
    repair_after(&world, Duration::from_secs(1)).await;
    world.heartbeat(session).unwrap();
    world.leader.collection().round().await.unwrap();
    assert_eq!(world.nodes.holders(id_of(&segment)), 6);
    assert_eq!((world.count(keys::REPAIRS), world.count(keys::GARBAGE)), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn pending_repair_is_dropped_when_node_returns() {
    let world = TestCluster::new(6).await;
    let session = world.session().await;
    world.put(session, 1, "a").await;
    let before = segment_of(&world, "a").await;
    world.nodes.with(3, |node| node.up = false);
    repair_after(&world, DEAD).await;
    assert_eq!((segment_of(&world, "a").await, world.leader.repair.pending()), (before.clone(), 1));
    world.nodes.with(3, |node| node.up = true);
    repair_after(&world, Duration::from_secs(10)).await;
    assert_eq!((segment_of(&world, "a").await, world.leader.repair.pending()), (before, 0));
}

#[tokio::test(start_paused = true)]
async fn wiped_node_is_repaired_without_grace_period() {
    let world = TestCluster::new(6).await;
    let session = world.session().await;
    world.put(session, 1, "a").await;
    world.nodes.with(4, |node| {
        node.incarnation = IncarnationId::generate();
        node.sealed.clear();
    });
    world.leader.nodes.join(None, world.nodes.info(4)).await.unwrap();
    repair_after(&world, Duration::from_secs(1)).await;
    let segment = segment_of(&world, "a").await;
    assert_eq!(nodes_of(&segment), [1, 2, 3, 4, 5, 6]);
    assert_eq!(world.nodes.holders(id_of(&segment)), 6);
    assert_eq!(world.leader.status().await.unwrap().redundancy, [wire::RedundancyCount { spare_chunks: 2, blobs: 1 }]);
}

#[tokio::test(start_paused = true)]
async fn failed_rebuild_target_is_replaced_and_cleaned_up() {
    let world = TestCluster::new(8).await;
    let session = world.session().await;
    put_with_hole(&world, session, "a").await;
    let kept = nodes_of(&segment_of(&world, "a").await);
    let free: Vec<u8> = (1..=8).filter(|number| !kept.contains(number)).collect();
    for number in &free[1..] {
        world.nodes.with(*number, |node| node.fail_rebuilds = true);
    }
    // Each attempt picks a random free node, other than the node that just failed.
    for _ in 0..20 {
        repair_after(&world, Duration::from_secs(6)).await;
        world.heartbeat(session).unwrap();
        if nodes_of(&segment_of(&world, "a").await).len() == 6 {
            break;
        }
    }
    let segment = segment_of(&world, "a").await;
    assert!(nodes_of(&segment).contains(&free[0]), "{:?} of {free:?}", nodes_of(&segment));
    world.leader.collection().round().await.unwrap();
    assert_eq!((world.count(keys::REPAIRS), world.count(keys::GARBAGE)), (0, 0));
    assert_eq!(world.nodes.holders(id_of(&segment)), 6, "failed targets should hold no chunk");
}

#[tokio::test(start_paused = true)]
async fn interrupted_repair_is_retried_without_a_survey() {
    let world = TestCluster::new(6).await;
    let session = world.session().await;
    put_with_hole(&world, session, "a").await;
    let job = &world.leader.repair;
    job.scan().await.unwrap();
    let batch = job.take().unwrap();
    world.store.depose(Epoch(2));
    assert!(job.clone().repair_batch(batch.clone()).await.is_err());
    world.store.depose(Epoch(1));
    assert_eq!((job.take(), job.pending()), (None, 1));
    tokio::time::advance(Duration::from_secs(6)).await;
    world.poll_nodes().await;
    assert_eq!(job.take().as_ref(), Some(&batch));
    job.clone().repair_batch(batch.clone()).await.unwrap();
    assert_eq!(nodes_of(&segment_of(&world, "a").await), [1, 2, 3, 4, 5, 6]);
}

#[tokio::test(start_paused = true)]
async fn repair_of_unreadable_segment_waits_until_enough_nodes_return() {
    let world = TestCluster::new(9).await;
    let session = world.session().await;
    world.put(session, 1, "a").await;
    let before = nodes_of(&segment_of(&world, "a").await);
    for number in &before[..3] {
        world.nodes.with(*number, |node| node.up = false);
    }
    repair_after(&world, DEAD).await;
    assert_eq!((nodes_of(&segment_of(&world, "a").await), world.leader.repair.pending()), (before.clone(), 1));
    world.nodes.with(before[0], |node| node.up = true);
    repair_after(&world, Duration::from_secs(6)).await;
    let left = async || {
        let healed = nodes_of(&segment_of(&world, "a").await);
        assert!(healed.contains(&before[0]), "{healed:?}");
        before[1..3].iter().filter(|number| healed.contains(number)).count()
    };
    assert_eq!(left().await, 1, "only one chunk should be rebuilt, which restores one spare chunk");
    repair_after(&world, GRACE_EXPIRED).await;
    assert_eq!(left().await, 0);
}

/// Makes nodes report the given chunks of `key` as damaged, and returns the node numbers.
async fn damage_chunks(world: &TestCluster, key: &str, chunks: &[usize]) -> Vec<u8> {
    let segment = segment_of(world, key).await;
    let node = |chunk: &usize| segment.chunks[*chunk].node[0];
    for chunk in chunks {
        let index = u32::try_from(*chunk).unwrap();
        world.nodes.with(node(chunk), |node| node.damaged.insert(id_of(&segment), index));
    }
    chunks.iter().map(node).collect()
}

#[tokio::test(start_paused = true)]
async fn damaged_chunks_are_repaired_in_place() {
    let world = TestCluster::new(7).await;
    let session = world.session().await;
    world.put(session, 1, "a").await;
    let before = segment_of(&world, "a").await;
    let damaged = damage_chunks(&world, "a", &[1, 4]).await;
    repair_after(&world, Duration::from_secs(1)).await;
    for number in damaged {
        assert!(world.nodes.with(number, |node| node.damaged.is_empty()), "node {number} still has a damaged chunk");
    }
    assert_eq!(segment_of(&world, "a").await, before, "a repair in place must not change the segment record");
    assert_eq!((world.count(keys::REPAIRS), world.leader.repair.pending()), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn missing_chunk_is_repaired_before_damaged_chunk() {
    let world = TestCluster::new(7).await;
    let session = world.session().await;
    put_with_hole(&world, session, "a").await;
    let damaged = damage_chunks(&world, "a", &[3]).await[0];
    world.poll_nodes().await;
    let job = &world.leader.repair;
    job.scan().await.unwrap();
    let batch = job.take().unwrap();
    job.clone().repair_batch(batch.clone()).await.unwrap();
    assert_eq!(nodes_of(&segment_of(&world, "a").await).len(), 6);
    assert!(!world.nodes.with(damaged, |node| node.damaged.is_empty()));
    assert_eq!(job.take().as_ref(), Some(&batch), "the damaged chunk should be repaired next");
    job.clone().repair_batch(batch.clone()).await.unwrap();
    assert!(world.nodes.with(damaged, |node| node.damaged.is_empty()));
}

#[tokio::test(start_paused = true)]
async fn failed_repair_in_place_is_retried() {
    let world = TestCluster::new(6).await;
    let session = world.session().await;
    world.put(session, 1, "a").await;
    let damaged = damage_chunks(&world, "a", &[2]).await[0];
    world.nodes.with(damaged, |node| node.fail_rebuilds = true);
    repair_after(&world, Duration::from_secs(1)).await;
    assert_eq!(world.leader.repair.pending(), 1);
    world.nodes.with(damaged, |node| node.fail_rebuilds = false);
    repair_after(&world, Duration::from_secs(6)).await;
    assert_eq!(world.leader.repair.pending(), 0);
    assert!(world.nodes.with(damaged, |node| node.damaged.is_empty()));
}

#[tokio::test(start_paused = true)]
async fn postponed_repair_is_retried_on_start_healing() {
    let world = TestCluster::new(6).await;
    let session = world.session().await;
    put_with_hole(&world, session, "a").await;
    let kept = nodes_of(&segment_of(&world, "a").await);
    let free = (1..=6).find(|number| !kept.contains(number)).unwrap();
    world.nodes.with(free, |node| node.refusing_writes = "busy".to_owned());
    repair_after(&world, Duration::from_secs(1)).await;
    let job = &world.leader.repair;
    world.nodes.with(free, |node| node.refusing_writes.clear());
    world.poll_nodes().await;
    job.scan().await.unwrap();
    assert_eq!((job.take(), job.pending()), (None, 1), "a node that accepts writes again should not trigger a survey");
    let begun = world.leader.start_healing().await.unwrap();
    assert_eq!(begun.pending, 1);
    job.clone().repair_batch(job.take().unwrap()).await.unwrap();
    assert_eq!(nodes_of(&segment_of(&world, "a").await), [1, 2, 3, 4, 5, 6]);
}

#[tokio::test(start_paused = true)]
async fn damage_report_for_chunks_not_recorded_on_the_node_is_ignored() {
    let world = TestCluster::new(7).await;
    let session = world.session().await;
    world.put(session, 1, "a").await;
    let segment = segment_of(&world, "a").await;
    let spare = (1..=7).find(|number| !nodes_of(&segment).contains(number)).unwrap();
    world.nodes.with(spare, |node| node.damaged.insert(id_of(&segment), 1));
    let first = segment.chunks[0].node[0];
    world.nodes.with(first, |node| {
        node.damaged.insert(id_of(&segment), 250);
        node.damaged.insert(SegmentId::generate(), 0);
    });
    repair_after(&world, Duration::from_secs(1)).await;
    assert_eq!(world.leader.repair.pending(), 0);
    assert_eq!(segment_of(&world, "a").await, segment);
}

#[tokio::test(start_paused = true)]
async fn scrub_starts_on_requested_or_all_responsive_nodes() {
    let world = TestCluster::new(3).await;
    let start = |nodes: &[&str]| wire::StartScrubsRequest {
        nodes: nodes.iter().map(ToString::to_string).collect(),
        bytes_per_second: 0,
    };
    world.nodes.with(3, |node| node.up = false);
    let response = world.leader.nodes.start_scrubs(start(&["node-2", "node-9", "node-3"])).await;
    assert_eq!((response.started, response.failed.len()), (vec!["node-2".to_owned()], 2));
    tokio::time::advance(DEAD).await;
    world.poll_nodes().await;
    let response = world.leader.nodes.start_scrubs(start(&[])).await;
    assert_eq!((response.started.len(), response.failed.len()), (2, 0));
    assert_eq!([1, 2, 3].map(|number| world.nodes.with(number, |node| node.scrubs_started)), [1, 2, 0]);
    let scrubs = world.leader.nodes.scrubs();
    assert_eq!((scrubs.len(), scrubs[0].name.as_str()), (3, "node-1"));
}
