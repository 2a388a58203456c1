//! Tests for whether a rebuilt or moved chunk is recorded at its target.

use std::time::Duration;

use cairn_proto::ids::{NodeId, SegmentId, SessionId};
use cairn_proto::records::ChunkPlace;
use cairn_proto::wire::NodeState;

use super::{id_of, nodes_of, put_with_hole, segment_of};
use crate::cluster::nodes::PlaceState;
use crate::cluster::scheduler::Topology;
use crate::fakes::TestCluster;
use crate::maintenance::jobs::repair::plan::{ChunkMove, RepairPlan, plan_completion, plan_move, plan_rebuild};
use crate::state::garbage::{add_garbage, read_garbage_places, renew_garbage};
use crate::state::ledger::Ledger;
use crate::state::{State, keys};
use crate::store::{Epoch, Store, StoreSession};

/// Returns the current place of node `number`.
fn place(world: &TestCluster, number: u8) -> ChunkPlace {
    ChunkPlace {
        node: NodeId::from_bytes([number; 16]),
        incarnation: world.nodes.with(number, |node| node.incarnation),
    }
}

async fn delete_and_collect(world: &TestCluster, session: SessionId, key: &str) {
    world.delete(session, 2, key).await.unwrap();
    tokio::time::advance(Duration::from_secs(20)).await;
    let mut collection = world.leader.collection();
    for _ in 0..4 {
        collection.round().await.unwrap();
        tokio::time::advance(Duration::from_secs(5)).await;
        world.poll_nodes().await;
        world.heartbeat(session).unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn chunk_that_is_rebuilt_after_its_deletion_is_deleted_again() {
    let world = TestCluster::new(6).await;
    let session = world.session().await;
    put_with_hole(&world, session, "a").await;
    let id = id_of(&segment_of(&world, "a").await);
    for number in 1..=6 {
        world.nodes.with(number, |node| node.rebuild_delay = Some(Duration::from_mins(1)));
    }
    let deletion = async {
        tokio::time::sleep(Duration::from_secs(1)).await;
        delete_and_collect(&world, session, "a").await;
        assert_eq!((world.nodes.holders(id), world.count(keys::GARBAGE)), (0, 0));
    };
    tokio::join!(world.leader.repair.round(), deletion).0.unwrap();
    assert_eq!(world.nodes.holders(id), 1);
    world.poll_nodes().await;
    world.leader.collection().round().await.unwrap();
    assert_eq!((world.nodes.holders(id), world.count(keys::GARBAGE)), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn renewed_garbage_has_a_new_version_and_the_same_places() {
    let world = TestCluster::new(6).await;
    let (id, places) = (SegmentId::generate(), [place(&world, 1), place(&world, 2)]);
    let ledger = Ledger::new(world.store.clone(), Epoch(1));
    let version = || State(ledger.view().unwrap().as_ref()).version(&keys::garbage(id)).unwrap();
    ledger.transact(|session| Ok(add_garbage(session, id, places)?)).await.unwrap();
    let before = version();
    ledger.transact(|session| Ok(renew_garbage(session, id, places[1])?)).await.unwrap();
    assert!(version() > before);
    assert_eq!(read_garbage_places(&State(ledger.view().unwrap().as_ref()), id).unwrap(), places);
}

#[tokio::test(start_paused = true)]
async fn blob_deleted_during_repair_leaves_no_chunks() {
    let world = TestCluster::new(7).await;
    let session = world.session().await;
    put_with_hole(&world, session, "a").await;
    let id = id_of(&segment_of(&world, "a").await);
    let ledger = Ledger::new(world.store.clone(), Epoch(1));
    let here = |_| PlaceState::Present;
    let used = nodes_of(&segment_of(&world, "a").await);
    let free = (1..=7).find(|number| !used.contains(number)).unwrap();
    let target = place(&world, free);
    let begun = ledger
        .transact(|session| plan_rebuild(session, id, here, &Topology::default(), |_, _, _| Some(target), 1))
        .await;
    let RepairPlan::Rebuild(rebuild) = begun.unwrap().result else {
        panic!("a segment with a hole should need a rebuild")
    };
    world.nodes.seal(id, SessionId(u64::MAX), &[target.node]);
    delete_and_collect(&world, session, "a").await;
    assert!(!ledger.transact(|session| plan_completion(session, &rebuild, here)).await.unwrap().result);
    world.leader.collection().round().await.unwrap();
    assert_eq!(world.nodes.holders(id), 0);
    assert_eq!((world.count(keys::SEGMENTS), world.count(keys::REPAIRS), world.count(keys::GARBAGE)), (0, 0, 0));
}

#[tokio::test(start_paused = true)]
async fn move_to_removed_or_draining_target_is_discarded_unless_needed() {
    let world = TestCluster::new(7).await;
    let session = world.session().await;
    world.put(session, 1, "a").await;
    let before = segment_of(&world, "a").await;
    let free = (1..=7).find(|number| !nodes_of(&before).contains(number)).unwrap();
    let (from, to) = (place(&world, before.chunks[0].node[0]), place(&world, free));
    let wanted = ChunkMove { chunk: 0, from, to, length_bytes: before.chunks[0].length_bytes };
    let ledger = Ledger::new(world.store.clone(), Epoch(1));
    let here = |_| PlaceState::Present;
    let planned = ledger.transact(|session| plan_move(session, id_of(&before), &wanted, here, 1)).await;
    let moving = planned.unwrap().result.unwrap();
    let counts = |old: PlaceState| {
        let mut session = StoreSession::new(world.store.view().unwrap());
        plan_completion(&mut session, &moving, |_| old).unwrap()
    };
    let old_states = [PlaceState::Present, PlaceState::Leaving, PlaceState::Away, PlaceState::Gone];
    assert_eq!(old_states.map(counts), [true; 4]);
    let administration = &world.leader.administration;
    administration.set_intent(to.node, NodeState::Draining, Duration::ZERO).await.unwrap();
    assert_eq!(old_states.map(counts), [false, false, true, true]);
    world.heartbeat(session).unwrap();
    administration.remove(to.node, false).await.unwrap();
    assert_eq!(old_states.map(counts), [false; 4]);
    assert!(!ledger.transact(|session| plan_completion(session, &moving, here)).await.unwrap().result);
    assert_eq!((segment_of(&world, "a").await, world.count(keys::REPAIRS)), (before, 0));
}
