//! Tests of tables that hold several chunks: shared seals, merges, deletions and damage.

use std::path::Path;
use std::time::{Duration, Instant};

use bytes::Bytes;
use cairn_node::FatalSignal;
use cairn_node::store::{ScanStep, Store, StoreOptions};
use futures_util::future::join_all;

use crate::fixtures::{Chunk, at, node_options, open_with_packs, payload, repack};
use crate::scrub::{assert_repaired, find, flip, repair_all, scrub, tables};
use crate::tables::{THRESHOLD_ROWS, log_bytes, sealed, streamed};

/// Rows of the smallest chunk that gets its own table.
const OWN_ROWS: u32 = 16;
/// The store's share of tables, and thus the number of sources of a merge.
const TABLES: u64 = 4;
/// Rows of a chunk whose lone seal defers its pack, and the number of such chunks that fill the pack.
const MEDIUM_ROWS: u32 = 12;
const DEFERRED_CHUNKS: u64 = 16;
const DEADLINE: Duration = Duration::from_mins(1);

/// Returns a store in which a merge of all chunks but the last is due.
async fn crowded(dir: &Path, rows: u32) -> (Store, Vec<Chunk>) {
    let store = open_with_packs(dir, TABLES);
    let mut chunks = Vec::new();
    for sequence in 0..=TABLES {
        assert!(!repack(&store).unwrap(), "tables within their share must not be merged");
        chunks.push(sealed(&store, sequence, rows).await);
    }
    (store, chunks)
}

async fn merged(dir: &Path) -> (Store, Vec<Chunk>) {
    let (store, chunks) = crowded(dir, THRESHOLD_ROWS).await;
    assert!(repack(&store).unwrap());
    (store, chunks)
}

/// Returns a store in which a deferred pack is due, and in which 16 MiB may await one.
async fn deferred(dir: &Path) -> (Store, Vec<Chunk>) {
    let (store, mut chunks) = (open_with_packs(dir, 8), Vec::new());
    for sequence in 0..DEFERRED_CHUNKS {
        assert!(!repack(&store).unwrap(), "the chunks do not fill a pack yet");
        chunks.push(sealed(&store, sequence, MEDIUM_ROWS).await);
    }
    assert_eq!(store.bulk_tables(), 0);
    (store, chunks)
}

async fn delete(store: &Store, chunk: &Chunk) {
    store.delete(&[chunk.target.segment], u64::MAX).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_seals_share_tables_that_go_with_their_last_chunk() {
    // Seals coincide only if syncs take time, and the temporary directory may be in memory.
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let store = open_with_packs(dir.path(), 100);
    let chunks = join_all((0..16).map(|sequence| streamed(&store, sequence, THRESHOLD_ROWS))).await;
    // With this open segment, not even the last seal is alone.
    streamed(&store, 16, 1).await;
    assert!(join_all(chunks.iter().rev().map(|chunk| chunk.seal(&store))).await.iter().all(Result::is_ok));
    assert!(store.bulk_tables() < 16 && log_bytes(dir.path()) < 64 << 10);
    drop(store);
    let store = open_with_packs(dir.path(), 100);
    for chunk in &chunks {
        chunk.assert_reads(&chunk.sealed(&store).unwrap());
        delete(&store, chunk).await;
    }
    assert_eq!(store.bulk_tables(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn small_seal_is_logged_if_no_other_can_share_its_pack() {
    let dir = tempfile::tempdir().unwrap();
    let store = open_with_packs(dir.path(), 100);
    let alone = sealed(&store, 0, THRESHOLD_ROWS).await;
    assert_eq!(store.bulk_tables(), 0);
    let larger = sealed(&store, 1, OWN_ROWS).await;
    assert_eq!(store.bulk_tables(), 1);
    streamed(&store, 2, 1).await;
    let concurrent = sealed(&store, 3, THRESHOLD_ROWS).await;
    assert_eq!(store.bulk_tables(), 2);
    drop(store);
    let store = open_with_packs(dir.path(), 100);
    for chunk in [alone, larger, concurrent] {
        chunk.assert_reads(&chunk.sealed(&store).unwrap());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn deferred_pack_takes_the_chunks_of_lone_seals_from_the_log() {
    let dir = tempfile::tempdir().unwrap();
    let (store, mut chunks) = deferred(dir.path()).await;
    let (deleted, reader) = (chunks.remove(0), chunks[0].sealed(&store).unwrap());
    assert!(!tokio::task::block_in_place(|| store.repack(&|_| false, &mut |_, _, why| panic!("{why}"))).unwrap());
    let pause = |_| {
        tokio::runtime::Handle::current().block_on(delete(&store, &deleted));
        true
    };
    assert!(tokio::task::block_in_place(|| store.repack(&pause, &mut |_, _, why| panic!("{why}"))).unwrap());
    assert_eq!((store.bulk_tables(), store.sealed_chunks()), (1, DEFERRED_CHUNKS - 1));
    assert_eq!(store.scan_generation(0, &[]), ScanStep::End(0));
    chunks[0].assert_reads(&reader);
    drop(reader);
    assert_repaired(dir.path(), store, &chunks).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn lone_seals_write_their_own_packs_while_deferred_packs_lag() {
    let dir = tempfile::tempdir().unwrap();
    let (store, _) = deferred(dir.path()).await;
    for sequence in 100..107 {
        sealed(&store, sequence, MEDIUM_ROWS).await;
    }
    assert_eq!(store.bulk_tables(), 1);
    assert!(repack(&store).unwrap());
    sealed(&store, 200, MEDIUM_ROWS).await;
    assert_eq!(store.bulk_tables(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn merge_keeps_readers_working_and_deleted_chunks_deleted() {
    let dir = tempfile::tempdir().unwrap();
    let (store, mut chunks) = crowded(dir.path(), OWN_ROWS).await;
    let (deleted, reader) = (chunks.remove(0), chunks[0].sealed(&store).unwrap());
    // The first pause follows the copy of the first chunk.
    let pause = |_| {
        tokio::runtime::Handle::current().block_on(delete(&store, &deleted));
        true
    };
    assert!(tokio::task::block_in_place(|| store.repack(&pause, &mut |_, _, why| panic!("{why}"))).unwrap());
    assert_eq!((store.bulk_tables(), store.sealed_chunks()), (2, TABLES));
    chunks[0].assert_reads(&reader);
    drop(reader);
    assert_repaired(dir.path(), store, &chunks).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn space_of_deleted_member_returns_after_restart() {
    for limit_bytes in [None, Some(1 << 20)] {
        let dir = tempfile::tempdir().unwrap();
        let (store, mut chunks) = merged(dir.path()).await;
        delete(&store, &chunks.remove(1)).await;
        drop(store);
        let store = Store::open(&StoreOptions { limit_bytes, ..node_options(dir.path()) }, FatalSignal::new()).unwrap();
        let (is_full, deadline) = (store.refuses_writes().is_some(), Instant::now() + DEADLINE);
        while !repack(&store).unwrap() {
            assert!(!is_full && Instant::now() < deadline, "the pack was not rewritten");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        drop(store);
        let bytes: u64 = tables(dir.path()).iter().map(|table| table.metadata().unwrap().len()).sum();
        assert!(bytes < 1_100 << 10, "{bytes} bytes are left");
        assert_repaired(dir.path(), open_with_packs(dir.path(), TABLES), &chunks).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn merge_reports_damaged_chunk_and_copies_it_after_its_repair() {
    let dir = tempfile::tempdir().unwrap();
    let (store, mut chunks) = crowded(dir.path(), THRESHOLD_ROWS).await;
    let (table, start) = find(dir.path(), &chunks[1].cells[&at(0, 1)].payload());
    flip(&table, (start + 100) * 8);
    let mut damaged = Vec::new();
    tokio::task::block_in_place(|| store.repack(&|_| true, &mut |segment, _, _| damaged.push(segment))).unwrap();
    assert_eq!((damaged, store.bulk_tables()), (vec![chunks[1].target.segment], 3));
    repair_all(&store, &scrub(&store).await, &chunks).await;
    for sequence in 10..13 {
        chunks.push(sealed(&store, sequence, THRESHOLD_ROWS).await);
    }
    while repack(&store).unwrap() {}
    assert!(!table.exists());
    assert_repaired(dir.path(), store, &chunks).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn damaged_cell_affects_one_member_and_damaged_footer_replaces_the_pack() {
    let dir = tempfile::tempdir().unwrap();
    let (store, chunks) = merged(dir.path()).await;
    let (table, start) = find(dir.path(), &chunks[1].cells[&at(0, 0)].payload());
    for (offset, members) in [(start + 100, 1), (table.metadata().unwrap().len() - 2, 4)] {
        flip(&table, offset * 8);
        let found = scrub(&store).await;
        assert_eq!(found.chunks.len(), members);
        repair_all(&store, &found, &chunks).await;
    }
    repack(&store).unwrap();
    assert_eq!(store.bulk_tables(), 1);
    assert_repaired(dir.path(), store, &chunks).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn start_with_many_records_does_not_read_them() {
    let dir = tempfile::tempdir().unwrap();
    let store = open_with_packs(dir.path(), TABLES);
    for sequence in 0..24 {
        let mut chunk = Chunk::new(sequence);
        let (frames, commit) = (vec![chunk.cell(at(0, 0), b"cell")], Bytes::from(payload(sequence, 64 << 10)));
        store.seal(&chunk.target, frames, &chunk.tally(), commit, || Ok(())).await.unwrap();
    }
    delete(&store, &sealed(&store, 24, 1).await).await;
    let bytes = store.bytes_to_verify().unwrap();
    drop(store);
    drop(open_with_packs(dir.path(), TABLES));
    let (table, start) = find(dir.path(), &payload(5, 1_000)[900..]);
    flip(&table, start * 8);
    let store = open_with_packs(dir.path(), TABLES);
    assert_eq!((store.sealed_chunks(), store.bytes_to_verify().unwrap()), (24, bytes));
    assert_eq!(store.scan_records().len(), 1, "a start that reads the records restores them");
}
