use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use cairn_codec::Layout;
use cairn_proto::ids::SegmentId;
use futures_util::FutureExt;
use proptest::prelude::{ProptestConfig, Strategy, any, prop_assert_eq, proptest};
use tokio::time::Instant;

use super::{TEST_TIMEOUT, small_layout, wait_until};
use crate::testing::{FakeCluster, MasterFault, NodeFault, bytes, find, put, read_all};
use crate::{ClientError, ClientOptions, FoundBlob};

async fn cluster_with_blob(layout: Layout, length: usize) -> (FakeCluster, crate::Client, Arc<FoundBlob>) {
    let cluster = FakeCluster::start(layout);
    let client = cluster.client().await;
    put(&client, "key", &bytes(length)).await.unwrap();
    let found = find(&client, "key").await;
    (cluster, client, found)
}

#[tokio::test(start_paused = true)]
async fn healthy_blob_is_read_only_from_data_chunks() {
    let (cluster, client, found) = cluster_with_blob(small_layout(), 300_000).await;
    assert_eq!(read_all(&client.reader(found)).await.unwrap(), bytes(300_000));
    for node in &cluster.nodes[4..] {
        assert!(!node.requests().contains(&"get"), "a code chunk was read");
    }
}

#[tokio::test(start_paused = true)]
async fn short_random_read_fetches_cells_only_if_its_slice_fails() {
    let (cluster, _, found) = cluster_with_blob(small_layout(), 2 << 20).await;
    let read_caches_cell = async || {
        let client = crate::Client::connect(ClientOptions { cache_bytes: 1 << 20, ..cluster.options() }).await.unwrap();
        assert_eq!(client.reader(find(&client, "key").await).read(100, 50).await.unwrap(), bytes(2 << 20)[100..150]);
        client.connection.cache.used_bytes() > 0
    };

    // On an overloaded machine, a slice may be late.
    tokio::time::timeout(TEST_TIMEOUT, async { while read_caches_cell().await {} }).await.unwrap();
    for fault in [NodeFault::Dead, NodeFault::Stopped] {
        cluster.nodes[0].fail(fault);
        assert!(read_caches_cell().await);
    }
    cluster.nodes[0].set_fault(None);
    for frame in cluster.nodes[0].stored.lock().chunks.get_mut(&(found.segments()[0].id, 0)).unwrap().values_mut() {
        let mut damaged = frame.to_vec();
        damaged[cairn_codec::FRAME_HEADER_BYTES + 120] ^= 1;
        *frame = damaged.into();
    }
    assert!(read_caches_cell().await);
}

#[tokio::test(start_paused = true)]
async fn short_reads_decode_any_range_while_nodes_are_dead() {
    for layout in [small_layout(), Layout::new(1, 2, 4096, 1 << 20).unwrap()] {
        // The last row has a full cell and a short one.
        let content = bytes(16_384 + 6000);
        let (cluster, client, found) = cluster_with_blob(layout, content.len()).await;
        for node in [0, 2] {
            cluster.nodes[node].fail(NodeFault::Dead);
        }
        for start in (1..content.len()).step_by(500) {
            let read = client.reader(Arc::clone(&found)).read(start as u64, 700).await.unwrap();
            assert_eq!(read, content[start..content.len().min(start + 700)], "offset {start}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn node_that_the_masters_report_as_dead_is_read_only_if_needed() {
    let (cluster, _, _) = cluster_with_blob(small_layout(), 16_384).await;
    cluster.master.state.lock().nodes[0].state = cairn_proto::wire::NodeState::Dead.into();
    let reads_from_it = async || {
        cluster.nodes[0].stored.lock().requests.clear();
        let client = cluster.client().await;
        assert_eq!(read_all(&client.reader(find(&client, "key").await)).await.unwrap(), bytes(16_384));
        cluster.nodes[0].requests().contains(&"get")
    };
    // On an overloaded machine, the other nodes may be late.
    tokio::time::timeout(TEST_TIMEOUT, async { while reads_from_it().await {} }).await.unwrap();
    cluster.nodes[4..].iter().for_each(|node| node.fail(NodeFault::Dead));
    assert!(reads_from_it().await);
}

#[tokio::test(start_paused = true)]
async fn any_two_nodes_may_be_dead() {
    let content = bytes(300_000);
    for first in 0..6 {
        for second in 0..first {
            let (cluster, client, found) = cluster_with_blob(small_layout(), 300_000).await;
            cluster.nodes[first].fail(NodeFault::Dead);
            cluster.nodes[second].fail(NodeFault::Dead);
            assert_eq!(read_all(&client.reader(found)).await.unwrap(), content, "nodes {first} and {second}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn read_fails_and_names_the_nodes_when_three_are_dead() {
    let (cluster, _, _) = cluster_with_blob(small_layout(), 300_000).await;
    let options = ClientOptions { deadline: Duration::from_millis(500), ..cluster.options() };
    let client = crate::Client::connect(options).await.unwrap();
    let reader = client.reader(find(&client, "key").await);
    cluster.nodes[..3].iter().for_each(|node| node.fail(NodeFault::Dead));
    let error = reader.read(0, 1000).await.unwrap_err();
    assert!(matches!(error, ClientError::TooFewChunks { found: 3, needed: 4, .. }), "{error}");
    for name in ["node-1", "node-2", "node-3"] {
        assert!(error.to_string().contains(name), "{error}");
    }
    cluster.nodes[0].set_fault(None);
    assert_eq!(
        reader.read(0, 1000).await.unwrap(),
        bytes(300_000)[..1000],
        "a failed read must not affect later reads"
    );
}

#[tokio::test(start_paused = true)]
async fn a_stopped_node_delays_a_reader_once() {
    let (cluster, client, found) = cluster_with_blob(small_layout(), 4 << 20).await;
    cluster.nodes[1].fail(NodeFault::Stopped);
    let start = Instant::now();
    assert_eq!(read_all(&client.reader(found)).await.unwrap(), bytes(4 << 20));
    assert!(start.elapsed() < TEST_TIMEOUT, "{:?}", start.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_chunk_that_moved_is_looked_up_again() {
    let (cluster, client, found) = cluster_with_blob(small_layout(), 100_000).await;
    let segment = found.segments()[0].id;
    let taken = {
        let mut stored = cluster.nodes[0].stored.lock();
        (stored.chunks.remove(&(segment, 0)).unwrap(), stored.sealed.remove(&(segment, 0)).unwrap())
    };
    // Move the chunk to the node of chunk 1, and update the metadata.
    {
        let mut stored = cluster.nodes[1].stored.lock();
        stored.chunks.insert((segment, 0), taken.0);
        stored.sealed.insert((segment, 0), taken.1);
        let mut master = cluster.master.state.lock();
        let chunks = &mut master.segments.get_mut(&segment).unwrap().chunks;
        (chunks[0].node, chunks[0].incarnation) = (chunks[1].node.clone(), chunks[1].incarnation.clone());
    }
    // Without the code chunks, the moved chunk cannot be decoded.
    cluster.nodes[4..].iter().for_each(|node| node.fail(NodeFault::Dead));
    assert_eq!(read_all(&client.reader(found)).await.unwrap(), bytes(100_000));
}

#[tokio::test(start_paused = true)]
async fn moved_chunk_is_decoded_while_no_master_responds() {
    let (cluster, client, found) = cluster_with_blob(small_layout(), 100_000).await;
    let moved = (found.segments()[0].id, 0);
    cluster.nodes[0].stored.lock().chunks.remove(&moved).unwrap();
    cluster.nodes[0].stored.lock().sealed.remove(&moved).unwrap();
    cluster.master.fail(MasterFault::Stopped);
    assert_eq!(client.reader(found).read(0, 1000).await.unwrap(), bytes(100_000)[..1000]);
}

#[tokio::test(start_paused = true)]
async fn read_ahead_memory_is_released_at_end_of_file() {
    let (_cluster, client, found) = cluster_with_blob(small_layout(), 4 << 20).await;
    let reader = client.reader(found);
    assert_eq!(read_all(&reader).await.unwrap(), bytes(4 << 20));
    assert!(client.connection.read_ahead_budget.try_take(usize::MAX).is_some());
    drop(reader);
}

#[tokio::test(start_paused = true)]
async fn reader_renews_tokens_until_access_is_revoked() {
    let (cluster, client, found) = cluster_with_blob(small_layout(), 100_000).await;
    let renew = |token: &'static [u8]| {
        let token = bytes::Bytes::from_static(token);
        cluster.nodes.iter().for_each(|node| node.stored.lock().token = token.clone());
        token
    };
    // Use a second reader, because the first does not request cells that it has in memory.
    let (reader, other) = (client.reader(Arc::clone(&found)), client.reader(found));
    cluster.master.state.lock().token = renew(b"second");
    assert_eq!(read_all(&reader).await.unwrap(), bytes(100_000));
    drop(reader);
    renew(b"third");
    let why = "access key \"web\" is disabled".to_owned();
    cluster.master.state.lock().denied = Some(cairn_proto::Refusal::NotAuthenticated { why });
    let error = other.read(0, 1000).await.unwrap_err();
    assert!(matches!(error, ClientError::NotAuthenticated { .. }), "{error}");
}

#[tokio::test(start_paused = true)]
async fn chunk_check_renews_an_expired_token() {
    let (cluster, client, found) = cluster_with_blob(small_layout(), 100_000).await;
    let token = bytes::Bytes::from_static(b"second");
    cluster.nodes.iter().for_each(|node| node.stored.lock().token = token.clone());
    cluster.master.state.lock().token = token;
    let checked = client.check_chunk(&found, &found.segments()[0], 0).await.unwrap();
    assert!(checked.is_ok_and(|bytes| bytes > 0));
}

#[tokio::test(start_paused = true)]
async fn a_wrong_digest_is_found_by_a_verified_read() {
    let (cluster, client, found) = cluster_with_blob(small_layout(), 100_000).await;
    cluster.master.state.lock().blobs.get_mut(&found.blob().id).unwrap().digest = vec![1; 32].into();
    let error = read_all(&client.reader(find(&client, "key").await)).await.unwrap_err();
    assert!(matches!(error, ClientError::Corrupt { .. }), "{error}");
}

/// Runs on one thread, so that the first read cannot finish before the others have started.
#[tokio::test(start_paused = true)]
async fn concurrent_readers_fetch_a_cell_once() {
    let (cluster, client, found) = cluster_with_blob(small_layout(), 4096).await;
    let readers: Vec<_> = (0..8).map(|_| client.reader(Arc::clone(&found))).collect();
    let reads = readers.iter().map(|reader| reader.read(0, 4096));
    for content in futures_util::future::join_all(reads).await {
        assert_eq!(content.unwrap(), bytes(4096));
    }
    let fetches = || cluster.nodes[0].requests().iter().filter(|name| **name == "get").count();
    // On a busy machine, hedged reads may finish before this node receives its request.
    wait_until("a fetch", || fetches() > 0).await;
    assert_eq!(fetches(), 1);
}

#[tokio::test(start_paused = true)]
async fn cancelled_read_does_not_fail_others_waiting_for_its_cells() {
    let (cluster, client, found) = cluster_with_blob(small_layout(), 4096).await;
    let all = |fault: Option<NodeFault>| cluster.nodes.iter().for_each(|node| node.set_fault(fault.clone()));
    let readers = [client.reader(Arc::clone(&found)), client.reader(found)];
    all(Some(NodeFault::Stopped));
    let mut first = Box::pin(readers[0].read(0, 4096));
    let mut second = Box::pin(readers[1].read(0, 4096));
    assert!((&mut first).now_or_never().is_none() && (&mut second).now_or_never().is_none());
    all(None);
    drop(first);
    assert_eq!(second.await.unwrap(), bytes(4096));
}

#[tokio::test(start_paused = true)]
async fn a_cached_cell_is_not_fetched_again() {
    let (cluster, _, _) = cluster_with_blob(small_layout(), 300_000).await;
    let options = ClientOptions { cache_bytes: 64 << 20, ..cluster.options() };
    let client = crate::Client::connect(options).await.unwrap();
    let reader = client.reader(find(&client, "key").await);
    let first = reader.read(150_000, 100).await.unwrap();
    let gets = || cluster.nodes.iter().map(|node| node.requests().len()).sum::<usize>();
    let before = gets();
    assert_eq!(reader.read(150_000, 100).await.unwrap(), first);
    assert_eq!(gets(), before);
}

#[tokio::test(start_paused = true)]
async fn open_segments_are_in_heartbeats_until_closed() {
    let (cluster, client, found) = cluster_with_blob(small_layout(), 1000).await;
    let segment = found.segments()[0].id;
    heartbeat(&cluster, |open| open.contains(&segment)).await;
    drop(found);
    heartbeat(&cluster, <[SegmentId]>::is_empty).await;
    // A lost session is replaced while something is open.
    let _found = find(&client, "key").await;
    cluster.master.state.lock().sessions.clear();
    heartbeat(&cluster, |open| open.contains(&segment)).await;
}

/// Waits for a new heartbeat whose open segments satisfy `accepted`.
async fn heartbeat(cluster: &FakeCluster, accepted: impl Fn(&[SegmentId]) -> bool) {
    cluster.master.state.lock().heartbeats.clear();
    let is_reported = || {
        let last = cluster.master.state.lock().heartbeats.last().cloned();
        let segments = last.map(|last| last.open_segments.iter().map(|id| SegmentId::from_wire(id).unwrap()).collect());
        segments.is_some_and(|segments: Vec<SegmentId>| accepted(&segments))
    };
    wait_until("a heartbeat with these segments", is_reported).await;
}

/// Generates up to two faulty chunks per row, each with a flag that selects removal instead of corruption.
fn faults() -> impl Strategy<Value = Vec<Vec<(usize, bool)>>> {
    proptest::collection::vec(proptest::collection::vec((0..6_usize, any::<bool>()), 0..=2), 20)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, ..ProptestConfig::default() })]

    #[test]
    fn any_two_cells_of_each_row_may_be_missing_or_corrupt(
        faults in faults(),
        length in 1..=20 * 16_384_usize,
        reads in proptest::collection::vec((0..20 * 16_384_u64, 0..50_000_usize), 1..10),
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build().unwrap();
        let content = bytes(length);
        for (offset, wanted, read) in runtime.block_on(read_with_faults(length, faults, reads)) {
            let start = usize::try_from(offset).unwrap().min(length);
            let expected = &content[start..(start + wanted).min(length)];
            prop_assert_eq!(read, expected);
        }
    }
}

async fn read_with_faults(
    length: usize,
    faults: Vec<Vec<(usize, bool)>>,
    reads: Vec<(u64, usize)>,
) -> Vec<(u64, usize, Vec<u8>)> {
    let layout = small_layout();
    let (cluster, client, found) = cluster_with_blob(layout, length).await;
    let segment = &found.segments()[0];
    for (row, cells) in (0..layout.row_count(length as u64)).zip(faults) {
        let distinct: BTreeSet<usize> = cells.iter().map(|(chunk, _)| *chunk).collect();
        for chunk in distinct {
            if layout.cell_length(layout.row_length(length as u64, row), chunk) == 0 {
                continue;
            }
            let remove = cells.iter().any(|(other, remove)| *other == chunk && *remove);
            let position = layout.position(row);
            let node = cluster.node(segment.chunks[chunk].place.unwrap().node);
            node.corrupt_cell(segment.id, chunk, (position.stripe, position.row), remove);
        }
    }
    let reader = client.reader(Arc::clone(&found));
    let mut outcomes = Vec::new();
    for (offset, wanted) in reads {
        outcomes.push((offset, wanted, reader.read(offset, wanted).await.unwrap().to_vec()));
    }
    let whole = read_all(&client.reader(found)).await.unwrap();
    outcomes.push((0, length, whole));
    outcomes
}
