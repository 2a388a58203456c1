//! Tests for listing, draining and removing nodes, and for maintenance.

use std::time::Duration;

use cairn_proto::Refusal;
use cairn_proto::ids::{NodeId, SegmentId, SessionId};
use cairn_proto::wire::{self, NodeState};

use super::background::Purpose;
use crate::fakes::{TestCluster, inline_commit_request, refusal};
use crate::state::keys;

const DEAD: Duration = Duration::from_secs(6);
const GRACE: Duration = Duration::from_secs(61);

fn id(number: u8) -> NodeId {
    NodeId::from_bytes([number; 16])
}

async fn set_intent(
    world: &TestCluster,
    number: u8,
    wanted: NodeState,
) -> Result<wire::NodeInfo, crate::state::failure::Failure> {
    world.leader.administration.set_intent(id(number), wanted, Duration::from_mins(10)).await
}

/// Advances the clock, polls the nodes, and runs one round of repair and garbage collection.
async fn run_jobs_after(world: &TestCluster, time: Duration) {
    tokio::time::advance(time).await;
    world.poll_nodes().await;
    world.leader.repair.round().await.unwrap();
    world.leader.collection().round().await.unwrap();
}

/// Runs background jobs and session heartbeats until a drain has had time to finish.
async fn finish_drain(world: &TestCluster, session: SessionId) {
    for _ in 0..3 {
        run_jobs_after(world, Duration::from_secs(1)).await;
        world.heartbeat(session).unwrap();
    }
}

async fn status(world: &TestCluster, number: u8) -> wire::NodeStatus {
    let listed = world.leader.administration.list().await.unwrap();
    let named = |status: &wire::NodeStatus| status.node.as_ref().unwrap().id == id(number).to_wire();
    listed.into_iter().find(named).unwrap()
}

async fn segment_of(world: &TestCluster, key: &str) -> wire::Segment {
    world.look_up(key).await.unwrap().segments.remove(0)
}

fn has_chunk_on(segment: &wire::Segment, number: u8) -> bool {
    segment.chunks.iter().any(|chunk| chunk.node == id(number).to_wire())
}

/// Returns the number of the node that holds the first chunk of `key`.
async fn first_chunk_node(world: &TestCluster, key: &str) -> u8 {
    segment_of(world, key).await.chunks[0].node[0]
}

#[tokio::test(start_paused = true)]
async fn drained_node_can_be_removed() {
    let world = TestCluster::new(7).await;
    let session = world.session().await;
    world.put(session, 1, "a").await;
    let node = first_chunk_node(&world, "a").await;
    set_intent(&world, node, NodeState::Draining).await.unwrap();
    let before = status(&world, node).await;
    assert_eq!(
        (before.chunks, before.stored_chunks, before.drained),
        (1, 0, false),
        "no heartbeat has reported the chunk yet"
    );
    finish_drain(&world, session).await;
    let segment = segment_of(&world, "a").await;
    assert!(!has_chunk_on(&segment, node) && segment.version == 2);
    assert_eq!(world.nodes.holders(SegmentId::from_wire(&segment.id).unwrap()), 6);
    let empty = status(&world, node).await;
    assert_eq!((empty.chunks, empty.stored_chunks, empty.drained), (0, 0, true));
    assert_eq!((world.count(keys::REPAIRS), world.count(keys::GARBAGE)), (0, 0));
    world.leader.administration.remove(id(node), false).await.unwrap();
    world.leader.administration.remove(id(node), false).await.unwrap();
    assert_eq!(world.leader.administration.list().await.unwrap().len(), 6);
    assert_eq!(world.leader.status().await.unwrap().nodes.len(), 6);
    assert!(world.leader.nodes.join(None, world.nodes.info(node)).await.is_err(), "a removed node must not rejoin");
}

#[tokio::test(start_paused = true)]
async fn open_write_commits_on_draining_node_and_is_moved() {
    let world = TestCluster::new(7).await;
    let session = world.session().await;
    let opened = world.open(session, 1, "a", false).await.unwrap();
    let node = opened.targets[0].id[0];
    set_intent(&world, node, NodeState::Draining).await.unwrap();
    world.heartbeat(session).unwrap();
    run_jobs_after(&world, Duration::from_secs(1)).await;
    assert_eq!((status(&world, node).await.open_writes, status(&world, node).await.drained), (1, false));
    let refused = refusal(world.leader.administration.remove(id(node), false).await);
    assert!(matches!(refused, Refusal::NodeRefused { .. }), "{refused}");
    for sequence in 2..12 {
        let other = world.open(session, sequence, "b", false).await.unwrap();
        assert!(
            other.targets.iter().all(|target| target.id != id(node).to_wire()),
            "a draining node must not receive new segments"
        );
    }
    let request = world.written(session, 1, "a", &opened, 20_000);
    world.leader.blobs.commit(request).await.unwrap();
    assert!(has_chunk_on(&segment_of(&world, "a").await, node));
    run_jobs_after(&world, Duration::from_secs(2)).await;
    assert!(!has_chunk_on(&segment_of(&world, "a").await, node));
}

#[tokio::test(start_paused = true)]
async fn undrain_cancels_pending_moves() {
    let world = TestCluster::new(7).await;
    let session = world.session().await;
    world.put(session, 1, "a").await;
    let (node, before) = (first_chunk_node(&world, "a").await, segment_of(&world, "a").await);
    let other = (1..=7).find(|number| !has_chunk_on(&before, *number)).unwrap();
    world.nodes.with(other, |node| node.fail_rebuilds = true);
    set_intent(&world, node, NodeState::Draining).await.unwrap();
    run_jobs_after(&world, Duration::from_secs(1)).await;
    assert_eq!(world.leader.repair.report().moving, 1, "the failed move should be queued for a retry");
    set_intent(&world, node, NodeState::Active).await.unwrap();
    run_jobs_after(&world, Duration::from_secs(6)).await;
    run_jobs_after(&world, Duration::from_secs(1)).await;
    assert_eq!(segment_of(&world, "a").await, before);
    assert_eq!((world.count(keys::REPAIRS), world.count(keys::GARBAGE)), (0, 0));
    assert_eq!(world.leader.repair.report().moving, 0);
}

#[tokio::test(start_paused = true)]
async fn second_drain_moves_chunks_written_after_undrain() {
    let world = TestCluster::new(7).await;
    let session = world.session().await;
    world.put(session, 1, "a").await;
    let node = first_chunk_node(&world, "a").await;
    set_intent(&world, node, NodeState::Draining).await.unwrap();
    finish_drain(&world, session).await;
    assert!(status(&world, node).await.drained);
    set_intent(&world, node, NodeState::Active).await.unwrap();
    let mut keys = Vec::new();
    for sequence in 2..9 {
        keys.push(format!("key {sequence}"));
        world.put(session, sequence, &keys[keys.len() - 1]).await;
    }
    // The heartbeat reports that no writes are open.
    world.heartbeat(session).unwrap();
    assert_eq!(status(&world, node).await.open_writes, 0);
    assert!(status(&world, node).await.chunks > 0);
    set_intent(&world, node, NodeState::Draining).await.unwrap();
    finish_drain(&world, session).await;
    for key in &keys {
        assert!(!has_chunk_on(&segment_of(&world, key).await, node), "{key} is still on the drained node");
    }
    assert!(status(&world, node).await.drained);
}

#[tokio::test(start_paused = true)]
async fn drain_continues_after_election() {
    let world = TestCluster::new(7).await;
    let session = world.session().await;
    world.put(session, 1, "a").await;
    let node = first_chunk_node(&world, "a").await;
    set_intent(&world, node, NodeState::Draining).await.unwrap();
    let world = world.elect_again().await;
    world.heartbeat(session).unwrap();
    run_jobs_after(&world, Duration::from_secs(1)).await;
    assert!(!has_chunk_on(&segment_of(&world, "a").await, node));
}

#[tokio::test(start_paused = true)]
async fn drain_unassigns_empty_chunks() {
    let world = TestCluster::new(7).await;
    let session = world.session().await;
    let opened = world.open(session, 1, "a", false).await.unwrap();
    let request = world.written(session, 1, "a", &opened, 100);
    world.leader.blobs.commit(request).await.unwrap();
    let idle = opened.targets[1].id[0];
    set_intent(&world, idle, NodeState::Draining).await.unwrap();
    finish_drain(&world, session).await;
    assert!(!has_chunk_on(&segment_of(&world, "a").await, idle));
    assert_eq!((status(&world, idle).await.stored_chunks, status(&world, idle).await.drained), (0, true));
    assert_eq!(world.leader.status().await.unwrap().pending_repairs, 0);
}

#[tokio::test(start_paused = true)]
async fn drain_is_refused_without_a_spare_node() {
    let world = TestCluster::new(6).await;
    let refused = refusal(set_intent(&world, 1, NodeState::Draining).await);
    assert!(
        matches!(&refused, Refusal::NodeRefused { why } if why.contains("too few writable nodes would remain (5,")),
        "{refused}"
    );
    assert_eq!(status(&world, 1).await.node.unwrap().intended_state(), NodeState::Active);
}

#[tokio::test(start_paused = true)]
async fn concurrent_drains_cannot_share_one_spare_node() {
    let world = TestCluster::new(7).await;
    let both = tokio::join!(set_intent(&world, 1, NodeState::Draining), set_intent(&world, 2, NodeState::Draining));
    assert_ne!(both.0.is_ok(), both.1.is_ok());
}

#[tokio::test(start_paused = true)]
async fn dead_draining_node_is_repaired_without_grace_period() {
    let world = TestCluster::new(7).await;
    let session = world.session().await;
    world.put(session, 1, "a").await;
    let node = first_chunk_node(&world, "a").await;
    let before = segment_of(&world, "a").await;
    let other = (1..=7).find(|number| !has_chunk_on(&before, *number)).unwrap();
    world.nodes.with(other, |node| node.fail_rebuilds = true);
    set_intent(&world, node, NodeState::Draining).await.unwrap();
    run_jobs_after(&world, Duration::from_secs(1)).await;
    world.nodes.with(node, |node| node.up = false);
    world.nodes.with(other, |node| node.fail_rebuilds = false);
    run_jobs_after(&world, DEAD).await;
    assert_eq!(segment_of(&world, "a").await.version, 2, "the repair should not wait for the grace period");
}

#[tokio::test(start_paused = true)]
async fn maintenance_delays_repair_until_it_expires() {
    let world = TestCluster::new(9).await;
    let session = world.session().await;
    world.put(session, 1, "a").await;
    let node = first_chunk_node(&world, "a").await;
    let before = segment_of(&world, "a").await;
    set_intent(&world, node, NodeState::Maintenance).await.unwrap();
    world.nodes.with(node, |node| node.up = false);
    run_jobs_after(&world, DEAD).await;
    world.heartbeat(session).unwrap();
    run_jobs_after(&world, GRACE).await;
    assert_eq!(segment_of(&world, "a").await, before);
    let opened = world.session().await;
    let opened = world.open(opened, 1, "b", false).await.unwrap();
    assert!(opened.targets.iter().all(|target| target.id != id(node).to_wire()));
    let world = world.elect_again().await;
    run_jobs_after(&world, DEAD).await;
    assert_eq!(segment_of(&world, "a").await, before, "the maintenance should survive an election");
    run_jobs_after(&world, Duration::from_mins(11)).await;
    assert_eq!(segment_of(&world, "a").await.version, 2);
    world.poll_nodes().await;
    assert_eq!(
        status(&world, node).await.node.unwrap().intended_state(),
        NodeState::Active,
        "the end of the maintenance should be recorded"
    );
}

#[tokio::test(start_paused = true)]
async fn planned_stop_ends_when_node_rejoins() {
    let world = TestCluster::new(7).await;
    let boot = world.nodes.with(1, |node| node.boot);
    world.leader.nodes.leave(id(1), boot, Some(Duration::from_mins(5))).await.unwrap();
    assert_eq!(status(&world, 1).await.node.unwrap().intended_state(), NodeState::Maintenance);
    world.nodes.with(1, |node| node.boot = cairn_proto::ids::BootId::generate());
    world.leader.nodes.join(None, world.nodes.info(1)).await.unwrap();
    world.poll_nodes().await;
    let info = status(&world, 1).await.node.unwrap();
    assert_eq!((info.intended_state(), info.state(), info.maintenance), (NodeState::Active, NodeState::Active, None));
}

#[tokio::test(start_paused = true)]
async fn removing_dead_node_with_chunks_requires_force() {
    let world = TestCluster::new(6).await;
    let session = world.session().await;
    world.put(session, 1, "a").await;
    let refused = refusal(world.leader.administration.remove(id(3), true).await);
    assert!(matches!(&refused, Refusal::NodeRefused { why } if why.contains("in service")), "{refused}");
    world.nodes.with(3, |node| node.up = false);
    run_jobs_after(&world, DEAD).await;
    let (cost, blocker) = world.leader.administration.plan_removal(id(3), Purpose::Preview).await.unwrap();
    assert_eq!((cost.chunks, cost.blobs, cost.lost_blobs), (1, 1, 0));
    assert!(blocker.unwrap().can_be_forced());
    assert!(world.leader.administration.remove(id(3), false).await.is_err());
    for number in [4, 5] {
        assert!(world.leader.administration.remove(id(number), true).await.is_err());
    }
    world.leader.administration.remove(id(3), true).await.unwrap();
    world.nodes.add(8);
    world.leader.nodes.join(None, world.nodes.info(8)).await.unwrap();
    run_jobs_after(&world, Duration::from_secs(1)).await;
    let segment = segment_of(&world, "a").await;
    assert!(
        has_chunk_on(&segment, 8) && !has_chunk_on(&segment, 3),
        "the chunk should be rebuilt without a grace period"
    );
    assert_eq!(
        (world.count(keys::GARBAGE), world.count(keys::REVOCATIONS)),
        (0, 0),
        "no cleanup should wait for the removed node"
    );
}

#[tokio::test(start_paused = true)]
async fn node_removal_counts_blobs_lost_once_parity_is_exceeded() {
    let world = TestCluster::new(6).await;
    let session = world.session().await;
    world.put(session, 1, "a").await;
    for number in [1, 2, 3] {
        world.nodes.with(number, |node| node.up = false);
    }
    run_jobs_after(&world, DEAD).await;
    let remove = async |number| world.leader.administration.remove(id(number), true).await.unwrap();
    assert_eq!([remove(1).await.lost_blobs, remove(2).await.lost_blobs, remove(3).await.lost_blobs], [0, 0, 1]);
}

#[tokio::test(start_paused = true)]
async fn removal_counts_each_blob_once_by_a_scan_and_by_the_index() {
    let world = TestCluster::new(6).await;
    let session = world.session().await;
    let first = world.put(session, 1, "a").await;
    let opened = world.open(session, 2, "b", false).await.unwrap();
    let mut both = world.written(session, 2, "b", &opened, 4 * 4096);
    both.extents.extend(first.extents);
    both.size_bytes += first.size_bytes;
    world.leader.blobs.commit(both).await.unwrap();
    for (sequence, scans) in [(3, 1), (4, 0)] {
        let opened = world.open(session, sequence, "small", false).await.unwrap();
        world.leader.blobs.commit(inline_commit_request(session, sequence, "small", &opened, b"x")).await.unwrap();
        world.store.take_scans(b"");
        let plan = world.leader.administration.removal_plan_response(id(1)).await.unwrap();
        assert_eq!((plan.chunks, plan.blobs, world.store.take_scans(keys::BLOBS)), (2, 2, scans));
    }
}
