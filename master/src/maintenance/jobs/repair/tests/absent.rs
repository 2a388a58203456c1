//! Tests for chunks that are recorded on a node but absent there.

use std::time::Duration;

use cairn_proto::ids::{IncarnationId, NodeId, SegmentId};
use cairn_proto::records::ChunkPlace;

use super::{GRACE_EXPIRED, id_of, nodes_of, repair_after, segment_of};
use crate::cluster::nodes::Absence::Confirmed;
use crate::cluster::nodes::DamagedChunk;
use crate::fakes::TestCluster;

/// Removes a chunk from its node without changing the segment record.
async fn lose_chunk(world: &TestCluster, key: &str, chunk: usize) -> (ChunkPlace, DamagedChunk) {
    let segment = segment_of(world, key).await;
    let (id, number) = (id_of(&segment), segment.chunks[chunk].node[0]);
    let incarnation = world.nodes.with(number, |node| {
        node.sealed.remove(&id);
        node.incarnation
    });
    (ChunkPlace { node: NodeId::from_bytes([number; 16]), incarnation }, DamagedChunk { segment: id, chunk })
}

#[tokio::test(start_paused = true)]
async fn reported_absent_chunk_is_rebuilt_in_place() {
    let world = TestCluster::new(7).await;
    let session = world.session().await;
    world.put(session, 1, "a").await;
    let before = segment_of(&world, "a").await;
    let (place, damaged) = lose_chunk(&world, "a", 2).await;
    repair_after(&world, Duration::from_secs(1)).await;
    assert_eq!(world.nodes.holders(damaged.segment), 5, "the master has not detected the absent chunk yet");
    let job = &world.leader.repair;
    job.report_absent(place, damaged, Confirmed);
    job.report_absent(place, DamagedChunk { chunk: 3, ..damaged }, Confirmed);
    job.report_absent(place, DamagedChunk { segment: SegmentId::generate(), chunk: 1 }, Confirmed);
    repair_after(&world, Duration::from_secs(1)).await;
    assert_eq!((world.nodes.holders(damaged.segment), segment_of(&world, "a").await), (6, before));
    repair_after(&world, Duration::from_secs(1)).await;
    assert_eq!((job.pending(), job.report().rebuilt_chunks), (0, 1), "reports that match no record should be ignored");
}

#[tokio::test(start_paused = true)]
async fn file_with_too_many_absent_chunks_is_reported_lost() {
    let world = TestCluster::new(7).await;
    let session = world.session().await;
    world.put(session, 1, "a").await;
    world.put(session, 2, "b").await;
    for chunk in 0..3 {
        let (place, damaged) = lose_chunk(&world, "a", chunk).await;
        world.leader.repair.report_absent(place, damaged, Confirmed);
    }
    repair_after(&world, Duration::from_secs(10)).await;
    let report = world.leader.repair.report();
    assert_eq!((report.pending, report.unreadable), (1, 1));
    let status = world.leader.status().await.unwrap();
    assert_eq!((status.lost_blobs, status.lost_keys), (1, vec!["a".to_owned()]));
}

#[tokio::test(start_paused = true)]
async fn absent_chunk_of_dead_node_is_rebuilt_elsewhere() {
    let world = TestCluster::new(7).await;
    let session = world.session().await;
    world.put(session, 1, "a").await;
    let (place, damaged) = lose_chunk(&world, "a", 2).await;
    world.nodes.with(place.node.as_bytes()[0], |node| node.up = false);
    world.leader.repair.report_absent(place, damaged, Confirmed);
    repair_after(&world, GRACE_EXPIRED).await;
    let healed = segment_of(&world, "a").await;
    assert!(!nodes_of(&healed).contains(&place.node.as_bytes()[0]), "the chunk should be rebuilt on another node");
    assert_eq!((world.nodes.holders(damaged.segment), world.leader.repair.pending()), (6, 0));
}

/// Fills the table of absent chunks with entries for unrecorded segments at `place`.
fn fill(world: &TestCluster, place: ChunkPlace) {
    let invented = || DamagedChunk { segment: SegmentId::generate(), chunk: 1 };
    while world.leader.nodes.absent_chunks().add(place, invented(), Confirmed) {}
}

#[tokio::test(start_paused = true)]
async fn node_is_swept_again_after_absent_chunk_table_overflows() {
    let world = TestCluster::new(7).await;
    let session = world.session().await;
    world.put(session, 1, "a").await;
    let (place, damaged) = lose_chunk(&world, "a", 2).await;
    fill(&world, place);
    let mut sweep = world.leader.orphan_sweep();
    while sweep.round().await.unwrap() {}
    repair_after(&world, Duration::from_secs(1)).await;
    assert_eq!(world.nodes.holders(damaged.segment), 5, "the full table should have dropped the chunk");
    while sweep.round().await.unwrap() {}
    repair_after(&world, Duration::from_secs(1)).await;
    assert_eq!(world.nodes.holders(damaged.segment), 6);
}

#[tokio::test(start_paused = true)]
async fn absent_chunks_of_a_wiped_node_free_their_table_slots() {
    let world = TestCluster::new(7).await;
    let session = world.session().await;
    world.put(session, 1, "a").await;
    let (place, damaged) = lose_chunk(&world, "a", 2).await;
    fill(&world, ChunkPlace { incarnation: IncarnationId::generate(), ..place });
    repair_after(&world, Duration::from_secs(1)).await;
    world.leader.repair.report_absent(place, damaged, Confirmed);
    repair_after(&world, Duration::from_secs(1)).await;
    assert_eq!(world.nodes.holders(damaged.segment), 6);
}

#[tokio::test(start_paused = true)]
async fn absent_chunk_is_found_again_after_an_election_during_the_sweep() {
    let world = TestCluster::new(7).await;
    let session = world.session().await;
    world.put(session, 1, "a").await;
    let segment = segment_of(&world, "a").await;
    // Avoid the last node, so that the sweep is still running when it finds the chunk.
    let chunk = (0..6).min_by_key(|chunk| segment.chunks[*chunk].node[0]).unwrap();
    let (_, damaged) = lose_chunk(&world, "a", chunk).await;
    let mut sweep = world.leader.orphan_sweep();
    while world.leader.nodes.absent_chunks().is_empty() {
        assert!(sweep.round().await.unwrap());
    }
    let world = world.elect_again().await;
    let mut sweep = world.leader.orphan_sweep();
    while sweep.round().await.unwrap() {}
    repair_after(&world, Duration::from_secs(1)).await;
    assert_eq!(world.nodes.holders(damaged.segment), 6);
}
