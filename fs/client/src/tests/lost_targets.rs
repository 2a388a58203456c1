//! Node failures during a write: missing chunks, replacement nodes and failed writes.

use std::collections::HashSet;

use bytes::Bytes;
use cairn_codec::Layout;
use cairn_proto::Refusal;
use cairn_proto::ids::{BootId, NodeId};
use cairn_proto::records::Chunk;
use proptest::prelude::{ProptestConfig, prop_assert_eq, proptest};
use tokio::time::Instant;

use super::{TEST_TIMEOUT, small_layout, wait_until};
use crate::testing::{FakeCluster, NodeFault, bytes, find, holes, key, put, put_with_losses, read_all};
use crate::{ClientError, Precondition, SegmentWriter};

async fn write_rows(segment: &mut SegmentWriter, content: &[u8]) {
    let row_size = segment.layout().row_size_bytes();
    for (row, data) in (0..).zip(content.chunks(row_size)) {
        segment.write_row(row, Bytes::copy_from_slice(data)).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn two_lost_nodes_leave_one_hole_and_one_replacement() {
    let layout = small_layout();
    let cluster = FakeCluster::start_with_spares(layout, 1);
    let client = cluster.client().await;
    let content = bytes(100 * layout.row_size_bytes() + 9000);
    let found = put_with_losses(&cluster, &client, &content, &[1, 4]).await;
    let segment = &found.segments()[0];
    assert!([vec![1], vec![4]].contains(&holes(segment)), "{:?}", holes(segment));
    let on_spare = |chunk: &Chunk| chunk.place.is_some_and(|place| place.node.to_wire() == cluster.nodes[6].info.id);
    assert_eq!(segment.chunks.iter().filter(|chunk| on_spare(chunk)).count(), 1);
    assert_eq!(read_all(&client.reader(found)).await.unwrap(), content);
}

#[tokio::test(start_paused = true)]
async fn layout_with_one_code_chunk_replaces_every_lost_node() {
    let layout = Layout::new(2, 1, 4096, 1 << 20).unwrap();
    let cluster = FakeCluster::start_with_spares(layout, 2);
    let client = cluster.client().await;
    let content = bytes(40 * layout.row_size_bytes());
    let mut segment = client.begin(&key("key"), Precondition::None, None).await.unwrap();
    write_rows(&mut segment, &content).await;
    for (lost, spare) in [(0, 3), (2, 4)] {
        cluster.nodes[lost].fail(NodeFault::Dead);
        let deadline = Instant::now() + TEST_TIMEOUT;
        while cluster.nodes[spare].requests().is_empty() {
            assert!(Instant::now() < deadline, "node {lost} is not replaced");
            write_rows(&mut segment, &content).await;
        }
    }
    assert_eq!(holes(&segment.seal().await.unwrap()), [0; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_node_whose_seal_response_was_lost_keeps_its_chunk() {
    let layout = Layout::new(2, 1, 4096, 1 << 20).unwrap();
    let cluster = FakeCluster::start_with_spares(layout, 0);
    cluster.master.state.lock().reports_degraded = true;
    cluster.nodes[0].fail(NodeFault::LosesSealResponse);
    let client = cluster.client().await;
    let mut segment = client.begin(&key("key"), Precondition::None, None).await.unwrap();
    write_rows(&mut segment, &bytes(3 * layout.row_size_bytes())).await;
    assert_eq!(holes(&segment.seal().await.unwrap()), [0; 0]);
}

/// The healthy nodes have already sealed their chunks, so the rows are read back from sealed chunks.
#[tokio::test(start_paused = true)]
async fn a_node_lost_at_the_seal_is_replaced_from_chunks_that_are_sealed() {
    let layout = small_layout();
    let cluster = FakeCluster::start_with_spares(layout, 1);
    let client = cluster.client().await;
    let content = bytes(10 * layout.row_size_bytes() + 100);
    let mut segment = client.begin(&key("key"), Precondition::None, None).await.unwrap();
    write_rows(&mut segment, &content).await;
    // Reading back waits until the cells are stored.
    segment.read_row(0, layout.row_size_bytes()).await.unwrap();
    // Only one seal returns the read token, as if the others had been repeated.
    let token = Bytes::from_static(b"token");
    cluster.nodes.iter().for_each(|node| node.stored.lock().token = token.clone());
    cluster.nodes[3].stored.lock().seal_token = token;
    for lost in [0, 5] {
        cluster.nodes[lost].fail(NodeFault::RefusesWrites(Refusal::WrongBoot { current: "another".to_owned() }));
    }
    let sealed = segment.seal().await.unwrap();
    assert_eq!(holes(&sealed).len(), 1, "{:?}", holes(&sealed));
    assert_eq!(sealed.length_bytes, content.len() as u64);
    for node in &cluster.nodes[1..5] {
        assert_eq!(node.requests().iter().filter(|request| **request == "seal").count(), 1, "sealed once");
    }
}

#[tokio::test(start_paused = true)]
async fn a_replacement_waits_a_limited_time_for_an_unreachable_source() {
    for returns in [true, false] {
        let cluster = FakeCluster::start_with_spares(small_layout(), 1);
        let mut segment = cluster.client().await.begin(&key("key"), Precondition::None, None).await.unwrap();
        write_rows(&mut segment, &bytes(small_layout().row_size_bytes() + 100)).await;
        segment.flush().await.unwrap();
        for dead in [0, 1, 5] {
            cluster.nodes[dead].fail(NodeFault::Dead);
        }
        // The short row has no cell in chunk 1, so only the other two chunks are lost.
        segment.write_row(1, bytes(200).into()).await.unwrap();
        let outage = async {
            let reads = || cluster.nodes[1].requests().iter().filter(|request| **request == "get").count();
            wait_until("the read is repeated", || reads() > 2).await;
            cluster.nodes[1].set_fault((!returns).then_some(NodeFault::Dead));
        };
        let (flushed, ()) = tokio::join!(segment.flush(), outage);
        assert_eq!(flushed.is_ok(), returns, "{flushed:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn lost_replacement_is_replaced() {
    let layout = small_layout();
    let cluster = FakeCluster::start_with_spares(layout, 2);
    let client = cluster.client().await;
    for dead in [0, 1, 6] {
        cluster.nodes[dead].fail(NodeFault::Dead);
    }
    let content = bytes(30 * layout.row_size_bytes());
    put(&client, "key", &content).await.unwrap();
    let found = find(&client, "key").await;
    assert_eq!(holes(&found.segments()[0]).len(), 1);
    assert_eq!(read_all(&client.reader(found)).await.unwrap(), content);
}

/// Simulates a restart: the node drops its cells and accepts writes again under a new boot id.
fn restart_node(cluster: &FakeCluster, node: usize) {
    cluster.nodes[node].stored.lock().chunks.clear();
    cluster.nodes[node].set_fault(None);
    cluster.master.state.lock().nodes[node].boot = BootId::generate().to_wire();
}

#[tokio::test(start_paused = true)]
async fn restarted_nodes_replace_nodes_that_fail_later() {
    let layout = small_layout();
    let cluster = FakeCluster::start(layout);
    let client = cluster.client().await;
    let content = bytes(10 * layout.row_size_bytes());
    let mut segment = client.begin(&key("key"), Precondition::None, None).await.unwrap();
    for lost in [0, 1, 2] {
        cluster.nodes[lost].fail(NodeFault::RefusesWrites(Refusal::WrongBoot { current: "another".to_owned() }));
        write_rows(&mut segment, &content).await;
        // The read detects the failure, and the next write replaces the node.
        segment.read_row(0, layout.row_size_bytes()).await.unwrap();
        restart_node(&cluster, lost);
        write_rows(&mut segment, &content).await;
    }
    let sealed = segment.seal().await.unwrap();
    let nodes: HashSet<NodeId> = sealed.chunks.iter().filter_map(|chunk| Some(chunk.place?.node)).collect();
    assert_eq!(nodes.len(), 5, "one chunk is missing, and the others are on distinct nodes");
}

#[tokio::test(start_paused = true)]
async fn unresponsive_node_is_replaced() {
    let layout = Layout::new(2, 1, 4096, 1 << 20).unwrap();
    let cluster = FakeCluster::start_with_spares(layout, 1);
    let client = cluster.client().await;
    let content = bytes(40 * layout.row_size_bytes());
    let mut segment = client.begin(&key("key"), Precondition::None, None).await.unwrap();
    write_rows(&mut segment, &content).await;
    cluster.nodes[0].fail(NodeFault::Stopped);
    let start = Instant::now();
    assert_eq!(holes(&segment.seal().await.unwrap()), [0; 0]);
    assert!(start.elapsed() < TEST_TIMEOUT, "{:?}", start.elapsed());
}

#[tokio::test(start_paused = true)]
async fn write_fails_with_the_reason_when_no_node_is_left() {
    let cluster = FakeCluster::start(small_layout());
    let client = cluster.client().await;
    for dead in [2, 3] {
        cluster.nodes[dead].fail(NodeFault::Dead);
    }
    let error = put(&client, "key", &bytes(100_000)).await.unwrap_err();
    assert!(matches!(error, ClientError::TargetsLost { .. }), "{error}");
    for part in ["node-3", "node-4", "no replacement node is available: no others are registered"] {
        assert!(error.to_string().contains(part), "{part} is not in: {error}");
    }
}

#[tokio::test(start_paused = true)]
async fn heartbeats_report_the_replacement_node() {
    let cluster = FakeCluster::start_with_spares(small_layout(), 1);
    let client = cluster.client().await;
    let mut segment = client.begin(&key("key"), Precondition::None, None).await.unwrap();
    for dead in [0, 1] {
        cluster.nodes[dead].fail(NodeFault::Dead);
    }
    write_rows(&mut segment, &bytes(200_000)).await;
    // The read detects both failures.
    segment.read_row(0, 100).await.unwrap();
    write_rows(&mut segment, &bytes(200_000)).await;
    let spare = cluster.nodes[6].info.id.clone();
    let is_named = || {
        let heartbeats = &cluster.master.state.lock().heartbeats;
        let last = heartbeats.last().map_or(&[][..], |heartbeat| &heartbeat.transactions);
        last.iter().any(|open| open.nodes.len() == 7 && open.nodes.contains(&spare))
    };
    wait_until("a heartbeat that names the replacement", is_named).await;
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 12, ..ProptestConfig::default() })]

    /// At the seal, nodes compare their cells with the writer's totals, so a row that is counted twice or subtracted
    /// wrongly fails there. The test writes more rows than the writer remembers.
    #[test]
    fn rows_written_again_in_any_order_are_sealed_and_read_back(
        writes in proptest::collection::vec((0..70_u64, 1..=16_384_usize, 0..=255_u8), 1..40),
        lost in proptest::sample::subsequence((0..6_usize).collect::<Vec<_>>(), 1..=2),
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build().unwrap();
        let (model, read) = runtime.block_on(rewrite(writes, &lost));
        prop_assert_eq!(model, read);
    }
}

/// Writes 70 full rows, then applies `writes`, killing the `lost` nodes halfway. Returns the expected rows and the rows
/// read back before the seal.
async fn rewrite(writes: Vec<(u64, usize, u8)>, lost: &[usize]) -> (Vec<Vec<u8>>, Vec<Vec<u8>>) {
    let layout = small_layout();
    let cluster = FakeCluster::start_with_spares(layout, 1);
    let client = cluster.client().await;
    let mut segment = client.begin(&key("key"), Precondition::None, None).await.unwrap();
    let mut model = Vec::new();
    for row in 0..70_u8 {
        let content = vec![row; layout.row_size_bytes()];
        segment.write_row(u64::from(row), content.clone().into()).await.unwrap();
        model.push(content);
    }
    let halfway = writes.len() / 2;
    for (number, (row, length, fill)) in writes.into_iter().enumerate() {
        if number == halfway {
            for node in lost {
                cluster.nodes[*node].fail(NodeFault::Dead);
            }
        }
        let content = vec![fill; length];
        segment.write_row(row, content.clone().into()).await.unwrap();
        let old = &mut model[usize::try_from(row).unwrap()];
        old.fill(0);
        old[..length].copy_from_slice(&content);
    }
    let mut read = Vec::new();
    for row in 0..70 {
        read.push(segment.read_row(row, layout.row_size_bytes()).await.unwrap().to_vec());
    }
    let sealed = segment.seal().await.unwrap();
    assert_eq!(sealed.length_bytes, 70 * layout.row_size_bytes() as u64);
    assert!(holes(&sealed).len() <= 1);
    (model, read)
}
