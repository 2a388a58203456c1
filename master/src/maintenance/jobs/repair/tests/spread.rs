//! Tests for the spread of 4+2 segments over three hosts with four nodes each.

use std::ops::RangeInclusive;
use std::time::Duration;

use cairn_proto::ids::BootId;
use cairn_proto::wire;

use super::{DEAD, GRACE_EXPIRED, nodes_of, repair_after, segment_of};
use crate::fakes::TestCluster;

const FIRST_HOST: RangeInclusive<u8> = 1..=4;
const MOMENT: Duration = Duration::from_millis(500);

fn host(node: u8) -> u8 {
    (node - 1) / 4
}

async fn three_hosts() -> TestCluster {
    let world = TestCluster::new(12).await;
    for number in 1..=12 {
        let label = wire::Label { key: "host".to_owned(), value: host(number).to_string() };
        world.nodes.with(number, |node| node.locality = vec![label]);
        world.leader.nodes.join(None, world.nodes.info(number)).await.unwrap();
    }
    repair_after(&world, MOMENT).await;
    world
}

async fn stop_first_host(world: &TestCluster, planned: Option<Duration>) {
    for number in FIRST_HOST {
        let (id, boot) = world.nodes.with(number, |node| (node.id, node.boot));
        world.leader.nodes.leave(id, boot, planned).await.unwrap();
        world.nodes.with(number, |node| node.up = false);
    }
    repair_after(world, DEAD).await;
}

async fn start_first_host(world: &TestCluster) {
    for number in FIRST_HOST {
        world.nodes.with(number, |node| (node.up, node.boot) = (true, BootId::generate()));
        world.leader.nodes.join(None, world.nodes.info(number)).await.unwrap();
    }
}

async fn chunks_per_host(world: &TestCluster, key: &str) -> [usize; 3] {
    let nodes = nodes_of(&segment_of(world, key).await);
    [0, 1, 2].map(|wanted| nodes.iter().filter(|node| host(**node) == wanted).count())
}

async fn poorly_spread(world: &TestCluster) -> u64 {
    world.leader.status().await.unwrap().poorly_spread_segments
}

#[tokio::test(start_paused = true)]
async fn spread_is_restored_when_a_failed_host_returns() {
    let world = three_hosts().await;
    let session = world.session().await;
    world.put(session, 1, "old").await;
    stop_first_host(&world, None).await;
    world.put(session, 2, "new").await;
    assert_eq!((chunks_per_host(&world, "old").await[0], chunks_per_host(&world, "new").await), (1, [0, 3, 3]));
    start_first_host(&world).await;
    assert!(world.leader.status().await.unwrap().counting_repairs);
    world.leader.repair.round().await.unwrap();
    assert_eq!(poorly_spread(&world).await, 2, "the nodes are not writable before their first heartbeat");
    repair_after(&world, MOMENT).await;
    assert_eq!([chunks_per_host(&world, "old").await, chunks_per_host(&world, "new").await], [[2; 3]; 2]);
    assert_eq!((poorly_spread(&world).await, world.leader.repair.report().moved_chunks), (0, 3));
}

#[tokio::test(start_paused = true)]
async fn planned_stop_moves_nothing_until_it_expires() {
    let world = three_hosts().await;
    world.put(world.session().await, 1, "a").await;
    let before = segment_of(&world, "a").await;
    stop_first_host(&world, Some(Duration::from_mins(10))).await;
    let world = world.elect_again().await;
    repair_after(&world, GRACE_EXPIRED).await;
    assert_eq!((segment_of(&world, "a").await, world.leader.repair.report().awaited), (before, 1));
    repair_after(&world, Duration::from_mins(10)).await;
    assert_eq!(chunks_per_host(&world, "a").await, [0, 3, 3]);
}

#[tokio::test(start_paused = true)]
async fn failure_during_a_planned_stop_is_repaired_immediately() {
    let world = TestCluster::new(8).await;
    world.put(world.session().await, 1, "a").await;
    let holders = nodes_of(&segment_of(&world, "a").await);
    let (id, boot) = world.nodes.with(holders[0], |node| (node.id, node.boot));
    world.leader.nodes.leave(id, boot, Some(Duration::from_mins(10))).await.unwrap();
    for number in &holders[..2] {
        world.nodes.with(*number, |node| node.up = false);
    }
    repair_after(&world, DEAD).await;
    let after = nodes_of(&segment_of(&world, "a").await);
    assert!(after.contains(&holders[0]) && !after.contains(&holders[1]), "{holders:?} became {after:?}");
}

#[tokio::test(start_paused = true)]
async fn segment_committed_after_the_survey_is_counted_and_spread() {
    let world = three_hosts().await;
    let session = world.session().await;
    stop_first_host(&world, None).await;
    let opened = world.open(session, 1, "a", false).await.unwrap();
    start_first_host(&world).await;
    repair_after(&world, MOMENT).await;
    world.leader.blobs.commit(world.written(session, 1, "a", &opened, 20_000)).await.unwrap();
    assert_eq!(poorly_spread(&world).await, 1);
    repair_after(&world, MOMENT).await;
    assert_eq!((chunks_per_host(&world, "a").await, poorly_spread(&world).await), ([2; 3], 0));
}

#[tokio::test(start_paused = true)]
async fn full_host_leaves_segments_poorly_spread_across_elections() {
    let world = three_hosts().await;
    FIRST_HOST.for_each(|number| world.nodes.with(number, |node| node.used_bytes = node.limit_bytes));
    world.poll_nodes().await;
    world.put(world.session().await, 1, "a").await;
    let world = world.elect_again().await;
    repair_after(&world, MOMENT).await;
    assert_eq!((poorly_spread(&world).await, world.leader.repair.report().moved_chunks), (1, 0));
    let status = world.leader.status().await.unwrap();
    assert_eq!((status.unmovable_segments, status.free_bytes), (1, 0));
    assert_eq!(status.limiting_domains, ["host 0"]);
    assert!(world.leader.repair.is_idle(), "rebalancing should continue");
    FIRST_HOST.for_each(|number| world.nodes.with(number, |node| node.used_bytes = 0));
    repair_after(&world, Duration::from_mins(1)).await;
    assert_eq!(chunks_per_host(&world, "a").await, [2; 3]);
}

#[tokio::test(start_paused = true)]
async fn new_small_files_need_no_moves() {
    let world = three_hosts().await;
    let session = world.session().await;
    for sequence in 1..=20 {
        let opened = world.open(session, sequence, "a", false).await.unwrap();
        world.leader.blobs.commit(world.written(session, sequence, "a", &opened, 700 * sequence)).await.unwrap();
    }
    assert_eq!(poorly_spread(&world).await, 0);
}
