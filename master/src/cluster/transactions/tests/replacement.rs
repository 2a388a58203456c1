//! Tests of replacing a node during a write.

use std::collections::HashSet;

use bytes::Bytes;
use cairn_proto::ids::{BootId, NodeId, SegmentId, SessionId, TransactionId};
use cairn_proto::{Refusal, wire};

use super::{named, nodes_of};
use crate::fakes::{TestCluster, refusal};
use crate::state::State;
use crate::state::failure::Failure;
use crate::state::garbage::read_garbage_places;
use crate::store::Store;

fn id(number: u8) -> NodeId {
    NodeId::from_bytes([number; 16])
}

/// Requests a replacement for the first node.
async fn replace(
    world: &TestCluster,
    session: SessionId,
    opened: &wire::OpenTransactionResponse,
) -> Result<wire::NodeInfo, Failure> {
    replace_with_boots(world, session, opened, opened.targets.iter().map(|target| target.boot.clone()).collect()).await
}

/// Requests a replacement for the first node, reporting the given boot ids.
async fn replace_with_boots(
    world: &TestCluster,
    session: SessionId,
    opened: &wire::OpenTransactionResponse,
    boots: Vec<Bytes>,
) -> Result<wire::NodeInfo, Failure> {
    let request = wire::ReplaceTargetRequest {
        open: Some(named(session, 1, opened, false)),
        kept_nodes: opened.targets[1..].iter().map(|target| target.id.clone()).collect(),
        boots,
        ..Default::default()
    };
    world.leader.replace_target(request.try_into().unwrap()).await.map(|response| response.target.unwrap())
}

#[tokio::test(start_paused = true)]
async fn replacement_is_an_unused_node_that_admitted_the_session() {
    let world = TestCluster::new(8).await;
    let session = world.session().await;
    let opened = world.open(session, 1, "a", false).await.unwrap();
    let target = replace(&world, session, &opened).await.unwrap();
    assert!(!nodes_of(&opened).contains(&target.id));
    world.nodes.with(target.id[0], |node| {
        assert!(node.admitted.contains(&session));
        assert_eq!(target.boot, node.boot.to_wire());
    });
    let reserved = world.leader.transactions.reserved_bytes(NodeId::from_wire(&target.id).unwrap());
    assert_eq!(reserved, 100_000, "the replacement must get the same reservation as the other nodes");
}

#[tokio::test(start_paused = true)]
async fn replacement_works_after_an_election() {
    let world = TestCluster::new(7).await;
    let session = world.session().await;
    let opened = world.open(session, 1, "a", false).await.unwrap();
    let world = world.elect_again().await;
    let target = replace(&world, session, &opened).await.unwrap();
    assert!(!nodes_of(&opened).contains(&target.id));
    let open = world.leader.transactions.get(TransactionId { session, sequence: 1 }).unwrap();
    let places: HashSet<Bytes> = open.places.iter().map(|place| place.node.to_wire()).collect();
    assert_eq!(places, (1..=7).map(|number| id(number).to_wire()).collect());
}

/// Locations that were written to but that the commit does not use become garbage.
#[tokio::test(start_paused = true)]
async fn chunk_on_a_replaced_node_is_garbage_after_commit() {
    let world = TestCluster::new(7).await;
    let session = world.session().await;
    let mut opened = world.open(session, 1, "a", false).await.unwrap();
    let target = replace(&world, session, &opened).await.unwrap();
    let lost = std::mem::replace(&mut opened.targets[0], target);
    let request = world.written(session, 1, "a", &opened, 20_000);
    let segment = SegmentId::from_wire(&request.sealed.as_ref().unwrap().id).unwrap();
    world.leader.blobs.commit(request).await.unwrap();
    assert_eq!(world.count(crate::state::keys::GARBAGE), 1);
    let garbage = read_garbage_places(&State(world.store.view().unwrap().as_ref()), segment).unwrap();
    assert_eq!(garbage.iter().map(|place| place.node.to_wire()).collect::<Vec<_>>(), [lost.id]);
}

#[tokio::test(start_paused = true)]
async fn replacement_skips_a_node_that_fails_admission() {
    let world = TestCluster::new(8).await;
    let session = world.session().await;
    let opened = world.open(session, 1, "a", false).await.unwrap();
    let free: Vec<u8> = (1..=8).filter(|number| !nodes_of(&opened).contains(&id(*number).to_wire())).collect();
    world.nodes.with(free[0], |node| node.up = false);
    assert_eq!(replace(&world, session, &opened).await.unwrap().id, id(free[1]).to_wire());
}

#[tokio::test(start_paused = true)]
async fn replacement_fails_without_a_spare_node() {
    let world = TestCluster::new(6).await;
    let session = world.session().await;
    let opened = world.open(session, 1, "a", false).await.unwrap();
    let refused = refusal(replace(&world, session, &opened).await);
    assert!(matches!(refused, Refusal::TooFewNodes { .. }), "{refused}");
}

#[tokio::test(start_paused = true)]
async fn restarted_node_can_replace_itself() {
    let world = TestCluster::new(6).await;
    let session = world.session().await;
    let opened = world.open(session, 1, "a", false).await.unwrap();
    let boots: Vec<Bytes> = opened.targets.iter().map(|target| target.boot.clone()).collect();
    let refused = refusal(replace_with_boots(&world, session, &opened, boots.clone()).await);
    assert!(matches!(refused, Refusal::TooFewNodes { .. }), "{refused}");
    for number in 1..=6 {
        world.nodes.with(number, |node| node.boot = BootId::generate());
    }
    world.poll_nodes().await;
    let target = replace_with_boots(&world, session, &opened, boots).await.unwrap();
    assert_eq!(target.id, opened.targets[0].id);
    world.nodes.with(target.id[0], |node| assert_eq!(target.boot, node.boot.to_wire()));
}

#[tokio::test(start_paused = true)]
async fn replacement_fails_for_an_ended_transaction() {
    let world = TestCluster::new(8).await;
    let session = world.session().await;
    let opened = world.open(session, 1, "a", false).await.unwrap();
    let abort = wire::AbortTransactionRequest {
        transaction: Some(wire::TransactionId { session: session.0, sequence: 1 }),
        segment: opened.segment.clone(),
        nodes: Vec::new(),
        unused: false,
    };
    world.leader.abort_transaction(abort.try_into().unwrap()).await.unwrap();
    let refused = refusal(replace(&world, session, &opened).await);
    assert!(matches!(refused, Refusal::InvalidRequest { .. }), "{refused}");
    world.leader.close_session(session).await.unwrap();
    let refused = refusal(replace(&world, session, &opened).await);
    assert_eq!(refused, Refusal::SessionExpired { session: session.to_string() });
}
