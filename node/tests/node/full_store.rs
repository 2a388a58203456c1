//! Tests of space reclamation in a store that refuses writes.

use std::time::{Duration, Instant};

use bytes::Bytes;
use cairn_node::FatalSignal;
use cairn_node::store::{Store, StoreError, StoreOptions};

use crate::fixtures::{Chunk, at, open, options, payload};

const CELL: usize = 64 << 10;
/// Rows of a chunk that is too small to have its key range compacted separately.
const ROWS: u32 = 15;
const CHUNKS: usize = 45;
/// Shorter than the time after which an idle store compacts small deletions.
const RECLAIM_DEADLINE: Duration = Duration::from_secs(8);
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

async fn write(store: &Store, chunk: &mut Chunk) -> Result<(), StoreError> {
    let frames = (0..ROWS).map(|row| chunk.cell(at(0, row), &payload(u64::from(row), CELL))).collect();
    store.seal(&chunk.target, frames, &chunk.tally(), Bytes::new(), || Ok(())).await.map(drop)
}

/// Deletes every `step`th chunk of a full store, and waits until the store accepts a further chunk.
async fn delete_scattered_chunks_and_write(step: usize) {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let mut segments = Vec::new();
    for sequence in 0..CHUNKS as u64 {
        let mut chunk = Chunk::new(sequence);
        write(&store, &mut chunk).await.unwrap();
        segments.push(chunk.target.segment);
    }
    drop(store);
    let limit_bytes = Some(open(dir.path()).usage().unwrap().used_bytes);
    let store = Store::open(&StoreOptions { limit_bytes, ..options(dir.path()) }, FatalSignal::new()).unwrap();
    let to_delete: Vec<_> = segments.into_iter().step_by(step).collect();
    store.delete(&to_delete, u64::MAX).await.unwrap();
    let (mut chunk, deadline) = (Chunk::new(CHUNKS as u64), Instant::now() + RECLAIM_DEADLINE);
    while let Err(error) = write(&store, &mut chunk).await {
        assert!(matches!(error, StoreError::NoSpace { .. }) && Instant::now() < deadline, "{error}");
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

#[tokio::test]
async fn full_store_reclaims_deletions_below_the_compaction_threshold() {
    delete_scattered_chunks_and_write(CHUNKS / 2).await;
}

#[tokio::test]
async fn full_store_reclaims_deletions_spread_over_a_large_key_range() {
    delete_scattered_chunks_and_write(CHUNKS / 4).await;
}
