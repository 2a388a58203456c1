use std::collections::HashSet;
use std::time::Duration;

use bytes::Bytes;
use cairn_codec::Layout;
use cairn_proto::Refusal;
use cairn_proto::records::INLINE_DATA_LIMIT_BYTES;
use futures_util::future::{join_all, try_join_all};
use tokio::time::Instant;

use super::{TEST_TIMEOUT, small_layout, wait_until};
use crate::testing::{FakeCluster, FakeNode, MasterFault, NodeFault, bytes, find, holes, key, put, read_all};
use crate::{Client, ClientError, ClientOptions, Precondition};

#[tokio::test(start_paused = true)]
async fn a_blob_of_any_length_reads_back() {
    let layout = small_layout();
    let cluster = FakeCluster::start(layout);
    let client = cluster.client().await;
    let (cell, row) = (layout.cell_size_bytes(), layout.row_size_bytes());
    let stripe = 3 * row;
    for around in [1, cell, 2 * cell, row, 2 * row, stripe, 2 * stripe, 40 * row] {
        for length in [around - 1, around, around + 1] {
            let name = format!("{length} bytes");
            let entry = put(&client, &name, &bytes(length)).await.unwrap();
            assert_eq!(entry.size_bytes, length as u64);
            let reader = client.reader(find(&client, &name).await);
            assert_eq!(read_all(&reader).await.unwrap(), bytes(length), "{length} bytes");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_empty_blob_touches_no_node() {
    let cluster = FakeCluster::start(small_layout());
    let client = cluster.client().await;
    put(&client, "empty", b"").await.unwrap();
    assert!(cluster.nodes.iter().all(|node| node.requests().is_empty()));
}

#[tokio::test(start_paused = true)]
async fn a_small_blob_takes_one_request_at_each_node_it_touches() {
    let cluster = FakeCluster::start(small_layout());
    let client = cluster.client().await;
    put(&client, "small", &bytes(1000)).await.unwrap();
    let requests: Vec<_> = cluster.nodes.iter().map(FakeNode::requests).collect();
    let one = vec!["seal"];
    let none = Vec::new();
    assert_eq!(requests, [one.clone(), none.clone(), none.clone(), none, one.clone(), one]);
}

#[tokio::test(start_paused = true)]
async fn short_segment_needs_no_task_if_its_seal_is_expected() {
    let layout = small_layout();
    let cluster = FakeCluster::start(layout);
    let client = cluster.client().await;
    let tasks = || tokio::runtime::Handle::current().metrics().num_alive_tasks();
    for (expects_seal, started) in [(true, 0), (false, layout.chunks())] {
        let mut segment = client.begin(&key("short"), Precondition::None, None).await.unwrap();
        let before = tasks();
        if expects_seal {
            segment.expect_seal();
        }
        segment.write_row(0, bytes(layout.row_size_bytes()).into()).await.unwrap();
        assert_eq!(tasks(), before + started);
        assert_eq!(holes(&segment.seal().await.unwrap()), [0; 0]);
    }
}

#[tokio::test(start_paused = true)]
async fn cells_that_wait_for_their_seal_never_exhaust_the_write_budget() {
    let layout = small_layout();
    let cluster = FakeCluster::start(layout);
    let options = ClientOptions { write_memory_bytes: 2 * layout.row_size_bytes(), ..cluster.options() };
    let client = Client::connect(options).await.unwrap();
    let mut segment = client.begin(&key("short"), Precondition::None, None).await.unwrap();
    segment.expect_seal();
    for row in 0..4 {
        let written = segment.write_row(row, bytes(layout.row_size_bytes()).into());
        tokio::time::timeout(TEST_TIMEOUT, written).await.expect("the segment waits for itself").unwrap();
    }
    assert_eq!(holes(&segment.seal().await.unwrap()), [0; 0]);
}

/// Connects a client that stores small segments inline.
async fn inlining_client(cluster: &FakeCluster) -> Client {
    let options = ClientOptions { kept_contents_bytes: INLINE_DATA_LIMIT_BYTES, ..cluster.options() };
    Client::connect(options).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn blob_up_to_4_kib_is_stored_inline() {
    let cluster = FakeCluster::start(small_layout());
    let client = inlining_client(&cluster).await;
    let lengths = [1, 100, 4095, 4096];
    for length in lengths {
        put(&client, &format!("{length} bytes"), &bytes(length)).await.unwrap();
    }
    assert!(cluster.nodes.iter().all(|node| node.requests().is_empty()));
    put(&client, "on nodes", &bytes(4097)).await.unwrap();
    assert!(find(&client, "on nodes").await.segments()[0].contents.is_none());
    cluster.nodes.iter().for_each(|node| node.fail(NodeFault::Dead));
    for length in lengths {
        let found = find(&client, &format!("{length} bytes")).await;
        assert_eq!(read_all(&client.reader(found)).await.unwrap(), bytes(length));
    }
}

#[tokio::test(start_paused = true)]
async fn grown_or_followed_short_row_is_sent_to_nodes() {
    let layout = small_layout();
    let cluster = FakeCluster::start(layout);
    let client = inlining_client(&cluster).await;
    let content = bytes(2 * layout.row_size_bytes());
    let (first, second) = content.split_at(layout.row_size_bytes());
    // Each case lists the rows to write, in order, and the expected segment length.
    for (written, expected) in [
        (vec![(0, &first[..100]), (0, &first[..300]), (0, &first[..5000])], 5000),
        (vec![(0, &first[..100]), (1, &second[..50]), (0, first)], first.len() + 50),
        (vec![(1, &second[..50]), (0, first)], first.len() + 50),
    ] {
        let mut segment = client.begin(&key("key"), Precondition::None, None).await.unwrap();
        for (row, data) in written {
            segment.write_row(row, Bytes::copy_from_slice(data)).await.unwrap();
            let read = segment.read_row(row, data.len()).await.unwrap();
            assert_eq!(read, data);
        }
        let sealed = segment.seal().await.unwrap();
        assert_eq!((sealed.contents, sealed.length_bytes), (None, expected as u64));
    }
    let mut segment = client.begin(&key("key"), Precondition::None, None).await.unwrap();
    segment.write_row(0, Bytes::copy_from_slice(&first[..300])).await.unwrap();
    segment.write_row(0, Bytes::from_static(b"again")).await.unwrap();
    let sealed = segment.seal().await.unwrap();
    let kept = sealed.contents.unwrap();
    assert_eq!((&kept.bytes()[..5], &kept.bytes()[5..]), (&b"again"[..], &[0; 295][..]), "a row keeps its length");
}

#[tokio::test(start_paused = true)]
async fn quick_succession_of_files_uses_prepared_writes() {
    const FILES: usize = 40;
    let cluster = FakeCluster::start(small_layout());
    let client = cluster.client().await;
    let mut segments = HashSet::new();
    for file in 0..FILES {
        let name = format!("file {file}");
        put(&client, &name, &bytes(1000 + file)).await.unwrap();
        let found = find(&client, &name).await;
        segments.insert(found.segments()[0].id);
        assert_eq!(read_all(&client.reader(found)).await.unwrap(), bytes(1000 + file));
    }
    assert_eq!(segments.len(), FILES);
    assert!(cluster.master.state.lock().openings_received < FILES);
    let taken = client.begin(&key("file 0"), Precondition::Absent, None).await;
    assert!(
        matches!(taken, Err(ClientError::KeyExists { .. })),
        "an exclusive write must not use a prepared transaction"
    );
}

#[tokio::test(start_paused = true)]
async fn a_node_that_refuses_becomes_a_hole() {
    let cluster = FakeCluster::start(small_layout());
    let client = cluster.client().await;
    cluster.nodes[1].fail(NodeFault::RefusesWrites(Refusal::WrongBoot { current: "another".to_owned() }));
    let content = bytes(100_000);
    put(&client, "key", &content).await.unwrap();
    let found = find(&client, "key").await;
    let holes: Vec<bool> = found.segments()[0].chunks.iter().map(cairn_proto::records::Chunk::is_hole).collect();
    assert_eq!(holes, [false, true, false, false, false, false]);
    assert_eq!(found.segments()[0].chunks[1].cells, 6);
    assert_eq!(read_all(&client.reader(found)).await.unwrap(), content);
}

#[tokio::test(start_paused = true)]
async fn a_stopped_node_becomes_a_hole_in_time() {
    for length in [1000, 8 << 20] {
        let cluster = FakeCluster::start(small_layout());
        let client = cluster.client().await;
        cluster.nodes[0].fail(NodeFault::Stopped);
        let start = Instant::now();
        put(&client, "key", &bytes(length)).await.unwrap();
        assert!(start.elapsed() < TEST_TIMEOUT, "{length} bytes took {:?}", start.elapsed());
        let found = find(&client, "key").await;
        assert!(found.segments()[0].chunks[0].is_hole());
        assert!(cluster.master.state.lock().avoided.is_empty());
        put(&client, "next", &bytes(length)).await.unwrap();
        assert_eq!(
            cluster.master.state.lock().avoided,
            [cluster.nodes[0].info.id.clone()],
            "the next write must avoid the stopped node"
        );
    }
}

/// The layout tolerates one missing chunk, so the write would fail if slow nodes counted as failed.
#[tokio::test(start_paused = true)]
async fn slow_seals_lose_neither_file_nor_chunk() {
    let cluster = FakeCluster::start(small_layout());
    let client = cluster.client().await;
    for slow in [0, 4, 5] {
        cluster.nodes[slow].fail(NodeFault::SealsAfter(Duration::from_secs(4)));
    }
    let files = [("in one request", bytes(1000)), ("in streams", bytes(4 << 20))];
    try_join_all(files.iter().map(|(name, content)| put(&client, name, content))).await.unwrap();
    for (name, _) in files {
        assert_eq!(holes(&find(&client, name).await.segments()[0]), [0; 0], "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn slow_writers_that_hold_all_streams_do_not_starve_another() {
    const STREAMS_PER_NODE: usize = 32;
    let layout = Layout::new(1, 0, 4096, 1 << 20).unwrap();
    let cluster = FakeCluster::start(layout);
    let (client, row) = (cluster.client().await, bytes(layout.row_size_bytes()));
    let write_forever = async |number: usize| {
        let mut writer = client.writer(key(&format!("slow {number}")), Precondition::None, None);
        while writer.write(&row).await.is_ok() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    let late = async {
        wait_until("all streams", || cluster.nodes[0].requests().len() >= STREAMS_PER_NODE).await;
        tokio::time::timeout(TEST_TIMEOUT, put(&client, "late", &bytes(1 << 20))).await
    };
    tokio::select! {
        _ = join_all((0..STREAMS_PER_NODE).map(write_forever)) => panic!("the slow writers failed"),
        stored = late => assert_eq!(stored.expect("the write got no stream").unwrap().size_bytes, 1 << 20),
    }
}

#[tokio::test(start_paused = true)]
async fn open_waits_for_late_nodes_and_not_for_dead_ones() {
    let cluster = FakeCluster::start(small_layout());
    let client = cluster.client().await;
    let too_few = |state: &str| {
        let missing = format!("node-1 ({state}), node-4 (dead)");
        Refusal::TooFewNodes { needed: "5".to_owned(), serving: "4".to_owned(), missing }
    };
    cluster.master.state.lock().refused_openings.extend([too_few("suspect"), too_few("not answering")]);
    put(&client, "key", &bytes(1000)).await.unwrap();
    cluster.master.state.lock().refused_openings.extend([too_few("dead")]);
    let refused = client.begin(&key("key"), Precondition::Absent, None).await;
    assert!(matches!(refused, Err(ClientError::TooFewNodes { .. })), "{refused:?}");
}

#[tokio::test(start_paused = true)]
async fn a_write_that_loses_too_many_nodes_fails_and_names_them() {
    let cluster = FakeCluster::start(small_layout());
    let client = cluster.client().await;
    for node in &cluster.nodes[2..4] {
        node.fail(NodeFault::RefusesWrites(Refusal::NotAdmitted { session: "1".to_owned() }));
    }
    let error = put(&client, "key", &bytes(100_000)).await.unwrap_err();
    assert!(matches!(error, ClientError::TargetsLost { .. }), "{error}");
    assert!(error.to_string().contains("node-3") && error.to_string().contains("node-4"), "{error}");
    assert_eq!(client.entry(&key("key")).await, Ok(None));
}

#[tokio::test(start_paused = true)]
async fn full_nodes_fail_the_write_with_no_space() {
    let cluster = FakeCluster::start(small_layout());
    let client = cluster.client().await;
    for node in &cluster.nodes[2..4] {
        node.fail(NodeFault::RefusesWrites(Refusal::NodeRefusesWrites { why: "full".to_owned() }));
    }
    let error = put(&client, "key", &bytes(100_000)).await.unwrap_err();
    assert!(matches!(error, ClientError::NoSpace { .. }), "{error}");
}

#[tokio::test(start_paused = true)]
async fn full_relay_fails_the_write_of_copies_with_no_space() {
    let cluster = FakeCluster::start(Layout::new(1, 1, 4096, 1 << 20).unwrap());
    cluster.master.state.lock().relayed = vec![cairn_proto::wire::RelayedChunk { chunk: 1, via_chunk: 0 }];
    let client = cluster.client().await;
    for node in &cluster.nodes {
        node.fail(NodeFault::RefusesWrites(Refusal::NodeRefusesWrites { why: "full".to_owned() }));
    }
    let error = put(&client, "key", &bytes(1_000_000)).await.unwrap_err();
    assert!(matches!(error, ClientError::NoSpace { .. }), "{error}");
}

#[tokio::test(start_paused = true)]
async fn layout_with_one_code_chunk_allows_no_hole() {
    let cluster = FakeCluster::start(Layout::new(2, 1, 4096, 1 << 20).unwrap());
    let client = cluster.client().await;
    cluster.nodes[0].fail(NodeFault::Dead);
    let error = put(&client, "key", &bytes(100)).await.unwrap_err();
    assert!(matches!(error, ClientError::TargetsLost { .. }), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_dropped_writer_aborts_its_transaction() {
    let cluster = FakeCluster::start(small_layout());
    let client = cluster.client().await;
    let segment = client.begin(&key("key"), Precondition::None, None).await.unwrap();
    let transaction = segment.transaction();
    drop(segment);
    wait_until("the end of the transaction", || cluster.master.state.lock().aborted.contains(&transaction.into()))
        .await;
}

#[tokio::test(start_paused = true)]
async fn only_a_segment_without_rows_is_aborted_as_unused() {
    let cluster = FakeCluster::start(small_layout());
    let client = cluster.client().await;
    for rows in [0, 1] {
        let mut segment = client.begin(&key("key"), Precondition::None, None).await.unwrap();
        for row in 0..rows {
            segment.write_row(row, bytes(1).into()).await.unwrap();
        }
        segment.abort().await;
        assert_eq!(cluster.master.state.lock().unused_aborts, 1);
    }
}

#[tokio::test(start_paused = true)]
async fn lost_abort_is_retried_after_a_heartbeat() {
    let cluster = FakeCluster::start(small_layout());
    let options = ClientOptions { unanswered_limit: Duration::ZERO, ..cluster.options() };
    let client = Client::connect(options).await.unwrap();
    let segment = client.begin(&key("key"), Precondition::None, None).await.unwrap();
    let transaction = segment.transaction();
    cluster.master.fail(MasterFault::LosesAborts);
    segment.abort().await;
    cluster.master.state.lock().fault = None;
    wait_until("the end of the transaction", || cluster.master.state.lock().aborted.contains(&transaction.into()))
        .await;
}

#[tokio::test(start_paused = true)]
async fn a_segment_with_a_missing_row_is_not_sealed() {
    let cluster = FakeCluster::start(small_layout());
    let client = cluster.client().await;
    let mut segment = client.begin(&key("key"), Precondition::None, None).await.unwrap();
    segment.write_row(1, Bytes::from(bytes(100))).await.unwrap();
    assert!(matches!(segment.seal().await, Err(ClientError::InvalidRequest { .. })));
}
