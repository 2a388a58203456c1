//! Tests that a dead node does not block garbage collection on other nodes, and causes no idle work.

use std::time::Duration;

use cairn_proto::ids::{NodeId, SegmentId, SessionId};
use cairn_proto::records::ChunkPlace;

use crate::fakes::TestCluster;
use crate::state::encode;
use crate::state::garbage::garbage_record;
use crate::state::keys;
use crate::store::Command;

/// Number of garbage records, which is more than one page.
const RECORDS: u128 = 3000;
/// One in this many records refers to the responsive node.
const SPREAD: u128 = 1000;

#[tokio::test(start_paused = true)]
async fn garbage_on_dead_node_does_not_block_other_garbage() {
    let world = TestCluster::new(2).await;
    world.nodes.with(2, |node| node.up = false);
    tokio::time::advance(Duration::from_secs(6)).await;
    world.poll_nodes().await;
    let mut command = Command::new();
    for number in 1..=RECORDS {
        let segment = SegmentId::from_bytes(number.to_be_bytes());
        let node = if number.is_multiple_of(SPREAD) { 1 } else { 2 };
        let incarnation = world.nodes.with(node, |node| {
            node.sealed.insert(segment, SessionId(1));
            node.incarnation
        });
        let place = ChunkPlace { node: NodeId::from_bytes([node; 16]), incarnation };
        command.put(keys::garbage(segment), encode(&garbage_record([place])));
    }
    world.tamper(command).await;
    let mut job = world.leader.collection();
    for _ in 0..RECORDS / SPREAD {
        job.round().await.unwrap();
    }
    assert!(world.nodes.with(1, |node| node.sealed.is_empty()));
    assert_eq!(world.count(keys::GARBAGE), world.nodes.with(2, |node| node.sealed.len()));
    world.nodes.with(2, |node| node.up = true);
    world.poll_nodes().await;
    for _ in 0..RECORDS / SPREAD {
        job.round().await.unwrap();
    }
    assert_eq!((world.count(keys::GARBAGE), world.nodes.with(2, |node| node.sealed.len())), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn idle_jobs_scan_neither_finished_nor_waiting_records() {
    let world = TestCluster::new(6).await;
    let session = world.session().await;
    world.put(session, 1, "a").await;
    world.delete(session, 2, "a").await.unwrap();
    world.nodes.with(2, |node| node.up = false);
    world.leader.close_session(session).await.unwrap();
    let _jobs = world.leader.start_jobs();
    tokio::time::sleep(Duration::from_secs(30)).await;
    assert_eq!([keys::DELETED, keys::GARBAGE, keys::REVOCATIONS].map(|prefix| world.count(prefix)), [0, 1, 1]);
    let backlog = world.leader.heal_status().unwrap().collection.unwrap();
    assert_eq!((backlog.deletions, backlog.segments, backlog.eta_s), (0, 1, None));
    world.store.take_scans(b"");
    tokio::time::sleep(Duration::from_secs(10)).await;
    let queues = [keys::DELETED, keys::GARBAGE, keys::REVOCATIONS, keys::UNUSED_PAGES, keys::TIMELINE, b"job/"];
    assert_eq!(queues.map(|prefix| world.store.take_scans(prefix)), [0; 6]);
}

#[tokio::test(start_paused = true)]
async fn returning_node_does_not_start_a_pass_over_all_garbage() {
    let (world, mut command) = (TestCluster::new(2).await, Command::new());
    for number in 1..=2 {
        let incarnation = world.nodes.with(number, |node| {
            node.up = false;
            node.incarnation
        });
        let place = ChunkPlace { node: NodeId::from_bytes([number; 16]), incarnation };
        command.put(keys::garbage(SegmentId::generate()), encode(&garbage_record([place])));
    }
    tokio::time::advance(Duration::from_secs(6)).await;
    world.poll_nodes().await;
    world.tamper(command).await;
    let mut job = world.leader.collection();
    job.round().await.unwrap();
    for (number, left) in [(1, 1), (2, 0)] {
        world.nodes.with(number, |node| node.up = true);
        world.poll_nodes().await;
        world.store.take_scans(b"");
        job.round().await.unwrap();
        assert_eq!((world.store.take_scans(keys::GARBAGE), world.count(keys::GARBAGE)), (0, left));
    }
}
