//! Tests for garbage collection: which data is deleted, when, and which data must be kept.

mod dead_nodes;

use std::time::Duration;

use cairn_proto::ids::{IncarnationId, SegmentId, SessionId};
use cairn_proto::wire;
use cairn_proto::wire::name_change::Change;

use super::GarbageCollection;
use crate::fakes::{TestCluster, inline_commit_request};
use crate::state::keys;

const GRACE: Duration = Duration::from_secs(11);

fn segment(request: &wire::CommitBlobRequest) -> SegmentId {
    SegmentId::from_wire(&request.sealed.as_ref().unwrap().id).unwrap()
}

/// Runs garbage collection before and after the grace period, while `session` reports no open segments.
async fn pass_grace(world: &TestCluster, job: &mut GarbageCollection, session: SessionId) {
    tokio::time::advance(Duration::from_secs(1)).await;
    job.round().await.unwrap();
    tokio::time::advance(GRACE).await;
    world.poll_nodes().await;
    let _late = world.heartbeat(session);
    job.round().await.unwrap();
    job.round().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn deleted_blob_is_collected_after_grace_period() {
    let world = TestCluster::new(6).await;
    let session = world.session().await;
    let request = world.put(session, 1, "a").await;
    let mut job = world.leader.collection();
    world.delete(session, 2, "a").await.unwrap();
    world.heartbeat(session).unwrap();
    job.round().await.unwrap();
    job.round().await.unwrap();
    assert_eq!(world.nodes.holders(segment(&request)), 6, "the grace period has not expired yet");
    pass_grace(&world, &mut job, session).await;
    assert_eq!(world.nodes.holders(segment(&request)), 0);
    let left = [keys::BLOBS, keys::SEGMENTS, keys::DELETED, keys::GARBAGE].map(|prefix| world.count(prefix));
    assert_eq!(left, [0, 0, 0, 0]);
}

#[tokio::test(start_paused = true)]
async fn inline_blob_is_collected_without_contacting_nodes() {
    let world = TestCluster::new(6).await;
    let session = world.session().await;
    let opened = world.open(session, 1, "a", false).await.unwrap();
    world.leader.blobs.commit(inline_commit_request(session, 1, "a", &opened, b"some bytes")).await.unwrap();
    let mut job = world.leader.collection();
    world.delete(session, 2, "a").await.unwrap();
    world.heartbeat(session).unwrap();
    pass_grace(&world, &mut job, session).await;
    let left = [keys::BLOBS, keys::SEGMENTS, keys::DELETED, keys::GARBAGE].map(|prefix| world.count(prefix));
    assert_eq!(left, [0, 0, 0, 0]);
}

#[tokio::test(start_paused = true)]
async fn live_blob_is_never_collected() {
    let world = TestCluster::new(6).await;
    let session = world.session().await;
    let request = world.put(session, 1, "a").await;
    let mut job = world.leader.collection();
    pass_grace(&world, &mut job, session).await;
    world.leader.close_session(session).await.unwrap();
    pass_grace(&world, &mut job, session).await;
    assert_eq!(world.nodes.holders(segment(&request)), 6);
    assert!(world.look_up("a").await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn batch_deletion_keeps_only_blobs_that_are_still_open() {
    let world = TestCluster::new(6).await;
    let session = world.session().await;
    let (read, unread) = (world.put(session, 1, "a").await, world.put(session, 2, "b").await);
    let deletions = ["a", "b"].map(|key| wire::NameChange {
        change: Some(Change::Delete(wire::DeleteRequest { key: key.into(), ..Default::default() })),
        ..wire::NameChange::default()
    });
    let id = wire::RequestId { client: session.0, sequence: 3, lowest_unanswered: 3 };
    let request = wire::ChangeNamesRequest { request: Some(id), changes: deletions.into() };
    world.leader.blobs.change_names(request).await.unwrap();
    let mut job = world.leader.collection();
    job.round().await.unwrap();
    for _ in 0..3 {
        tokio::time::advance(GRACE / 2).await;
        world.poll_nodes().await;
        world.heartbeat_with(session, &[segment(&read)]).unwrap();
        job.round().await.unwrap();
    }
    assert_eq!([&read, &unread].map(|request| world.nodes.holders(segment(request))), [6, 0]);
    assert_eq!((world.count(keys::BLOBS), world.count(keys::DELETED)), (1, 1));
    world.heartbeat(session).unwrap();
    job.round().await.unwrap();
    assert_eq!((world.nodes.holders(segment(&read)), world.count(keys::DELETED)), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn deleted_blob_is_kept_while_open() {
    let world = TestCluster::new(6).await;
    let (writer, reader) = (world.session().await, world.session().await);
    let request = world.put(writer, 1, "a").await;
    world.delete(writer, 2, "a").await.unwrap();
    let mut job = world.leader.collection();
    job.round().await.unwrap();
    for _ in 0..5 {
        tokio::time::advance(Duration::from_secs(5)).await;
        world.poll_nodes().await;
        world.heartbeat(writer).unwrap();
        world.heartbeat_with(reader, &[segment(&request)]).unwrap();
        job.round().await.unwrap();
    }
    assert_eq!(world.nodes.holders(segment(&request)), 6);
    world.heartbeat(reader).unwrap();
    job.round().await.unwrap();
    assert_eq!(world.nodes.holders(segment(&request)), 0);
}

#[tokio::test(start_paused = true)]
async fn session_without_recent_heartbeat_delays_collection() {
    let world = TestCluster::new(6).await;
    let (writer, silent) = (world.session().await, world.session().await);
    let request = world.put(writer, 1, "a").await;
    world.delete(writer, 2, "a").await.unwrap();
    let mut job = world.leader.collection();
    pass_grace(&world, &mut job, writer).await;
    assert_eq!(world.nodes.holders(segment(&request)), 6);
    world.leader.close_session(silent).await.unwrap();
    pass_grace(&world, &mut job, writer).await;
    assert_eq!(world.nodes.holders(segment(&request)), 0);
}

#[tokio::test(start_paused = true)]
async fn shared_segment_is_collected_with_its_last_blob() {
    let world = TestCluster::new(6).await;
    let session = world.session().await;
    let first = world.put(session, 1, "a").await;
    let copy = wire::CommitBlobRequest {
        request: Some(wire::RequestId { client: session.0, sequence: 2, lowest_unanswered: 2 }),
        key: "b".into(),
        blob: cairn_proto::ids::BlobId::generate().to_wire(),
        sealed: None,
        ..first.clone()
    };
    world.leader.blobs.commit(copy).await.unwrap();
    let mut job = world.leader.collection();
    world.delete(session, 3, "a").await.unwrap();
    pass_grace(&world, &mut job, session).await;
    assert_eq!(world.nodes.holders(segment(&first)), 6);
    assert_eq!(world.look_up("b").await.unwrap().segments[0].uses, 1);
    world.delete(session, 4, "b").await.unwrap();
    pass_grace(&world, &mut job, session).await;
    assert_eq!(world.nodes.holders(segment(&first)), 0);
}

#[tokio::test(start_paused = true)]
async fn garbage_record_for_dead_node_survives_election() {
    let world = TestCluster::new(6).await;
    let session = world.session().await;
    let request = world.put(session, 1, "a").await;
    world.delete(session, 2, "a").await.unwrap();
    world.nodes.with(4, |node| node.up = false);
    let mut job = world.leader.collection();
    pass_grace(&world, &mut job, session).await;
    assert_eq!((world.nodes.holders(segment(&request)), world.count(keys::GARBAGE)), (1, 1));
    let world = world.elect_again().await;
    world.nodes.with(4, |node| node.up = true);
    world.poll_nodes().await;
    world.leader.collection().round().await.unwrap();
    assert_eq!((world.nodes.holders(segment(&request)), world.count(keys::GARBAGE)), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn garbage_record_for_old_incarnation_is_dropped() {
    let world = TestCluster::new(6).await;
    let session = world.session().await;
    world.put(session, 1, "a").await;
    world.delete(session, 2, "a").await.unwrap();
    world.nodes.with(4, |node| node.incarnation = IncarnationId::generate());
    world.leader.nodes.join(None, world.nodes.info(4)).await.unwrap();
    let mut job = world.leader.collection();
    pass_grace(&world, &mut job, session).await;
    assert_eq!(world.count(keys::GARBAGE), 0);
}

#[tokio::test(start_paused = true)]
async fn chunks_of_an_aborted_transaction_are_collected() {
    let world = TestCluster::new(6).await;
    let session = world.session().await;
    let opened = world.open(session, 1, "a", true).await.unwrap();
    let request = world.written(session, 1, "a", &opened, 9000);
    let abort = wire::AbortTransactionRequest {
        transaction: Some(wire::TransactionId { session: session.0, sequence: 1 }),
        segment: opened.segment.clone(),
        nodes: Vec::new(),
        unused: false,
    };
    world.leader.abort_transaction(abort.try_into().unwrap()).await.unwrap();
    assert!(world.leader.transactions.is_empty());
    world.leader.collection().round().await.unwrap();
    assert_eq!((world.nodes.holders(segment(&request)), world.count(keys::GARBAGE)), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn revocation_deletes_only_uncommitted_segments() {
    let world = TestCluster::new(6).await;
    let (session, other) = (world.session().await, world.session().await);
    let committed = world.put(session, 1, "a").await;
    let mut orphans = Vec::new();
    for sequence in 2..=6 {
        let opened = world.open(session, sequence, "b", false).await.unwrap();
        orphans.push(segment(&world.written(session, sequence, "b", &opened, 9000)));
    }
    let opened = world.open(other, 1, "c", false).await.unwrap();
    let others = segment(&world.written(other, 1, "c", &opened, 9000));
    tokio::time::advance(Duration::from_secs(11)).await;
    world.poll_nodes().await;
    world.heartbeat(other).unwrap();
    world.leader.expire_sessions().await.unwrap();
    assert_eq!(world.count(keys::REVOCATIONS), 1);
    world.leader.collection().round().await.unwrap();
    for orphan in orphans {
        assert_eq!(world.nodes.holders(orphan), 0);
    }
    assert_eq!((world.nodes.holders(segment(&committed)), world.nodes.holders(others)), (6, 6));
    world.nodes.with(1, |node| assert!(node.revoked.contains(&session) && node.admitted.contains(&other)));
    assert_eq!(world.count(keys::REVOCATIONS), 0);
}

#[tokio::test(start_paused = true)]
async fn revocation_on_offline_node_resumes_after_election() {
    let world = TestCluster::new(6).await;
    let session = world.session().await;
    let opened = world.open(session, 1, "a", false).await.unwrap();
    let orphan = segment(&world.written(session, 1, "a", &opened, 9000));
    world.nodes.with(2, |node| node.up = false);
    tokio::time::advance(Duration::from_secs(11)).await;
    world.poll_nodes().await;
    world.leader.expire_sessions().await.unwrap();
    world.leader.collection().round().await.unwrap();
    assert_eq!((world.nodes.holders(orphan), world.count(keys::REVOCATIONS)), (1, 1));
    let world = world.elect_again().await;
    world.nodes.with(2, |node| node.up = true);
    world.poll_nodes().await;
    world.leader.collection().round().await.unwrap();
    assert_eq!((world.nodes.holders(orphan), world.count(keys::REVOCATIONS)), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn failed_node_is_skipped_for_rest_of_revocation_round() {
    let world = TestCluster::new(6).await;
    for _ in 0..5 {
        world.leader.sessions.table().note_writer(world.session().await).unwrap();
    }
    tokio::time::advance(Duration::from_secs(11)).await;
    world.poll_nodes().await;
    world.nodes.with(2, |node| node.up = false);
    world.leader.expire_sessions().await.unwrap();
    assert_eq!(world.count(keys::REVOCATIONS), 5);
    world.leader.collection().round().await.unwrap();
    assert_eq!((world.nodes.with(2, |node| node.missed_calls), world.nodes.with(3, |node| node.revoked.len())), (1, 5));
    world.nodes.with(2, |node| node.up = true);
    world.leader.collection().round().await.unwrap();
    assert_eq!(world.count(keys::REVOCATIONS), 0);
}

#[tokio::test(start_paused = true)]
async fn abort_markers_are_deleted_with_their_session() {
    let world = TestCluster::new(6).await;
    let session = world.session().await;
    let opened = world.open(session, 1, "a", false).await.unwrap();
    let abort = wire::AbortTransactionRequest {
        transaction: Some(wire::TransactionId { session: session.0, sequence: 1 }),
        segment: opened.segment,
        nodes: Vec::new(),
        unused: false,
    };
    world.leader.abort_transaction(abort.try_into().unwrap()).await.unwrap();
    assert_eq!(world.count(&keys::aborted_prefix(session)), 1);
    world.leader.close_session(session).await.unwrap();
    world.leader.collection().round().await.unwrap();
    assert_eq!((world.count(&keys::aborted_prefix(session)), world.count(b"client/")), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn chunk_sealed_after_commit_makes_way_for_the_rebuild_of_its_hole() {
    let world = TestCluster::new(6).await;
    let session = world.session().await;
    let opened = world.open(session, 1, "a", false).await.unwrap();
    let mut request = world.written(session, 1, "a", &opened, 20_000);
    let chunk = &mut request.sealed.as_mut().unwrap().chunks[1];
    (chunk.node, chunk.incarnation) = (bytes::Bytes::new(), bytes::Bytes::new());
    world.leader.blobs.commit(request.clone()).await.unwrap();
    world.leader.collection().round().await.unwrap();
    world.leader.repair.round().await.unwrap();
    assert_eq!((world.nodes.holders(segment(&request)), world.count(keys::GARBAGE)), (6, 0));
    assert!(world.look_up("a").await.unwrap().segments[0].chunks.iter().all(|chunk| !chunk.node.is_empty()));
}
