//! Tests for backlogs that are larger than the queue.

use std::time::Duration;

use cairn_proto::ids::SegmentId;

use super::{GRACE_EXPIRED, nodes_of, repair_after, segment_of};
use crate::fakes::TestCluster;
use crate::maintenance::jobs::repair::queue::LANE_LIMIT;
use crate::state::keys;
use crate::store::{Command, Epoch, Store};

const FILES: u64 = 4 * LANE_LIMIT as u64;

/// Returns a cluster with many files, whose first `dead` nodes are gone.
async fn with_dead_nodes(nodes: u8, dead: u8) -> TestCluster {
    let world = TestCluster::new(nodes).await;
    for file in 0..FILES {
        world.put(world.session().await, 1, &file.to_string()).await;
    }
    (1..=dead).for_each(|number| world.nodes.with(number, |node| node.up = false));
    tokio::time::advance(GRACE_EXPIRED).await;
    world.poll_nodes().await;
    world
}

/// Returns the numbers of files that have 0, 1 and 2 chunks on the first two nodes.
async fn files_by_missing_chunks(world: &TestCluster) -> [u64; 3] {
    let mut counts = [0; 3];
    for file in 0..FILES {
        let nodes = nodes_of(&segment_of(world, &file.to_string()).await);
        counts[nodes.into_iter().filter(|number| *number <= 2).count()] += 1;
    }
    counts
}

#[tokio::test(start_paused = true)]
#[ignore = "extends blocked_backlog_keeps_its_count_until_it_is_repaired"]
async fn large_backlog_is_counted_exactly_and_repaired_by_urgency_in_few_commands() {
    let world = with_dead_nodes(8, 2).await;
    let (job, first_index) = (&world.leader.repair, world.store.view().unwrap().applied_index());
    let [intact, once, twice] = files_by_missing_chunks(&world).await;
    job.scan().await.unwrap();
    assert!(job.report().counting && job.is_backlog_provisional() && job.pending() > 0);
    loop {
        while job.read_pages().await.unwrap() {}
        let [healed, _, endangered] = files_by_missing_chunks(&world).await;
        assert_eq!((job.pending(), job.report().counting), (FILES - healed, false));
        assert!(endangered == 0 || healed == intact, "a safer segment was repaired first");
        let Some(batch) = job.take() else { break };
        job.clone().repair_batch(batch).await.unwrap();
    }
    assert_eq!((job.pending(), job.report().rebuilt_chunks, world.count(keys::REPAIRS)), (0, once + 2 * twice, 0));
    assert!(world.store.view().unwrap().applied_index() - first_index < FILES / 10);
}

#[tokio::test(start_paused = true)]
async fn blocked_backlog_keeps_its_count_until_it_is_repaired() {
    let world = with_dead_nodes(6, 1).await;
    world.leader.nodes.join(None, world.nodes.add(7)).await.unwrap();
    world.nodes.with(7, |node| node.refusing_writes = "busy".to_owned());
    for _ in 0..4 {
        repair_after(&world, Duration::from_mins(2)).await;
        assert_eq!(world.leader.repair.pending(), FILES);
    }
    world.nodes.with(7, |node| node.refusing_writes.clear());
    repair_after(&world, Duration::from_mins(2)).await;
    assert_eq!((world.leader.repair.pending(), world.nodes.with(7, |node| node.sealed.len() as u64)), (0, FILES));
}

#[tokio::test(start_paused = true)]
async fn elections_and_node_changes_read_no_unaffected_segment() {
    let world = TestCluster::new(7).await;
    world.put(world.session().await, 1, "a").await;
    let mut command = Command::new();
    command.put(keys::segment(SegmentId::generate()), "a record that fails every reader");
    world.store.commit(Epoch(1), command).await.unwrap();
    let holder = nodes_of(&segment_of(&world, "a").await)[0];
    let world = world.elect_again_without_polling();
    for is_up in [true, false] {
        world.nodes.with(holder, |node| node.up = is_up);
        tokio::time::advance(GRACE_EXPIRED).await;
        world.leader.nodes.round().await;
        world.leader.repair.round().await.unwrap();
    }
    assert_eq!(world.leader.repair.report().rebuilt_chunks, 1);
}
