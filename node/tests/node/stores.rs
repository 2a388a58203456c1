//! Tests of the combined stores of several devices.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use cairn_node::FatalSignal;
use cairn_node::store::{Store, StoreError};
use cairn_node::stores::{DeviceStore, Stores};
use cairn_proto::ids::{SegmentId, SessionId};
use futures_util::future::join_all;

use crate::fixtures::{Chunk, SESSION, at, options, payload};

const NAMES: [&str; 2] = ["fast", "slow"];
const CHUNK_BYTES: usize = 100_000;

fn open_with(dir: &Path, limits: [u64; 2]) -> Stores {
    let device = |(name, limit): (&str, u64)| {
        let options = cairn_node::store::StoreOptions { limit_bytes: Some(limit), ..options(&dir.join(name)) };
        std::fs::create_dir_all(dir.join(name)).unwrap();
        DeviceStore { device: name.to_owned(), store: Arc::new(Store::open(&options, FatalSignal::new()).unwrap()) }
    };
    Stores::new(NAMES.into_iter().zip(limits).map(device).collect())
}

fn open(dir: &Path) -> Stores {
    open_with(dir, [1 << 30; 2])
}

async fn sealed(stores: &Stores, sequence: u64) -> Chunk {
    let mut chunk = Chunk::new(sequence);
    let frames = vec![chunk.cell(at(0, 0), &payload(sequence, CHUNK_BYTES))];
    stores.seal(&chunk.target, frames, &chunk.tally(), Bytes::new(), || Ok(())).await.unwrap();
    chunk
}

async fn sealed_chunks(stores: &Stores, count: u64) -> Vec<Chunk> {
    let mut chunks = Vec::new();
    for sequence in 1..=count {
        chunks.push(sealed(stores, sequence).await);
    }
    chunks
}

fn counts(stores: &Stores) -> Vec<u64> {
    stores.devices().iter().map(|device| device.store.sealed_chunks()).collect()
}

fn assert_reads(stores: &Stores, chunk: &Chunk) {
    let digest = chunk.tally().digest;
    let cells = stores.sealed_cells(chunk.target.segment, chunk.target.chunk_index, digest.as_bytes()).unwrap();
    chunk.assert_reads(&cells);
}

/// Lists all segments, using pages of `limit` chunks.
fn listed(stores: &Stores, limit: usize) -> Vec<SegmentId> {
    let (mut found, mut after) = (Vec::new(), None);
    loop {
        let page = stores.list(None, after, limit).unwrap();
        found.extend(page.chunks.iter().map(|chunk| chunk.segment));
        after = found.last().copied();
        if !page.more {
            return found;
        }
    }
}

#[tokio::test]
async fn chunks_spread_over_devices_and_survive_restart() {
    let dir = tempfile::tempdir().unwrap();
    let stores = open(dir.path());
    let chunks = sealed_chunks(&stores, 40).await;
    assert!(counts(&stores).iter().all(|count| *count >= 10), "{:?}", counts(&stores));
    let before = counts(&stores);
    drop(stores);
    let stores = open(dir.path());
    assert_eq!((counts(&stores), stores.sealed_chunks()), (before, 40));
    for chunk in &chunks {
        assert_reads(&stores, chunk);
    }
    for chunk in &chunks {
        let again = stores.seal(&chunk.target, Vec::new(), &chunk.tally(), Bytes::new(), || Ok(())).await;
        assert_eq!(again.unwrap(), chunk.tally(), "a repeated seal finds its device");
    }
}

#[tokio::test]
async fn inventory_is_sorted_across_devices_and_pages() {
    let dir = tempfile::tempdir().unwrap();
    let stores = open(dir.path());
    let mut expected: Vec<SegmentId> =
        sealed_chunks(&stores, 23).await.iter().map(|chunk| chunk.target.segment).collect();
    expected.sort_unstable();
    for limit in [1, 4, 23, 100] {
        assert_eq!(listed(&stores, limit), expected, "in pages of {limit}");
    }
    assert!(stores.list(Some(SessionId(99)), None, 5).unwrap().chunks.is_empty());
    assert_eq!(stores.list(Some(SESSION), None, 30).unwrap().chunks.len(), 23);
}

#[tokio::test]
async fn delete_removes_chunks_and_blocks_late_cells_on_all_devices() {
    let dir = tempfile::tempdir().unwrap();
    let stores = open(dir.path());
    let chunks = sealed_chunks(&stores, 20).await;
    let of_first = |chunk: &Chunk| stores.devices()[0].store.chunk_index(chunk.target.segment).unwrap().is_some();
    let (to_delete, kept): (Vec<&Chunk>, Vec<&Chunk>) = chunks.iter().partition(|chunk| of_first(chunk));
    let to_delete: Vec<SegmentId> = to_delete.iter().map(|chunk| chunk.target.segment).collect();
    stores.delete(&to_delete, u64::MAX).await.unwrap();
    assert_eq!(counts(&stores), [0, kept.len() as u64]);
    for chunk in kept {
        assert_reads(&stores, chunk);
    }
    let mut late = Chunk::new(50);
    late.target.segment = to_delete[0];
    let frame = late.cell(at(0, 0), b"late");
    let put = stores.put(&late.target, vec![frame], || Ok(())).await;
    assert!(matches!(put, Err(StoreError::Dropped { .. })), "{put:?}");
}

#[tokio::test]
async fn concurrent_streams_of_one_segment_use_one_device() {
    let dir = tempfile::tempdir().unwrap();
    let stores = open(dir.path());
    for sequence in 0..20 {
        let mut chunk = Chunk::new(sequence);
        let frames: Vec<_> = (0..8).map(|row| chunk.cell(at(0, row), &payload(u64::from(row), 10_000))).collect();
        let puts = frames.into_iter().map(|frame| stores.put(&chunk.target, vec![frame], || Ok(())));
        for put in join_all(puts).await {
            put.unwrap();
        }
        let open = stores.devices().iter().filter(|device| device.store.is_open(chunk.target.segment)).count();
        assert_eq!(open, 1);
        stores.seal(&chunk.target, Vec::new(), &chunk.tally(), Bytes::new(), || Ok(())).await.unwrap();
        assert_reads(&stores, &chunk);
    }
}

#[tokio::test]
async fn full_device_is_skipped_and_full_node_refuses_writes() {
    let dir = tempfile::tempdir().unwrap();
    let stores = open_with(dir.path(), [1, 1 << 30]);
    sealed_chunks(&stores, 5).await;
    assert_eq!((counts(&stores), stores.refuses_writes()), (vec![0, 5], None));
    drop(stores);
    let stores = open_with(dir.path(), [1, 1]);
    let mut chunk = Chunk::new(9);
    let frame = chunk.cell(at(0, 0), b"more");
    let put = stores.put(&chunk.target, vec![frame], || Ok(())).await;
    assert!(matches!(put, Err(StoreError::NoSpace { .. })), "{put:?}");
    assert_eq!(stores.open_segments(), 0, "no segment may be opened on a full node");
    let why = stores.refuses_writes().unwrap();
    assert!(why.contains("fast: ") && why.contains("; slow: "), "{why}");
}

#[tokio::test]
async fn ending_session_discards_open_segments_on_all_devices() {
    let dir = tempfile::tempdir().unwrap();
    let stores = open(dir.path());
    for sequence in 0..12 {
        let mut chunk = Chunk::new(sequence);
        let frame = chunk.cell(at(0, 0), &payload(sequence, CHUNK_BYTES));
        stores.put(&chunk.target, vec![frame], || Ok(())).await.unwrap();
    }
    let open: Vec<usize> = stores.devices().iter().map(|device| device.store.open_segments()).collect();
    assert!(open.iter().all(|count| *count >= 3), "{open:?}");
    stores.drop_session(SESSION).await.unwrap();
    assert_eq!(stores.open_segments(), 0);
    assert!(stores.usage().unwrap().iter().all(|device| device.reserved_bytes == 0));
}

#[tokio::test]
async fn system_record_is_written_to_every_device() {
    let dir = tempfile::tempdir().unwrap();
    let stores = open(dir.path());
    stores.put_system_record_synced("epochs", "7".into()).await.unwrap();
    assert_eq!(stores.system_records("epochs").unwrap(), [b"7", b"7"]);
    assert!(stores.system_records("none").unwrap().is_empty());
}
