//! Tests of the store in isolation.

use std::time::{Duration, Instant};

use bytes::Bytes;
use cairn_node::FatalSignal;
use cairn_node::store::{Compression, Store, StoreError, StoreOptions, Target};
use cairn_proto::ids::SessionId;

use crate::fixtures::{Chunk, SESSION, THRESHOLD_BYTES, allocated_bytes, at, open, options, payload};

const CELL: usize = 64 << 10;

/// Returns the number of `CELL`-sized rows after which a chunk switches to tables.
fn logged_rows() -> u32 {
    u32::try_from(THRESHOLD_BYTES).unwrap() / 65_536
}

#[tokio::test]
async fn small_chunk_sealed_in_one_call_survives_reopen() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let mut chunk = Chunk::new(1);
    let frames = vec![chunk.cell(at(0, 0), b"hello"), chunk.cell(at(0, 1), b"rest")];
    let sealed = store.seal(&chunk.target, frames, &chunk.tally(), Bytes::new(), || Ok(())).await.unwrap();
    assert_eq!(sealed, chunk.tally());
    drop(store);
    let store = open(dir.path());
    chunk.assert_reads(&chunk.sealed(&store).unwrap());
    assert_eq!((store.sealed_chunks(), store.open_segments()), (1, 0));
}

#[tokio::test]
async fn large_chunk_uses_tables_and_survives_reopen() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let mut chunk = Chunk::new(1);
    for stripe in 0..3 {
        chunk.put_rows(&store, stripe, 0, logged_rows(), CELL).await;
    }
    assert_eq!(chunk.seal(&store).await.unwrap(), chunk.tally());
    assert_eq!(std::fs::read_dir(dir.path().join("staging")).unwrap().count(), 0);
    chunk.assert_reads(&chunk.sealed(&store).unwrap());
    drop(store);
    chunk.assert_reads(&chunk.sealed(&open(dir.path())).unwrap());
}

#[tokio::test]
async fn rewritten_rows_replace_logged_and_bulk_rows() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let mut chunk = Chunk::new(1);
    let rows = logged_rows();
    chunk.put_rows(&store, 0, 0, rows + 20, CELL).await;
    for row in [3, rows + 2, rows + 19] {
        let frame = chunk.cell(at(0, row), &payload(u64::from(row) + 1_000_000, 100));
        chunk.put(&store, vec![frame]).await.unwrap();
    }
    chunk.assert_reads(&store.unsealed_cells(&chunk.target).await.unwrap());
    chunk.put_rows(&store, 1, 0, 3, CELL).await;
    chunk.seal(&store).await.unwrap();
    chunk.assert_reads(&chunk.sealed(&store).unwrap());
}

#[tokio::test]
async fn cell_from_earlier_attempt_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let mut chunk = Chunk::new(1);
    let (broken, late) = (chunk.target, chunk.cell(at(0, 0), b"old"));
    chunk.target.attempt = 1;
    let newer = chunk.cell(at(0, 0), b"new");
    chunk.put(&store, vec![newer]).await.unwrap();
    let refused = store.put(&broken, vec![late], || Ok(())).await;
    assert!(matches!(refused, Err(StoreError::StaleAttempt { .. })), "{refused:?}");
    chunk.seal(&store).await.unwrap();
    chunk.assert_reads(&chunk.sealed(&store).unwrap());
}

#[tokio::test]
async fn later_attempt_for_another_chunk_discards_the_unsealed_cells() {
    for rows in [2, logged_rows() * 2] {
        let dir = tempfile::tempdir().unwrap();
        let store = open(dir.path());
        let mut old = Chunk::new(1);
        old.put_rows(&store, 0, 0, rows + 1, CELL).await;
        // The rewritten row is logged, and would shadow the new chunk's table.
        old.put_rows(&store, 0, 1, 1, CELL).await;
        let mut new = Chunk::new(1);
        new.target = Target { chunk_index: 2, attempt: 1, ..old.target };
        new.put_rows(&store, 0, 0, rows, CELL).await;
        new.put_rows(&store, 0, 0, 1, CELL).await;

        let late = old.cell(at(0, 0), b"late");
        let other_writer = Target { transaction: Chunk::new(2).target.transaction, attempt: 2, ..old.target };
        for target in [old.target, Target { attempt: 1, ..old.target }, other_writer] {
            let refused = store.put(&target, vec![late.clone()], || Ok(())).await;
            assert!(matches!(refused, Err(StoreError::ChunkConflict { .. })), "{refused:?}");
        }
        new.seal(&store).await.unwrap();
        let refused = store.put(&Target { attempt: 2, ..old.target }, vec![late], || Ok(())).await;
        assert!(matches!(refused, Err(StoreError::AlreadySealed { .. })), "{refused:?}");

        drop(store);
        let store = open(dir.path());
        let cells = new.sealed(&store).unwrap();
        new.assert_reads(&cells);
        assert!(cells.read(at(0, rows)).unwrap().is_none());
    }
}

#[tokio::test]
async fn reading_earlier_stripes_leaves_the_current_table_open() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let mut chunk = Chunk::new(1);
    chunk.put_rows(&store, 0, 0, logged_rows() * 2, CELL).await;
    let first_stripe = Chunk { target: chunk.target, cells: chunk.cells.clone() };
    chunk.put_rows(&store, 1, 0, 3, CELL).await;
    let cells = store.unsealed_cells_through(&chunk.target, 0).await.unwrap();
    first_stripe.assert_reads(&cells);
    assert!(cells.read(at(1, 0)).unwrap().is_none(), "the table of stripe 1 must stay open");
    chunk.assert_reads(&store.unsealed_cells_through(&chunk.target, 1).await.unwrap());
}

#[tokio::test]
async fn row_written_twice_in_one_message_counts_once() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let mut chunk = Chunk::new(1);
    let first = chunk.cell(at(0, 4), b"first");
    let low = chunk.cell(at(0, 2), b"low");
    let low_again = chunk.cell(at(0, 2), b"low again");
    let second = chunk.cell(at(0, 4), b"second");
    chunk.put(&store, vec![first, low, low_again, second]).await.unwrap();
    assert_eq!(chunk.seal(&store).await.unwrap().cells, 2);
    chunk.assert_reads(&chunk.sealed(&store).unwrap());
}

#[tokio::test]
async fn mismatched_seal_is_refused_and_can_be_retried() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let mut chunk = Chunk::new(1);
    let kept = chunk.cell(at(0, 0), b"kept");
    chunk.put(&store, vec![kept]).await.unwrap();
    let missing = chunk.cell(at(0, 1), b"missing");
    assert!(matches!(chunk.seal(&store).await, Err(StoreError::SealMismatch { .. })));
    chunk.put(&store, vec![missing]).await.unwrap();
    let tally = chunk.seal(&store).await.unwrap();
    let mut other = tally;
    other.digest = cairn_codec::Digest::from_bytes([1; 32]);
    let again = store.seal(&chunk.target, Vec::new(), &other, Bytes::new(), || Ok(())).await;
    assert!(matches!(again, Err(StoreError::SealMismatch { .. })));
}

#[tokio::test]
async fn seal_is_idempotent_and_blocks_writes() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let mut chunk = Chunk::new(1);
    let frame = chunk.cell(at(0, 0), b"cell");
    let frames = vec![frame.clone()];
    let first = store.seal(&chunk.target, frames.clone(), &chunk.tally(), Bytes::new(), || Ok(())).await.unwrap();
    let second = store.seal(&chunk.target, frames, &chunk.tally(), Bytes::new(), || Ok(())).await.unwrap();
    assert_eq!(first, second);
    assert!(matches!(chunk.put(&store, vec![frame]).await, Err(StoreError::AlreadySealed { .. })));
    drop(store);
    let store = open(dir.path());
    assert_eq!(store.sealed(&chunk.target, &chunk.tally()).unwrap(), Some(first));
}

#[tokio::test]
async fn wrong_digest_and_wrong_chunk_index_give_different_errors() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let mut chunk = Chunk::new(1);
    let frames = vec![chunk.cell(at(0, 0), b"cell")];
    store.seal(&chunk.target, frames, &chunk.tally(), Bytes::new(), || Ok(())).await.unwrap();
    let segment = chunk.target.segment;
    let digest = chunk.tally().digest;
    assert!(matches!(store.sealed_cells(segment, 1, &[9; 32]), Err(StoreError::Stale { .. })));
    assert!(matches!(store.sealed_cells(segment, 2, digest.as_bytes()), Err(StoreError::NotFound { .. })));
    assert!(chunk.sealed(&store).unwrap().read(at(0, 1)).unwrap().is_none());
}

#[tokio::test]
async fn unsealed_chunk_is_dropped_and_its_space_freed_on_reopen() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let empty = allocated_bytes(dir.path());
    let mut open_chunk = Chunk::new(1);
    open_chunk.put(&store, Vec::new()).await.unwrap();
    open_chunk.put_rows(&store, 0, 0, logged_rows() + 30, CELL).await;
    open_chunk.put_rows(&store, 1, 0, 30, CELL).await;
    store.unsealed_cells(&open_chunk.target).await.unwrap();
    drop(store);
    let store = open(dir.path());
    assert!(matches!(store.unsealed_cells(&open_chunk.target).await, Err(StoreError::NotFound { .. })));
    wait_until_size_at_most(dir.path(), empty + (2 << 20)).await;
}

#[tokio::test]
async fn space_of_chunks_deleted_before_shutdown_is_freed_after_reopen() {
    let dir = tempfile::tempdir().unwrap();
    let empty = {
        drop(open(dir.path()));
        allocated_bytes(dir.path())
    };
    // Each chunk is too small to trigger an immediate compaction.
    let rows = u32::try_from((3 << 20) / CELL).unwrap();
    let mut before: Option<Chunk> = None;
    for sequence in 1..=3 {
        let store = open(dir.path());
        let mut chunk = Chunk::new(sequence);
        chunk.put_rows(&store, 0, 0, rows, CELL).await;
        chunk.seal(&store).await.unwrap();
        if let Some(before) = before.replace(chunk) {
            store.delete(&[before.target.segment], u64::MAX).await.unwrap();
        }
    }
    let store = open(dir.path());
    wait_until_size_at_most(dir.path(), empty + (5 << 20)).await;
    let last = before.expect("three chunks were written");
    last.assert_reads(&last.sealed(&store).unwrap());
}

#[tokio::test]
async fn dropping_store_waits_for_ingestion() {
    let dir = tempfile::tempdir().unwrap();
    for sequence in 0..3 {
        let store = open(dir.path());
        let mut chunk = Chunk::new(sequence);
        chunk.put_rows(&store, 0, 0, logged_rows() * 2, CELL).await;
        chunk.put_rows(&store, 1, 0, 1, CELL).await;
        drop(store);
    }
    assert_eq!(open(dir.path()).sealed_chunks(), 0);
}

#[tokio::test]
async fn revoking_session_frees_its_space() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let before = allocated_bytes(dir.path());
    for sequence in 0..300 {
        let mut small = Chunk::new(sequence);
        small.put_rows(&store, 0, 0, 4, CELL).await;
    }
    for sequence in 300..304 {
        let mut large = Chunk::new(sequence);
        large.put_rows(&store, 0, 0, logged_rows() * 2, CELL).await;
        large.put_rows(&store, 1, 0, logged_rows(), CELL).await;
    }
    assert!(allocated_bytes(dir.path()) > before + (150 << 20));
    store.drop_session(SESSION).await.unwrap();
    assert_eq!(store.open_segments(), 0);
    wait_until_size_at_most(dir.path(), before + (2 << 20)).await;
}

#[tokio::test]
async fn revoking_session_keeps_sealed_chunks_and_other_sessions() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let (mut sealed, mut lost) = (Chunk::new(1), Chunk::new(2));
    let mut other = Chunk::of_session(SessionId(99), 1);
    for chunk in [&mut sealed, &mut lost, &mut other] {
        chunk.put_rows(&store, 0, 0, 3, CELL).await;
    }
    sealed.seal(&store).await.unwrap();
    store.drop_session(SESSION).await.unwrap();
    assert!(matches!(lost.seal(&store).await, Err(StoreError::SealMismatch { .. })));
    other.seal(&store).await.unwrap();
    for chunk in [sealed, other] {
        chunk.assert_reads(&chunk.sealed(&store).unwrap());
    }
}

#[tokio::test]
async fn delete_frees_space_and_keeps_other_chunks() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let mut chunks: Vec<Chunk> = (0..3).map(Chunk::new).collect();
    for chunk in &mut chunks {
        chunk.put_rows(&store, 0, 0, logged_rows() + 100, CELL).await;
        chunk.seal(&store).await.unwrap();
    }
    let full = allocated_bytes(dir.path());
    let middle = chunks.remove(1);
    store.delete(&[middle.target.segment], u64::MAX).await.unwrap();
    store.delete(&[middle.target.segment], u64::MAX).await.unwrap();
    assert!(matches!(middle.sealed(&store), Err(StoreError::NotFound { .. })));
    assert!(matches!(middle.put(&store, Vec::new()).await, Err(StoreError::Dropped { .. })));
    assert_eq!(store.sealed_chunks(), 2);
    wait_until_size_at_most(dir.path(), full - (12 << 20)).await;
    drop(store);
    let store = open(dir.path());
    for chunk in chunks {
        chunk.assert_reads(&chunk.sealed(&store).unwrap());
    }
}

#[tokio::test]
async fn inventory_supports_paging_and_session_filter() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let mut expected = Vec::new();
    for sequence in 0..5 {
        let session = if sequence == 2 { SessionId(99) } else { SESSION };
        let mut chunk = Chunk::of_session(session, sequence);
        let frames = vec![chunk.cell(at(0, 0), b"cell")];
        store.seal(&chunk.target, frames, &chunk.tally(), Bytes::new(), || Ok(())).await.unwrap();
        expected.push((chunk.target, chunk.tally()));
    }
    expected.sort_by_key(|(target, _)| target.segment);
    let all = store.list(None, None, 100).unwrap();
    let listed: Vec<_> = all.chunks.iter().map(|chunk| (chunk.segment, chunk.tally)).collect();
    assert_eq!(listed, expected.iter().map(|(target, tally)| (target.segment, *tally)).collect::<Vec<_>>());
    assert!(!all.more);
    let first = store.list(Some(SESSION), None, 3).unwrap();
    assert!(first.more);
    let rest = store.list(Some(SESSION), first.chunks.last().map(|chunk| chunk.segment), 3).unwrap();
    assert!(!rest.more);
    assert_eq!(first.chunks.len() + rest.chunks.len(), 4);
    assert!(first.chunks.iter().chain(&rest.chunks).all(|chunk| chunk.transaction.session == SESSION));
}

#[tokio::test]
async fn bit_flip_in_table_affects_only_one_cell() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let mut chunk = Chunk::new(1);
    chunk.put_rows(&store, 0, 0, logged_rows() + 40, CELL).await;
    chunk.seal(&store).await.unwrap();
    drop(store);
    let damaged = at(0, logged_rows() + 7);
    flip_bit_in_payload(&dir.path().join("db"), chunk.cells[&damaged].payload().as_ref());
    let store = open(dir.path());
    let cells = chunk.sealed(&store).unwrap();
    match cells.read(damaged) {
        Err(StoreError::CellCorrupt { segment, position, chunk: index, .. }) => {
            assert_eq!((segment, position, index), (chunk.target.segment, damaged, 1));
        }
        other => panic!("{other:?}"),
    }
    chunk.cells.remove(&damaged);
    chunk.assert_reads(&cells);
}

#[tokio::test]
async fn full_store_refuses_writes_but_reads_seals_and_deletes() {
    let dir = tempfile::tempdir().unwrap();
    let limited = StoreOptions { limit_bytes: Some(24 << 20), ..options(dir.path()) };
    let store = Store::open(&limited, FatalSignal::new()).unwrap();
    let mut chunk = Chunk::new(1);
    let mut refused = None;
    for row in 0..1_000 {
        let frame = chunk.cell(at(0, row), &payload(u64::from(row), CELL));
        if let Err(error) = chunk.put(&store, vec![frame]).await {
            chunk.cells.remove(&at(0, row));
            refused = Some((row, error));
            break;
        }
    }
    let (rows, error) = refused.expect("the limit is 24 MiB");
    assert!(matches!(error, StoreError::NoSpace { .. }), "{error}");
    assert!((300..=384).contains(&rows), "the store accepted {rows} rows of 64 KiB");
    assert!(store.refuses_writes().is_some());
    chunk.seal(&store).await.unwrap();
    chunk.assert_reads(&chunk.sealed(&store).unwrap());
    let usage = store.usage().unwrap();
    assert!(usage.used_bytes.abs_diff(24 << 20) < (4 << 20), "{usage:?}");
    store.delete(&[chunk.target.segment], u64::MAX).await.unwrap();
    let deadline = Instant::now() + Duration::from_secs(10);
    while store.refuses_writes().is_some() {
        assert!(Instant::now() < deadline, "still refusing: {:?}", store.refuses_writes());
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::test]
async fn compressed_cells_save_space_and_stay_readable() {
    let dir = tempfile::tempdir().unwrap();
    let compressed = StoreOptions { compression: Compression::Lz4, ..options(dir.path()) };
    let store = Store::open(&compressed, FatalSignal::new()).unwrap();
    let mut chunk = Chunk::new(1);
    let rows = 3 * logged_rows();
    for row in 0..rows {
        let text = format!("line {row} of a log that says much the same again and again\n").repeat(CELL / 50);
        let frame = chunk.cell(at(0, row), &text.as_bytes()[..CELL]);
        chunk.put(&store, vec![frame]).await.unwrap();
    }
    chunk.seal(&store).await.unwrap();
    drop(store);
    let store = open(dir.path());
    chunk.assert_reads(&chunk.sealed(&store).unwrap());
    let (taken, length) = (allocated_bytes(&dir.path().join("db")), u64::from(rows) * CELL as u64);
    assert!(taken < length * 2 / 3, "{length} bytes of text use {taken} bytes on disk");
}

#[test]
fn database_of_another_owner_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    drop(open(dir.path()));
    let other = StoreOptions { owner: "node-b life-1".to_owned(), ..options(dir.path()) };
    assert!(matches!(Store::open(&other, FatalSignal::new()), Err(StoreError::ForeignDatabase { .. })));
    drop(open(dir.path()));
}

#[test]
fn empty_manifest_is_rejected_with_recovery_hint() {
    let dir = tempfile::tempdir().unwrap();
    drop(open(dir.path()));
    let database = dir.path().join("db");
    let manifest = std::fs::read_dir(&database)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .find(|path| path.file_name().unwrap().to_string_lossy().starts_with("MANIFEST"))
        .unwrap();
    std::fs::write(&manifest, b"").unwrap();
    let error = Store::open(&options(dir.path()), FatalSignal::new()).err().expect("an empty manifest must be refused");
    assert!(error.to_string().contains("move the directory aside"), "{error}");
}

/// Waits up to five seconds for the directory to shrink to `limit_bytes`.
async fn wait_until_size_at_most(dir: &std::path::Path, limit_bytes: u64) {
    let deadline = Instant::now() + Duration::from_secs(5);
    while allocated_bytes(dir) > limit_bytes {
        assert!(
            Instant::now() < deadline,
            "{} bytes are still used, expected at most {limit_bytes}",
            allocated_bytes(dir)
        );
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Finds `payload` in a table under `dir` and flips one bit in the middle of the payload.
fn flip_bit_in_payload(dir: &std::path::Path, payload: &[u8]) {
    for entry in std::fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.extension().is_none_or(|extension| extension != "sst") {
            continue;
        }
        let mut bytes = std::fs::read(&path).unwrap();
        if let Some(start) = memchr::memmem::find(&bytes, &payload[..64]) {
            bytes[start + payload.len() / 2] ^= 1;
            std::fs::write(&path, bytes).unwrap();
            return;
        }
    }
    panic!("no table holds the cell");
}
