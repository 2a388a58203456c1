//! The basic blob calls and the `AsyncRead` and `AsyncWrite` adapters.

use std::io::{ErrorKind, SeekFrom};
use std::ops::Bound;

use cairn_proto::Refusal;
use futures_util::{FutureExt, StreamExt, TryStreamExt};
use tokio::io::{AsyncReadExt, AsyncSeekExt, AsyncWriteExt};

use super::{TEST_TIMEOUT, small_layout, wait_until};
use crate::testing::{FakeCluster, MasterFault, NodeFault, bytes};
use crate::{Blobs, Client, ClientError, ClientOptions, Precondition, PutOptions};

/// Larger than the adapters' buffers and than one read of `get`.
const LARGE_BYTES: usize = (2 << 20) + 12_345;

async fn start() -> (FakeCluster, Blobs) {
    let cluster = FakeCluster::start(small_layout());
    let blobs = cluster.client().await.blobs();
    (cluster, blobs)
}

#[tokio::test(start_paused = true)]
async fn get_clips_ranges_to_the_blob() {
    let (_cluster, blobs) = start().await;
    let (contents, size) = (bytes(LARGE_BYTES), LARGE_BYTES as u64);
    assert_eq!(blobs.put("key", &contents).await.unwrap().size_bytes, size);
    assert_eq!(blobs.get("key", ..).await.unwrap(), contents);
    assert_eq!(blobs.get("key", 5..2_000_000).await.unwrap(), contents[5..2_000_000]);
    assert_eq!(blobs.get("key", 5..=5).await.unwrap(), contents[5..=5]);
    assert_eq!(blobs.get("key", size - 3..=u64::MAX).await.unwrap(), contents[LARGE_BYTES - 3..]);
    assert_eq!(blobs.get("key", size + 1..).await.unwrap(), "");
    let reversed = blobs.get("key", (Bound::Included(9), Bound::Excluded(3))).await;
    assert!(matches!(reversed, Err(ClientError::InvalidRequest { .. })), "{reversed:?}");
}

#[tokio::test(start_paused = true)]
async fn missing_invalid_and_existing_keys_are_not_retryable() {
    let (_cluster, blobs) = start().await;
    blobs.put("key", "").await.unwrap();
    let create_only = PutOptions::default().with_precondition(Precondition::Absent);
    let exists = blobs.put_with("key", "new", create_only).await.unwrap_err();
    blobs.delete("key").await.unwrap();
    let errors = [exists, blobs.get("key", ..).await.unwrap_err(), blobs.put("", "x").await.unwrap_err()];
    assert!(!errors.iter().any(ClientError::is_retryable));
    let kinds = errors.map(|error| std::io::Error::from(error).kind());
    assert_eq!(kinds, [ErrorKind::AlreadyExists, ErrorKind::NotFound, ErrorKind::InvalidInput]);
}

#[tokio::test(start_paused = true)]
async fn list_streams_every_page_and_ends_after_an_error() {
    let cluster = FakeCluster::start(small_layout());
    let options = ClientOptions { deadline: std::time::Duration::from_secs(2), ..cluster.options() };
    let blobs = Client::connect(options).await.unwrap().blobs();
    blobs.put("0000", "").await.unwrap();
    let names: Vec<String> = (0..2500).map(|number| format!("{number:04}")).collect();
    let entry = cluster.master.state.lock().entries["0000"].clone();
    cluster.master.state.lock().entries.extend(names.iter().map(|name| (name.clone(), entry.clone())));
    let listed: Vec<String> = blobs.list("").map_ok(|(key, _)| key.to_string()).try_collect().await.unwrap();
    assert_eq!(listed, names);

    cluster.master.fail(MasterFault::NotElected(String::new()));
    let results: Vec<_> = blobs.list("").collect().await;
    assert!(matches!(&results[..], [Err(error)] if error.is_retryable()), "{results:?}");
}

#[tokio::test(start_paused = true)]
async fn streamed_blob_is_visible_only_after_shutdown() {
    let (_cluster, blobs) = start().await;
    let contents = bytes(LARGE_BYTES);
    let mut writer = blobs.writer("key").unwrap();
    tokio::io::copy(&mut &contents[..], &mut writer).await.unwrap();
    assert!(matches!(blobs.get("key", ..).await, Err(ClientError::KeyNotFound { .. })));
    writer.shutdown().await.unwrap();
    assert_eq!(writer.write(b"late").await.unwrap_err().kind(), ErrorKind::InvalidInput);
    assert_eq!(writer.commit().await.unwrap().size_bytes, LARGE_BYTES as u64);

    let mut read = Vec::new();
    blobs.reader("key").await.unwrap().read_to_end(&mut read).await.unwrap();
    assert_eq!(read, contents);
}

#[tokio::test(start_paused = true)]
async fn dropped_writer_aborts_and_leaves_the_key_unchanged() {
    let (cluster, blobs) = start().await;
    blobs.put("key", "old").await.unwrap();
    let mut writer = blobs.writer("key").unwrap();
    writer.write_all(&bytes(LARGE_BYTES)).await.unwrap();
    drop(writer);
    wait_until("the abort", || !cluster.master.state.lock().aborted.is_empty()).await;
    assert_eq!(blobs.get("key", ..).await.unwrap(), "old");
}

#[tokio::test(start_paused = true)]
async fn failed_write_is_never_committed() {
    let (cluster, blobs) = start().await;
    // Only the first attempt to open the transaction fails, so a writer that continued would store a partial blob.
    cluster.master.state.lock().refused_openings.push_back(Refusal::NoSpace { what: "full".to_owned() });
    let mut writer = blobs.writer("key").unwrap();
    let error = writer.write_all(&bytes(LARGE_BYTES)).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::StorageFull);
    let error: ClientError = error.downcast().unwrap();
    assert_eq!(writer.write(b"more").await.unwrap_err().kind(), ErrorKind::StorageFull);
    assert_eq!(writer.commit().await, Err(error));
    assert!(cluster.master.state.lock().entries.is_empty());
}

#[tokio::test(start_paused = true)]
async fn reader_seeks_within_the_version_that_it_opened() {
    let (_cluster, blobs) = start().await;
    let contents = bytes(LARGE_BYTES);
    blobs.put("key", &contents).await.unwrap();
    let mut reader = blobs.reader("key").await.unwrap();
    blobs.put("key", "new").await.unwrap();
    for (seek, position) in [
        (SeekFrom::Start(1000), 1000),
        (SeekFrom::Current(50), 1150),
        (SeekFrom::Current(-1250), 0),
        (SeekFrom::Current(1_000_000), 1_000_100),
        (SeekFrom::End(-100), LARGE_BYTES - 100),
    ] {
        assert_eq!(reader.seek(seek).await.unwrap(), position as u64);
        let mut read = [0; 100];
        reader.read_exact(&mut read).await.unwrap();
        assert_eq!(read, contents[position..][..100]);
    }
    reader.seek(SeekFrom::End(1)).await.unwrap();
    assert_eq!(reader.read(&mut [0]).await.unwrap(), 0);
    assert_eq!(reader.seek(SeekFrom::Current(i64::MIN)).await.unwrap_err().kind(), ErrorKind::InvalidInput);
}

#[tokio::test(start_paused = true)]
async fn failed_read_can_be_repeated() {
    let (cluster, blobs) = start().await;
    blobs.put("key", bytes(100_000)).await.unwrap();
    let options = ClientOptions { deadline: std::time::Duration::from_secs(2), ..cluster.options() };
    let mut reader = Client::connect(options).await.unwrap().blobs().reader("key").await.unwrap();
    cluster.nodes[..3].iter().for_each(|node| node.fail(NodeFault::Dead));
    let mut read = Vec::new();
    let error: ClientError = reader.read_to_end(&mut read).await.unwrap_err().downcast().unwrap();
    assert!(error.is_retryable(), "{error}");
    cluster.nodes[..3].iter().for_each(|node| node.set_fault(None));
    reader.read_to_end(&mut read).await.unwrap();
    assert_eq!(read, bytes(100_000));
}

#[tokio::test(start_paused = true)]
async fn get_that_is_not_polled_does_not_block_other_reads() {
    let (cluster, blobs) = start().await;
    blobs.put("key", bytes(100)).await.unwrap();
    let is_requested = || cluster.nodes.iter().any(|node| node.requests().contains(&"get"));
    let mut parked = Box::pin(blobs.get("key", ..));
    let mut result = None;
    while result.is_none() && !is_requested() {
        result = parked.as_mut().now_or_never();
        tokio::task::yield_now().await;
    }
    let beside = tokio::time::timeout(TEST_TIMEOUT, blobs.get("key", ..)).await;
    assert_eq!(beside.expect("the parked call holds the cell's fetch").unwrap(), bytes(100));
}
