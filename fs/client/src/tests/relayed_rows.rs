//! Rows that one node completes and relays to all others.

use bytes::Bytes;
use cairn_codec::Layout;

use super::small_layout;
use crate::testing::{FakeCluster, NodeFault, bytes, find, holes, key, put, put_with_losses, read_all};
use crate::{Client, ClientOptions, Precondition, WritePath};

const LENGTH: usize = 3_000_000;

/// Returns a client that relays through the node of chunk 0.
async fn relaying(options: ClientOptions) -> Client {
    let client = Client::connect(options).await.unwrap();
    client.set_write_path(WritePath::Relay);
    client
}

fn streamed_bytes(cluster: &FakeCluster) -> Vec<usize> {
    cluster.nodes.iter().map(|node| node.stored.lock().streamed_bytes).collect()
}

fn attempts(cluster: &FakeCluster) -> Vec<u32> {
    cluster.nodes.iter().map(|node| node.stored.lock().attempt).collect()
}

/// Checks the contents of "key", and returns its missing chunks. The seals have compared the digests of all others.
async fn verified_holes(client: &Client, content: &[u8]) -> Vec<usize> {
    let found = find(client, "key").await;
    let holes = holes(&found.segments()[0]);
    assert!(read_all(&client.reader(found)).await.unwrap() == content);
    holes
}

#[tokio::test(start_paused = true)]
async fn each_byte_is_sent_once_in_every_layout() {
    for (data, code) in [(4, 2), (2, 1), (1, 2)] {
        let cluster = FakeCluster::start(Layout::new(data, code, 4096, 1 << 20).unwrap());
        let (client, content) = (relaying(cluster.options()).await, bytes(LENGTH));
        put(&client, "key", &content).await.unwrap();
        let streamed = streamed_bytes(&cluster);
        assert!(streamed.iter().sum::<usize>() < LENGTH * 102 / 100, "{data}+{code}: {streamed:?}");
        assert_eq!(verified_holes(&client, &content).await, [0; 0]);
    }
}

#[tokio::test(start_paused = true)]
async fn writers_share_a_budget_that_is_smaller_than_a_batch() {
    let cluster = FakeCluster::start(small_layout());
    let client = relaying(ClientOptions { write_memory_bytes: 100_000, ..cluster.options() }).await;
    let content = bytes(LENGTH / 4);
    tokio::try_join!(put(&client, "key", &content), put(&client, "other", &content)).unwrap();
    assert_eq!(verified_holes(&client, &content).await, [0; 0]);
}

#[tokio::test(start_paused = true)]
async fn rows_keep_their_order_when_the_path_changes() {
    let (cluster, row_size) = (FakeCluster::start(small_layout()), small_layout().row_size_bytes());
    let client = relaying(cluster.options()).await;
    let mut segment = client.begin(&key("key"), Precondition::None, None).await.unwrap();
    for version in 0..60_u8 {
        client.set_write_path(if version % 7 < 4 { WritePath::Relay } else { WritePath::Direct });
        let (row, data) = (u64::from(version % 3), Bytes::from(vec![version; row_size]));
        segment.write_row(row, data.clone()).await.unwrap();
        if version % 10 == 9 {
            assert_eq!(segment.read_row(row, row_size).await.unwrap(), data);
        }
    }
    assert_eq!(holes(&segment.seal().await.unwrap()), [0; 0]);
    let streamed = streamed_bytes(&cluster);
    assert!(streamed[0] > 2 * streamed[1], "{streamed:?}");
}

#[tokio::test(start_paused = true)]
async fn failed_relay_costs_no_chunk_and_cannot_deliver_late() {
    for (fault, attempt_of_relay) in [(NodeFault::StallsRows, 1), (NodeFault::DropsRelayedCells, 0)] {
        let cluster = FakeCluster::start(small_layout());
        cluster.nodes[0].fail(fault.clone());
        let (client, content) = (relaying(cluster.options()).await, bytes(4 * LENGTH));
        put(&client, "key", &content).await.unwrap();
        assert_eq!(verified_holes(&client, &content).await, [0; 0], "{fault:?}");
        assert_eq!(attempts(&cluster), [attempt_of_relay, 1, 1, 1, 1, 1], "{fault:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn dead_node_costs_only_its_own_chunk() {
    for (dead, keeps_open_files) in [(0, false), (0, true), (3, false), (5, true)] {
        let cluster = FakeCluster::start(small_layout());
        let (client, content) = (relaying(cluster.options()).await, bytes(LENGTH));
        if keeps_open_files {
            client.keep_open_files();
        }
        put_with_losses(&cluster, &client, &content, &[dead]).await;
        assert_eq!(verified_holes(&client, &content).await, [dead]);
    }
}

#[tokio::test(start_paused = true)]
async fn stopped_relay_is_replaced_if_no_hole_is_allowed() {
    let cluster = FakeCluster::start_with_spares(Layout::new(2, 1, 4096, 1 << 20).unwrap(), 1);
    let (client, content) = (relaying(cluster.options()).await, bytes(LENGTH));
    let mut writer = client.writer(key("key"), Precondition::None, None);
    writer.write(&content[..LENGTH / 2]).await.unwrap();
    super::wait_until("rows are relayed", || streamed_bytes(&cluster)[0] > LENGTH / 4).await;
    cluster.nodes[0].fail(NodeFault::Stopped);
    writer.write(&content[LENGTH / 2..]).await.unwrap();
    writer.commit(crate::Attributes::default()).await.unwrap();
    assert_eq!(verified_holes(&client, &content).await, [0; 0]);
}
