//! Tests for which unreferenced chunks the sweep deletes and which it keeps.

use std::time::Duration;

use cairn_proto::ids::{BootId, NodeId, SegmentId, SessionId};
use cairn_proto::records::ChunkPlace;
use cairn_proto::wire;

use crate::fakes::{KeyClient, TestCluster};
use crate::state::encode;
use crate::state::garbage::place_record;
use crate::state::keys;
use crate::state::records::{RepairRecord, SweepRecord};
use crate::store::{Command, Epoch, Store};

/// Adds a sealed chunk of an unknown segment to a node.
fn add_orphan(world: &TestCluster, number: u8, session: SessionId) -> SegmentId {
    let id = SegmentId::generate();
    world.nodes.with(number, |node| node.sealed.insert(id, session));
    id
}

/// Like [`add_orphan`], with a fixed segment id so that the listing order is known.
fn add_orphan_at(world: &TestCluster, number: u8, id: u8) -> SegmentId {
    let id = SegmentId::from_bytes([id; 16]);
    world.nodes.with(number, |node| node.sealed.insert(id, SessionId(999)));
    id
}

fn segment(request: &wire::CommitBlobRequest) -> SegmentId {
    SegmentId::from_wire(&request.sealed.as_ref().unwrap().id).unwrap()
}

#[tokio::test(start_paused = true)]
async fn sweep_deletes_orphans_and_keeps_referenced_chunks() {
    let world = TestCluster::new(6).await;
    let session = world.session().await;
    let named = segment(&world.put(session, 1, "a").await);
    let orphans: Vec<SegmentId> = (1..=6).map(|node| add_orphan(&world, node, SessionId(999))).collect();
    world.sweep().await;
    assert!(orphans.iter().all(|orphan| world.nodes.holders(*orphan) == 0));
    assert_eq!((world.nodes.holders(named), world.count(keys::GARBAGE)), (6, 0));
    assert_eq!(world.count(b"job/"), 0, "a finished sweep should leave no position record");
}

#[tokio::test(start_paused = true)]
async fn chunk_missing_from_node_inventory_is_rebuilt_after_a_sweep() {
    let world = TestCluster::new(6).await;
    let session = world.session().await;
    let mut ids = Vec::new();
    for sequence in 1..=5 {
        ids.push(segment(&world.put(session, sequence, &format!("key {sequence}")).await));
    }
    for (lost, node) in [(ids[0], 2), (ids[3], 2), (ids[4], 5)] {
        world.nodes.with(node, |node| node.sealed.remove(&lost));
    }
    world.sweep().await;
    world.leader.repair.round().await.unwrap();
    assert_eq!(ids.iter().map(|id| world.nodes.holders(*id)).collect::<Vec<_>>(), [6; 5]);
    assert_eq!(world.leader.repair.report().rebuilt_chunks, 3);
}

#[tokio::test(start_paused = true)]
async fn status_is_provisional_until_restarted_node_is_swept_and_repaired() {
    let world = TestCluster::new(6).await;
    let lost = segment(&world.put(world.session().await, 1, "a").await);
    let world = world.elect_again().await;
    let is_backlog_provisional = async || {
        world.leader.repair.round().await.unwrap();
        world.leader.status().await.unwrap().counting_repairs
    };
    assert!(!is_backlog_provisional().await, "an election by itself should not make the status provisional");
    world.nodes.with(2, |node| {
        node.sealed.clear();
        node.boot = cairn_proto::ids::BootId::generate();
    });
    world.poll_nodes().await;
    assert!(is_backlog_provisional().await);
    world.sweep().await;
    assert!(!is_backlog_provisional().await && world.nodes.holders(lost) == 6);
}

#[tokio::test(start_paused = true)]
async fn sweep_keeps_uncommitted_chunks_of_a_live_session_unless_aborted() {
    let world = TestCluster::new(6).await;
    let session = world.session().await;
    let opened = world.open(session, 1, "a", false).await.unwrap();
    let request = world.written(session, 1, "a", &opened, 20_000);
    let (open, aborted) = (segment(&request), add_orphan(&world, 2, session));
    let mut command = Command::new();
    command.put(keys::aborted(session, aborted), encode(&crate::state::records::GarbageRecord::default()));
    world.store.commit(Epoch(1), command).await.unwrap();
    world.sweep().await;
    assert_eq!((world.nodes.holders(open), world.nodes.holders(aborted)), (6, 0));
    world.leader.blobs.commit(request).await.unwrap();
    world.sweep().await;
    assert_eq!(world.nodes.holders(open), 6);
}

#[tokio::test(start_paused = true)]
async fn sweep_deletes_surplus_chunk_of_a_live_session() {
    let world = TestCluster::new(7).await;
    let session = world.session().await;
    let named = segment(&world.put(session, 1, "a").await);
    let holders: Vec<u8> =
        (1..=7).filter(|number| world.nodes.with(*number, |node| node.sealed.contains_key(&named))).collect();
    let stray = (1..=7).find(|number| !holders.contains(number)).unwrap();
    world.nodes.seal(named, session, &[NodeId::from_bytes([stray; 16])]);
    world.sweep().await;
    assert_eq!(world.nodes.holders(named), 6);
    assert!(!world.nodes.with(stray, |node| node.sealed.contains_key(&named)));
}

#[tokio::test(start_paused = true)]
async fn sweep_keeps_rebuild_target() {
    let world = TestCluster::new(6).await;
    let rebuilt = add_orphan(&world, 3, SessionId(u64::MAX));
    let place =
        ChunkPlace { node: NodeId::from_bytes([3; 16]), incarnation: world.nodes.with(3, |node| node.incarnation) };
    let record = RepairRecord { chunks: vec![1], target: Some(place_record(place)), ..RepairRecord::default() };
    let mut command = Command::new();
    command.put(keys::repair(rebuilt), encode(&record));
    world.store.commit(Epoch(1), command).await.unwrap();
    world.sweep().await;
    assert_eq!(world.nodes.holders(rebuilt), 1);
    let mut command = Command::new();
    command.delete(keys::repair(rebuilt));
    world.store.commit(Epoch(1), command).await.unwrap();
    world.sweep().await;
    assert_eq!(world.nodes.holders(rebuilt), 0);
}

#[tokio::test(start_paused = true)]
async fn one_round_sweeps_all_nodes() {
    let world = TestCluster::new(6).await;
    let id = segment(&world.put(world.session().await, 1, "a").await);
    for node in [1, 6] {
        world.nodes.with(node, |node| node.sealed.remove(&id));
    }
    let mut job = world.leader.orphan_sweep();
    assert!(job.round().await.unwrap() && !job.round().await.unwrap());
    world.leader.repair.round().await.unwrap();
    assert_eq!(world.nodes.holders(id), 6);
}

#[tokio::test(start_paused = true)]
async fn sweep_finds_absent_chunks_on_an_empty_node() {
    let world = TestCluster::new(6).await;
    let (session, mut ids) = (world.session().await, Vec::new());
    for sequence in 1..=5 {
        ids.push(segment(&world.put(session, sequence, &format!("key {sequence}")).await));
    }
    world.nodes.with(3, |node| node.sealed.clear());
    world.sweep().await;
    world.leader.repair.round().await.unwrap();
    assert_eq!(ids.iter().map(|id| world.nodes.holders(*id)).collect::<Vec<_>>(), [6; 5]);
}

#[tokio::test(start_paused = true)]
async fn sweep_resumes_after_election() {
    let world = TestCluster::new(3).await;
    let orphans = [(2, 10), (2, 20), (2, 30), (3, 15), (3, 25)].map(|(node, id)| add_orphan_at(&world, node, id));
    // Fake nodes list two chunks per page, so the first range ends at 20.
    assert!(world.leader.orphan_sweep().round().await.unwrap());
    assert_eq!((world.count(b"job/"), world.count(keys::GARBAGE)), (1, 3));
    let world = world.elect_again().await;
    let passed = [1, 2, 3].map(|node| add_orphan_at(&world, node, node));
    world.sweep().await;
    assert_eq!(orphans.map(|orphan| world.nodes.holders(orphan)), [0; 5]);
    assert_eq!(
        passed.map(|orphan| world.nodes.holders(orphan)),
        [1; 3],
        "no node should restart from its first segment"
    );
    assert_eq!(world.count(b"job/"), 0);
}

#[tokio::test(start_paused = true)]
async fn resumed_sweep_covers_nodes_after_the_recorded_node() {
    let world = TestCluster::new(3).await;
    let orphans = [(1, 30), (2, 10), (2, 31), (3, 11)].map(|(node, id)| add_orphan_at(&world, node, id));
    let (node, after) = (NodeId::from_bytes([2; 16]).to_wire(), SegmentId::from_bytes([20; 16]).to_wire());
    let mut command = Command::new();
    command.put(keys::ORPHAN_SWEEP, encode(&SweepRecord { node, after, further_nodes: Vec::new() }));
    world.store.commit(Epoch(1), command).await.unwrap();
    let world = world.elect_again().await;
    world.sweep().await;
    assert_eq!(orphans.map(|orphan| world.nodes.holders(orphan)), [1, 1, 0, 0]);
}

#[tokio::test(start_paused = true)]
async fn unresponsive_node_is_swept_when_it_returns() {
    let world = TestCluster::new(3).await;
    let orphans = [1, 2, 3].map(|node| add_orphan(&world, node, SessionId(999)));
    world.nodes.with(1, |node| node.up = false);
    let mut job = world.leader.orphan_sweep();
    while job.round().await.unwrap() {}
    world.leader.collection().round().await.unwrap();
    assert_eq!(orphans.map(|orphan| world.nodes.holders(orphan)), [1, 0, 0]);
    world.nodes.with(1, |node| node.up = true);
    tokio::time::advance(Duration::from_secs(10)).await;
    world.poll_nodes().await;
    while job.round().await.unwrap() {}
    world.leader.collection().round().await.unwrap();
    assert_eq!(orphans.map(|orphan| world.nodes.holders(orphan)), [0, 0, 0]);
}

#[tokio::test(start_paused = true)]
async fn sweep_repeats_after_its_period() {
    let world = TestCluster::new(2).await;
    let mut job = world.leader.orphan_sweep();
    while job.round().await.unwrap() {}
    add_orphan(&world, 1, SessionId(999));
    assert!(!job.round().await.unwrap());
    tokio::time::advance(Duration::from_hours(24)).await;
    world.poll_nodes().await;
    assert!(job.round().await.unwrap());
    assert_eq!(world.count(keys::GARBAGE), 1);
}

#[tokio::test(start_paused = true)]
async fn failed_device_interrupts_the_routine_pass() {
    let world = TestCluster::new(6).await;
    world.put(world.session().await, 1, "a").await;
    let world = world.elect_again().await;
    for id in 10..20 {
        add_orphan_at(&world, 1, id);
    }
    let mut job = world.leader.orphan_sweep();
    job.round().await.unwrap();
    world.nodes.with(2, |node| node.offline = std::mem::take(&mut node.sealed));
    world.poll_nodes().await;
    job.round().await.unwrap();
    assert_eq!(world.leader.nodes.absent_chunks().damaged_chunks(..).len(), 1);
    while job.round().await.unwrap() {}
    assert_eq!(world.count(keys::GARBAGE), 10);
}

#[tokio::test(start_paused = true)]
async fn election_neither_starts_nor_delays_a_sweep() {
    let mut client = KeyClient::new(Duration::ZERO).await;
    client.world.sweep().await;
    for is_due in [false, false, true] {
        tokio::time::advance(Duration::from_hours(9)).await;
        client = client.elect_again().await;
        assert_eq!(client.world.leader.orphan_sweep().round().await.unwrap(), is_due);
    }
}

#[tokio::test(start_paused = true)]
async fn node_with_absent_chunks_stays_in_doubt_after_an_election() {
    let world = TestCluster::new(6).await;
    world.put(world.session().await, 1, "a").await;
    world.nodes.with(2, |node| node.sealed.clear());
    world.sweep().await;
    let world = world.elect_again().await;
    let mut job = world.leader.orphan_sweep();
    job.load().unwrap();
    assert!(world.leader.nodes.may_lack_chunks());
    job.round().await.unwrap();
    assert_eq!(world.leader.nodes.absent_chunks().damaged_chunks(..).len(), 1);
}

#[tokio::test(start_paused = true)]
async fn doubt_ends_if_a_restarted_node_was_swept_before_it_joined() {
    let world = TestCluster::new(3).await;
    world.nodes.with(2, |node| node.boot = BootId::generate());
    world.poll_nodes().await;
    world.sweep().await;
    let world = world.elect_again().await;
    let mut job = world.leader.orphan_sweep();
    while job.round().await.unwrap() {}
    assert!(!world.leader.nodes.may_lack_chunks());
}
