use cairn_proto::records::Key;
use futures_util::future::join;

use super::{small_layout, wait_until};
use crate::testing::{FakeCluster, FakeNode, bytes, find, put, read_all};
use crate::{Client, ClientOptions, FoundBlob};

/// The fake master ignores further keys, as a real one does once its response is full.
#[tokio::test(start_paused = true)]
async fn many_keys_are_found_on_a_master_that_looks_up_only_one() {
    let cluster = FakeCluster::start(small_layout());
    let client = cluster.client().await;
    put(&client, "a", &bytes(1)).await.unwrap();
    put(&client, "b", &bytes(2)).await.unwrap();
    for (names, sizes) in [(["a", "x", "b"], [Some(1), None, Some(2)]), (["x", "b", "a"], [None, Some(2), Some(1)])] {
        let found = client.view().look_up_many(&names.map(|name| Key::try_from(name).unwrap())).await.unwrap();
        let size = |found: &Option<FoundBlob>| Some(found.as_ref()?.entry().size_bytes);
        assert_eq!(found.iter().map(size).collect::<Vec<_>>(), sizes);
    }
}

/// The fake master has no batches, like one of 0.7.0.
#[tokio::test(start_paused = true)]
async fn joined_calls_continue_alone_on_a_master_without_batches() {
    let cluster = FakeCluster::start(small_layout());
    let (client, keys) = (cluster.client().await, ["a", "x"].map(|name| Key::try_from(name).unwrap()));
    put(&client, "a", &bytes(1)).await.unwrap();
    let found = client.in_batches(join(client.entry(&keys[0]), client.entry(&keys[1]))).await;
    assert_eq!((found.0.unwrap().map(|entry| entry.size_bytes), found.1), (Some(1), Ok(None)));
    assert!(client.connection.read_batches_from.lock().is_some());
}

#[tokio::test(start_paused = true)]
async fn prefetched_cells_are_fetched_once_and_use_at_most_half_of_the_budget() {
    let cluster = FakeCluster::start(small_layout());
    put(&cluster.client().await, "key", &bytes(40_000)).await.unwrap();
    let options = ClientOptions { cache_bytes: 0, read_memory_bytes: 2 * 70_000, ..cluster.options() };
    let client = Client::connect(options).await.unwrap();
    let gets = || cluster.nodes.iter().flat_map(FakeNode::requests).filter(|request| *request == "get").count();
    let used_bytes = || 70_000 - client.connection.read_ahead_budget.free_bytes();
    let reader = client.reader(find(&client, "key").await);
    let other = reader.reopen();
    reader.prefetch(u64::MAX);
    other.prefetch(u64::MAX);
    assert_eq!(used_bytes(), 40_000);
    wait_until("the cells are requested", || gets() == 4).await;
    assert_eq!(read_all(&reader).await.unwrap(), bytes(40_000));
    assert_eq!(gets(), 4);
    drop(reader);
    other.prefetch(1);
    assert_eq!(used_bytes(), 4096);
}
