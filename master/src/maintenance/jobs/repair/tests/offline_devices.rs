//! Tests for chunks on an offline device of a responsive node.

use std::time::Duration;

use super::{GRACE_EXPIRED, nodes_of, repair_after, segment_of};
use crate::fakes::TestCluster;
use crate::maintenance::jobs::OrphanSweep;
use crate::state::State;
use crate::store::Store;

/// Returns a cluster with the file `a`, the file's nodes, and a sweep that has covered every node.
async fn with_file(nodes: u8) -> (TestCluster, Vec<u8>, OrphanSweep) {
    let world = TestCluster::new(nodes).await;
    world.put(world.session().await, 1, "a").await;
    let (holders, mut sweep) = (nodes_of(&segment_of(&world, "a").await), world.leader.orphan_sweep());
    settle(&world, &mut sweep).await;
    (world, holders, sweep)
}

async fn settle(world: &TestCluster, sweep: &mut OrphanSweep) {
    world.poll_nodes().await;
    while sweep.round().await.unwrap() {}
    repair_after(world, Duration::from_secs(1)).await;
}

fn fail_device(world: &TestCluster, number: u8) {
    world.nodes.with(number, |node| node.offline = std::mem::take(&mut node.sealed));
}

#[tokio::test(start_paused = true)]
async fn nothing_is_rebuilt_if_device_returns_within_grace_period() {
    let (world, holders, mut sweep) = with_file(7).await;
    fail_device(&world, holders[0]);
    settle(&world, &mut sweep).await;
    let report = world.leader.repair.report();
    assert_eq!((report.pending, report.awaited, report.awaited_s), (1, 1, Some(59)));
    assert_eq!(world.leader.status().await.unwrap().redundancy[0].spare_chunks, 1);
    world.nodes.with(holders[0], |node| node.sealed.append(&mut node.offline));
    settle(&world, &mut sweep).await;
    let report = world.leader.repair.report();
    assert_eq!((report.pending, report.rebuilt_chunks), (0, 0));
    assert!(!world.leader.repair.is_backlog_provisional());
}

#[tokio::test(start_paused = true)]
async fn chunk_is_rebuilt_after_grace_period_on_another_node_or_device() {
    for nodes in [6, 7] {
        let (world, holders, mut sweep) = with_file(nodes).await;
        fail_device(&world, holders[0]);
        settle(&world, &mut sweep).await;
        repair_after(&world, GRACE_EXPIRED).await;
        let report = world.leader.repair.report();
        assert_eq!((report.pending, report.rebuilt_chunks), (0, 1));
        assert_eq!(nodes_of(&segment_of(&world, "a").await).contains(&holders[0]), nodes == 6);
    }
}

#[tokio::test(start_paused = true)]
async fn second_failed_device_ends_the_wait() {
    let (world, holders, mut sweep) = with_file(6).await;
    for (number, rebuilt) in holders.into_iter().zip([0, 1]) {
        fail_device(&world, number);
        settle(&world, &mut sweep).await;
        assert_eq!(world.leader.repair.report().rebuilt_chunks, rebuilt);
    }
}

#[tokio::test(start_paused = true)]
async fn data_on_offline_devices_is_unreadable_but_not_permanently_lost() {
    let (world, holders, mut sweep) = with_file(6).await;
    for number in &holders[..3] {
        fail_device(&world, *number);
    }
    settle(&world, &mut sweep).await;
    repair_after(&world, GRACE_EXPIRED).await;
    assert_eq!(world.leader.status().await.unwrap().lost_blobs, 1);
    let view = world.store.view().unwrap();
    let state = State(view.as_ref());
    let entry = state.entry(&"a".to_owned().try_into().unwrap()).unwrap().unwrap().record;
    let blob = state.blob(entry.blob).unwrap().unwrap().record;
    assert!(!world.leader.nodes.has_lost_data(&state, &blob).unwrap());
}

#[tokio::test(start_paused = true)]
async fn counts_are_marked_until_the_chunks_of_a_failed_device_are_known() {
    let (world, holders, mut sweep) = with_file(6).await;
    fail_device(&world, holders[0]);
    repair_after(&world, Duration::from_secs(1)).await;
    for is_marked in [true, false] {
        assert_eq!(world.leader.status().await.unwrap().counts_age_s.is_some(), is_marked);
        assert_eq!(world.leader.heal_status().unwrap().counting, is_marked);
        settle(&world, &mut sweep).await;
    }
}
