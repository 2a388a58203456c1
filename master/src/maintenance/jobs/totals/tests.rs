//! Tests of the build, the merge and the correction of the totals. Every `TestCluster` also compares them with a recount.

use std::time::Duration;

use cairn_proto::wire::{self, FsckProblemKind};

use super::TotalsMerge;
use crate::fakes::{KeyClient, TestCluster};
use crate::state::job::Job;
use crate::state::totals::{Counter, MERGE_THRESHOLD, SegmentSet, Totals};
use crate::state::{State, keys};
use crate::store::{Command, Epoch, Store, View};

fn totals(world: &TestCluster) -> Option<Totals> {
    State(world.store.view().unwrap().as_ref()).totals().unwrap()
}

fn segments(world: &TestCluster, set: &SegmentSet) -> usize {
    let view = world.store.view().unwrap();
    let page = |after| State(view.as_ref()).segments_in(set, after, 2).unwrap();
    let pages = std::iter::successors(Some(page(None)), |last| last.next.map(|id| page(Some(id))));
    pages.map(|page| page.segments.len()).sum()
}

/// Returns a cluster whose totals and indexes have missed one deletion and two commits. It has three files.
async fn with_missed_changes() -> KeyClient {
    let client = KeyClient::new(Duration::ZERO).await;
    for key in ["a", "b"] {
        client.put(key).await.unwrap();
    }
    let derived = |view: Box<dyn View>| {
        [keys::TOTALS, keys::INDEXES].map(|prefix| view.scan(prefix, &keys::end_of(prefix), 1000).unwrap()).concat()
    };
    let before = derived(client.world.store.view().unwrap());
    for key in ["a", "c"] {
        client.put(key).await.unwrap();
    }
    client.settle().await;
    let mut undo = Command::new();
    for (at, _) in derived(client.world.store.view().unwrap()) {
        undo.delete(at);
    }
    for (at, found) in before {
        undo.put(at, found.value);
    }
    client.world.store.commit(Epoch(1), undo).await.unwrap();
    client
}

#[tokio::test(start_paused = true)]
async fn fsck_finds_wrong_totals_and_healing_corrects_them() {
    let client = with_missed_changes().await;
    let kinds: Vec<_> = client.fsck().await.iter().map(wire::FsckProblem::kind).collect();
    assert_eq!(kinds, [FsckProblemKind::WrongTotals; 2]);
    client.world.leader.start_healing().await.unwrap();
    client.world.leader.totals.round().await.unwrap();
    assert_eq!(client.fsck().await, []);
    assert_eq!(totals(&client.world).unwrap().get(Counter::Keys), 3);
}

#[tokio::test(start_paused = true)]
async fn totals_are_built_beside_writes_after_an_older_master() {
    let client = with_missed_changes().await;
    let set = SegmentSet::At(totals(&client.world).unwrap().places().next().unwrap());
    let mut status = client.world.store.leader_status().borrow().clone();
    if let crate::store::LeaderStatus::Elected { epoch, .. } = &mut status {
        epoch.0 += 1;
    }
    client.world.store.set_leader_status(status);
    let client = client.elect_again().await;
    let status = client.world.leader.status().await.unwrap();
    assert!(status.counting.unwrap().totals && status.counting_repairs && status.counts_age_s.is_some());
    assert_eq!((segments(&client.world, &set), client.fsck().await), (3, vec![]));

    let writes = async {
        client.put("d").await.unwrap();
        client.put("e").await.unwrap();
        client.change([KeyClient::delete("c")]).await;
        client.settle().await;
    };
    tokio::join!(client.world.leader.totals.round(), writes).0.unwrap();
    client.world.assert_totals();
    let client = client.elect_again().await.elect_again().await;
    let status = client.world.leader.status().await.unwrap();
    assert_eq!((status.counting, status.keys, segments(&client.world, &set)), (None, 4, 4));
}

#[tokio::test(start_paused = true)]
async fn merge_keeps_the_totals() {
    let client = KeyClient::new(Duration::ZERO).await;
    for number in 0..MERGE_THRESHOLD {
        client.put(&number.to_string()).await.unwrap();
    }
    TotalsMerge::new(client.world.leader.context.ledger.clone()).work().await.unwrap();
    client.put("last").await.unwrap();
    assert_eq!(client.world.count(keys::TOTALS_CHANGES), 1);
    client.world.assert_totals();
}

#[tokio::test(start_paused = true)]
async fn spreads_are_indexed_again_for_new_labels() {
    let world = TestCluster::new(6).await;
    world.put(world.session().await, 1, "a").await;
    for number in 1..=6 {
        let label = wire::Label { key: "rack".to_owned(), value: (number % 3).to_string() };
        world.nodes.with(number, |node| node.locality = vec![label]);
        world.leader.nodes.join(None, world.nodes.info(number)).await.unwrap();
    }
    assert_eq!(totals(&world).unwrap().spreads(), None);
    world.leader.totals.round().await.unwrap();
    world.assert_totals();
    let [spread] = <[_; 1]>::try_from(totals(&world).unwrap().spreads().unwrap()).unwrap();
    assert_eq!((spread.tolerance(0), segments(&world, &SegmentSet::Spread(spread))), (1, 1));
}
