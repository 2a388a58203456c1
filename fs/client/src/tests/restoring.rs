//! Lost chunks of open segments are restored in the background.

use bytes::Bytes;
use cairn_proto::ids::BootId;
use cairn_proto::wire::NodeRole;

use super::{small_layout, wait_until};
use crate::testing::{FakeCluster, NodeFault, bytes, holes, key};
use crate::{Client, ClientOptions, Precondition, SegmentWriter};

const ROWS: u64 = 100;

async fn start(spares: usize, rows: u64) -> (FakeCluster, SegmentWriter) {
    let cluster = FakeCluster::start_with_spares(small_layout(), spares);
    cluster.master.state.lock().reports_degraded = true;
    let mut segment = cluster.client().await.begin(&key("key"), Precondition::None, None).await.unwrap();
    for row in 0..rows {
        segment.write_row(row, content(0)).await.unwrap();
    }
    flush(&cluster, rows).await;
    (cluster, segment)
}

fn content(version: usize) -> Bytes {
    Bytes::from(bytes(small_layout().row_size_bytes() + version)).slice(version..)
}

/// Waits until the first six nodes have stored a cell of each row.
async fn flush(cluster: &FakeCluster, rows: u64) {
    let stored =
        |node: usize| cluster.nodes[node].stored.lock().chunks.values().map(|cells| cells.len() as u64).sum::<u64>();
    wait_until("all cells are stored", || (0..6).all(|node| rows == stored(node))).await;
}

fn restart(cluster: &FakeCluster, node: usize) {
    cluster.nodes[node].stored.lock().chunks.clear();
    cluster.master.state.lock().nodes[node].boot = BootId::generate().to_wire();
}

/// Returns whether the latest heartbeat reports a chunk on the current boot of the node.
fn holds_chunk(cluster: &FakeCluster, node: usize) -> bool {
    let state = cluster.master.state.lock();
    let Some(open) = state.heartbeats.last().and_then(|beat| beat.transactions.first()) else { return false };
    open.boots.iter().zip(open.roles()).any(|(boot, role)| *boot == state.nodes[node].boot && role == NodeRole::Holds)
}

#[tokio::test(start_paused = true)]
async fn an_idle_segment_survives_any_number_of_restarts() {
    for rows in [0, 20] {
        let (cluster, mut segment) = start(0, rows).await;
        for node in (0..6).cycle().take(18) {
            restart(&cluster, node);
            wait_until("the chunk is restored", || holds_chunk(&cluster, node)).await;
        }
        segment.write_row(rows, content(0)).await.unwrap();
        assert_eq!(holes(&segment.seal().await.unwrap()), [0; 0]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_that_change_during_a_rebuild_reach_the_new_node() {
    let (cluster, segment) = start(0, ROWS).await;
    restart(&cluster, 2);
    rewrite_until(segment, || holds_chunk(&cluster, 2)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_that_change_during_a_move_reach_the_new_node() {
    let (cluster, segment) = start(1, ROWS).await;
    cluster.master.state.lock().crowded_node = cluster.nodes[2].info.id.clone();
    rewrite_until(segment, || holds_chunk(&cluster, 6) && !holds_chunk(&cluster, 2)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_move_leaves_the_chunk_on_its_node() {
    let (cluster, segment) = start(1, ROWS).await;
    cluster.nodes[6].fail(NodeFault::Dead);
    cluster.master.state.lock().crowded_node = cluster.nodes[2].info.id.clone();
    let has_failed = || {
        let state = cluster.master.state.lock();
        let mut reports = state.heartbeats.iter().flat_map(|beat| &beat.transactions);
        reports.any(|open| open.roles().nth(6) == Some(NodeRole::Reusable))
    };
    rewrite_until(segment, has_failed).await;
}

/// Rewrites and appends rows until `is_done`, and seals the segment. The seal compares each node's cells with the
/// writer's digest, so a missed or stale cell becomes a hole. The writer never idles, so a paused clock would stop.
async fn rewrite_until(mut segment: SegmentWriter, is_done: impl Fn() -> bool) {
    let (mut end, deadline) = (ROWS, tokio::time::Instant::now() + super::TEST_TIMEOUT);
    for version in 1.. {
        segment.write_row(version as u64 * 37 % ROWS, content(version % 1000)).await.unwrap();
        if version % 8 == 0 {
            segment.write_row(end, content(0)).await.unwrap();
            end += 1;
        }
        if is_done() {
            break;
        }
        assert!(tokio::time::Instant::now() < deadline, "the rebuild does not catch up");
    }
    assert_eq!(holes(&segment.seal().await.unwrap()), [0; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_failed_without_a_restart_gets_its_chunk_again() {
    let (cluster, mut segment) = start(0, 20).await;
    cluster.master.state.lock().reports_degraded = false;
    wait_until("the chunk is reported", || holds_chunk(&cluster, 1)).await;
    cluster.nodes[1].fail(NodeFault::Dead);
    segment.write_row(3, content(1)).await.unwrap();
    wait_until("the loss is reported", || !holds_chunk(&cluster, 1)).await;
    cluster.nodes[1].set_fault(None);
    cluster.master.state.lock().reports_degraded = true;
    wait_until("the chunk is restored", || holds_chunk(&cluster, 1)).await;
    assert_eq!(holes(&segment.seal().await.unwrap()), [0; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_rebuild_with_unreachable_sources_does_not_block_the_writer() {
    let cluster = FakeCluster::start_with_spares(small_layout(), 0);
    cluster.master.state.lock().reports_degraded = true;
    let client = Client::connect(ClientOptions { deadline: 10 * super::TEST_TIMEOUT, ..cluster.options() }).await;
    let mut segment = client.unwrap().begin(&key("key"), Precondition::None, None).await.unwrap();
    for row in 0..2 {
        segment.write_row(row, content(0)).await.unwrap();
    }
    segment.flush().await.unwrap();
    for node in &cluster.nodes[..2] {
        node.fail(NodeFault::Dead);
    }
    restart(&cluster, 2);
    wait_until("the rebuild has started", || cluster.nodes[0].requests().contains(&"get")).await;
    tokio::time::timeout(super::TEST_TIMEOUT, segment.flush()).await.expect("the segment stays locked").unwrap();
    for node in &cluster.nodes[..2] {
        node.set_fault(None);
    }
    wait_until("the chunk is restored", || holds_chunk(&cluster, 2)).await;
    assert_eq!(holes(&segment.seal().await.unwrap()), [0; 0]);
}

#[tokio::test(start_paused = true)]
async fn the_chunk_of_a_dead_node_moves_to_a_free_one() {
    let (cluster, segment) = start(1, 20).await;
    cluster.nodes[0].fail(NodeFault::Dead);
    cluster.master.state.lock().dead_boots = vec![cluster.nodes[0].info.boot.clone()];
    wait_until("the chunk is restored", || holds_chunk(&cluster, 6)).await;
    assert_eq!(holes(&segment.seal().await.unwrap()), [0; 0]);
}

#[tokio::test(start_paused = true)]
async fn dead_nodes_keep_their_chunks_while_no_node_is_free() {
    let (cluster, segment) = start(0, 20).await;
    {
        let mut state = cluster.master.state.lock();
        state.dead_boots = cluster.nodes[..3].iter().map(|node| node.info.boot.clone()).collect();
        state.heartbeats.clear();
    }
    wait_until("several heartbeats", || cluster.master.state.lock().heartbeats.len() > 5).await;
    assert_eq!(holes(&segment.seal().await.unwrap()), [0; 0]);
}
