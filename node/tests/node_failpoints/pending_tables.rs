//! Tests of chunks that are sealed before their tables are ingested.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use cairn_node::FatalSignal;
use cairn_node::store::{CellStatus, Store, StoreError, StoreOptions, Target, VerifyResult};
use fail::FailScenario;
use tokio::task::{JoinHandle, block_in_place};
use tokio::time::{sleep, timeout};

use crate::CELL;
use crate::fixtures::{Chunk, allocated_bytes, at, node_options, open_with_packs, payload, repack};
use crate::sync_gate::{DEADLINE, SyncGate};

/// Number of rows in 1 MiB, the smallest chunk with a table of its own.
const ROWS: u32 = 16;
/// Number of syncs of an ingestion: the manifest, the table, the database's directory, and the manifest again.
const INGESTION_SYNCS: usize = 4;
/// The store's limit on chunks with pending tables.
const MAX_PENDING_CHUNKS: u64 = 32;
/// The number of seals that start an ingestion, and the time without a seal that does.
const BATCH_SEALS: u64 = 8;
const PAUSE: Duration = Duration::from_millis(500);

fn reopen(dir: &Path) -> Store {
    Store::open(&node_options(dir), FatalSignal::new()).unwrap()
}

fn staged(dir: &Path) -> Vec<PathBuf> {
    let mut paths: Vec<_> = fs::read_dir(dir.join("staging")).unwrap().map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    paths
}

fn copy_tree(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap().map(Result::unwrap) {
        if entry.file_type().unwrap().is_dir() {
            copy_tree(&entry.path(), &to.join(entry.file_name()));
        } else {
            // The manifest's watcher renames its temporary file.
            cairn_disk::if_exists(fs::copy(entry.path(), to.join(entry.file_name()))).unwrap();
        }
    }
}

/// Does what releases without pending tables do with the staging directory. They refuse the store if it fails.
fn start_earlier_release(dir: &Path) -> std::io::Result<()> {
    staged(dir).into_iter().try_for_each(fs::remove_file)
}

fn assert_intact(store: &Store, chunk: &Chunk) {
    chunk.assert_reads(&chunk.sealed(store).unwrap());
    let verified = store.verify(chunk.target.segment, &|_| true).unwrap();
    assert_eq!(verified, VerifyResult::Intact(chunk.tally().length_bytes));
}

/// Asserts that a crash at this moment keeps the chunk, also if an earlier release is started first.
fn assert_survives_crash(dir: &Path, chunk: &Chunk, tables: u64) {
    let image = tempfile::tempdir().unwrap();
    copy_tree(dir, image.path());
    start_earlier_release(image.path()).unwrap_err();
    let store = reopen(image.path());
    assert!(staged(image.path()).is_empty());
    assert_eq!(store.bulk_tables(), tables);
    assert_intact(&store, chunk);
}

async fn written(store: &Store, sequence: u64) -> Chunk {
    let mut chunk = Chunk::new(sequence);
    chunk.put_rows(store, 0, 0, ROWS, CELL).await;
    chunk
}

/// Seals a chunk whose table stays pending, because ingestions fail until [`allow_ingestions`] is called.
async fn pending(store: &Store, sequence: u64) -> Chunk {
    fail::cfg("table-ingesting", "return").unwrap();
    let chunk = written(store, sequence).await;
    chunk.seal(store).await.unwrap();
    chunk
}

fn allow_ingestions() {
    fail::remove("table-ingesting");
}

fn spawn_seal(store: &Arc<Store>, chunk: &Chunk) -> JoinHandle<()> {
    let (store, target, tally) = (Arc::clone(store), chunk.target, chunk.tally());
    tokio::spawn(async move {
        store.seal(&target, Vec::new(), &tally, Bytes::new(), || Ok(())).await.unwrap();
    })
}

fn is_log(file: &str) -> bool {
    Path::new(file).extension().is_some_and(|extension| extension == "log")
}

fn overwrite(table: &Path, offset: u64) {
    fs::File::options().write(true).open(table).unwrap().write_all_at(&[0xA5; 8], offset).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn seal_waits_for_two_syncs_in_series_and_survives_a_crash_at_each_later_sync() {
    let _scenario = FailScenario::setup();
    for rows in [ROWS, 8 * ROWS] {
        let dir = tempfile::tempdir().unwrap();
        let (store, mut chunk) = (Arc::new(open_with_packs(dir.path(), 100)), Chunk::new(1));
        chunk.put_rows(&store, 0, 0, rows, CELL).await;
        let gate = SyncGate::hold(dir.path());
        let seal = spawn_seal(&store, &chunk);

        let first = SyncGate::await_syncs(3);
        let own = staged(dir.path())[0].strip_prefix(dir.path()).unwrap().display().to_string();
        assert_eq!(first, ["staging", &own, &format!("{own}/table.sst")]);
        assert_eq!(store.sealed_chunks(), 0);
        SyncGate::release_round();
        assert!(is_log(&SyncGate::await_syncs(1)[0]) && !seal.is_finished());
        SyncGate::release_round();
        timeout(DEADLINE, seal).await.expect("the seal waits for a third sync").unwrap();

        assert_eq!(store.list(None, None, 9).unwrap().chunks.len(), 1);
        assert!(store.usage().unwrap().used_bytes >= chunk.tally().length_bytes);
        for _ in 0..INGESTION_SYNCS {
            SyncGate::await_syncs(1);
            assert_survives_crash(dir.path(), &chunk, 1);
            SyncGate::release_round();
        }
        drop(gate);
        assert_intact(&store, &chunk);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn seal_does_not_wait_for_the_ingestion_of_the_previous_table() {
    let dir = tempfile::tempdir().unwrap();
    let _scenario = FailScenario::setup();
    let store = Arc::new(open_with_packs(dir.path(), 100));
    let mut chunk = written(&store, 1).await;
    let gate = SyncGate::hold(dir.path());
    chunk.put_rows(&store, 1, 0, 1, CELL).await;
    let seal = spawn_seal(&store, &chunk);
    // Two tables, their directories, and the staging directory.
    SyncGate::await_syncs(5);
    SyncGate::release_round();
    // The first table's ingestion begins meanwhile.
    assert!(SyncGate::await_syncs(2).iter().any(|file| is_log(file)) && !seal.is_finished());
    SyncGate::release_round();
    timeout(DEADLINE, seal).await.expect("the seal waits for a third sync").unwrap();
    SyncGate::await_syncs(1);
    assert_survives_crash(dir.path(), &chunk, 2);
    drop(gate);
    assert_intact(&store, &chunk);
}

#[tokio::test(flavor = "multi_thread")]
async fn consecutive_seals_share_an_ingestion_and_a_pause_leaves_no_table_pending() {
    static INGESTIONS: AtomicUsize = AtomicUsize::new(0);
    let dir = tempfile::tempdir().unwrap();
    let _scenario = FailScenario::setup();
    let store = open_with_packs(dir.path(), 100);
    fail::cfg_callback("table-ingesting", || _ = INGESTIONS.fetch_add(1, Ordering::Relaxed)).unwrap();
    let (mut chunks, mut pauses, mut previous) = (Vec::new(), 0, Instant::now());
    for sequence in 0..BATCH_SEALS + 3 {
        let chunk = written(&store, sequence).await;
        let started = Instant::now();
        chunk.seal_without_waiting(&store).await.unwrap();
        // An overloaded machine makes the writer pause.
        pauses += usize::from(std::mem::replace(&mut previous, started).elapsed() >= PAUSE);
        assert!(!repack(&store).unwrap());
        chunks.push(chunk);
    }
    let deadline = Instant::now() + DEADLINE;
    while !staged(dir.path()).is_empty() {
        assert!(Instant::now() < deadline, "the last tables stay pending");
        sleep(PAUSE / 10).await;
    }
    let ingestions = INGESTIONS.load(Ordering::Relaxed);
    assert!(ingestions <= 2 + pauses, "{ingestions} ingestions, {pauses} pauses");
    for chunk in &chunks {
        assert_intact(&store, chunk);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_operation_ingests_the_table_that_it_needs() {
    let operations: [fn(&Store, &Chunk); 5] = [
        |store, chunk| chunk.assert_reads(&chunk.sealed(store).unwrap()),
        |store, chunk| assert!(matches!(store.verify(chunk.target.segment, &|_| true), Ok(VerifyResult::Intact(_)))),
        |store, _| assert!(store.check_tables().unwrap().segments.is_empty()),
        |store, _| assert!(!repack(store).unwrap()),
        |store, chunk| {
            let repair = store.begin_repair(chunk.target.segment, 1, &chunk.tally()).unwrap().unwrap();
            assert!(matches!(repair.inspector().inspect(at(0, 0)), CellStatus::Intact(_)));
        },
    ];
    let _scenario = FailScenario::setup();
    for operation in operations {
        let dir = tempfile::tempdir().unwrap();
        let chunk = pending(&open_with_packs(dir.path(), 100), 1).await;
        // The ingestion fails at this start too, and the new store's thread does not know the chunk.
        let store = reopen(dir.path());
        assert!(store.usage().unwrap().used_bytes >= chunk.tally().length_bytes);
        assert!(matches!(chunk.sealed(&store).unwrap().read(at(0, 0)), Err(StoreError::CellCorrupt { .. })));
        allow_ingestions();
        operation(&store, &chunk);
        assert!(staged(dir.path()).iter().all(|path| !path.is_dir()));
        assert_intact(&store, &chunk);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn deletion_frees_a_pending_table() {
    let dir = tempfile::tempdir().unwrap();
    let _scenario = FailScenario::setup();
    let store = open_with_packs(dir.path(), 100);
    let chunk = pending(&store, 1).await;
    store.delete(&[chunk.target.segment], u64::MAX).await.unwrap();
    allow_ingestions();
    assert_eq!((staged(dir.path()).len(), store.bulk_tables()), (0, 0));
    assert!(allocated_bytes(dir.path()) < chunk.tally().length_bytes);
}

#[tokio::test(flavor = "multi_thread")]
async fn deletion_during_an_ingestion_leaves_no_table() {
    let _scenario = FailScenario::setup();
    let dir = tempfile::tempdir().unwrap();
    let store = Arc::new(open_with_packs(dir.path(), 100));
    let chunk = written(&store, 1).await;
    let gate = SyncGate::hold(dir.path());
    let seal = spawn_seal(&store, &chunk);
    for syncs in [3, 1] {
        SyncGate::await_syncs(syncs);
        SyncGate::release_round();
    }
    seal.await.unwrap();
    SyncGate::await_syncs(1);
    let (deleting, segment) = (Arc::clone(&store), chunk.target.segment);
    let deletion = tokio::spawn(async move { deleting.delete(&[segment], u64::MAX).await });
    SyncGate::await_syncs(2);
    drop(gate);
    deletion.await.unwrap().unwrap();
    assert_eq!((staged(dir.path()).len(), store.bulk_tables()), (0, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn clean_stop_ingests_the_pending_tables() {
    let dir = tempfile::tempdir().unwrap();
    let _scenario = FailScenario::setup();
    let chunk = pending(&open_with_packs(dir.path(), 100), 1).await;
    let store = reopen(dir.path());
    written(&store, 2).await;
    assert_eq!(staged(dir.path()).len(), 2);
    allow_ingestions();
    drop(store);
    assert!(staged(dir.path()).is_empty());
    assert_intact(&reopen(dir.path()), &chunk);
}

/// The removal of a staging table is not synced, so a power cut can undo it.
#[tokio::test(flavor = "multi_thread")]
async fn start_ignores_the_returned_table_of_an_ingested_or_replaced_chunk() {
    let (dir, saved) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let _scenario = FailScenario::setup();
    let chunk = pending(&open_with_packs(dir.path(), 100), 1).await;
    copy_tree(&dir.path().join("staging"), saved.path());
    allow_ingestions();
    let restart = |store: Store| {
        drop(store);
        copy_tree(saved.path(), &dir.path().join("staging"));
        let store = reopen(dir.path());
        assert_eq!((staged(dir.path()).len(), store.bulk_tables()), (0, 1));
        store
    };
    let store = restart(reopen(dir.path()));
    assert_intact(&store, &chunk);

    store.delete(&[chunk.target.segment], u64::MAX).await.unwrap();
    store.readmit(chunk.target.segment);
    let mut other = Chunk { target: Target { chunk_index: 2, ..chunk.target }, ..Chunk::new(1) };
    other.put_rows(&store, 0, 1, ROWS, CELL).await;
    other.seal(&store).await.unwrap();
    assert_intact(&restart(store), &other);
}

#[tokio::test(flavor = "multi_thread")]
async fn start_replaces_a_listed_table_whose_file_a_failed_ingestion_deleted() {
    let (dir, saved) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let _scenario = FailScenario::setup();
    let chunk = pending(&open_with_packs(dir.path(), 100), 1).await;
    copy_tree(&dir.path().join("staging"), saved.path());
    allow_ingestions();
    drop(reopen(dir.path()));
    fs::remove_file(largest_file(&dir.path().join("db"))).unwrap();
    copy_tree(saved.path(), &dir.path().join("staging"));
    assert_intact(&reopen(dir.path()), &chunk);
}

fn largest_file(dir: &Path) -> PathBuf {
    let files = fs::read_dir(dir).unwrap().map(|file| file.unwrap().path());
    files.filter_map(|path| Some((path.metadata().ok()?.len(), path))).max().unwrap().1
}

#[tokio::test(flavor = "multi_thread")]
async fn damaged_pending_table_is_reported_and_repaired_alone() {
    let dir = tempfile::tempdir().unwrap();
    let _scenario = FailScenario::setup();
    let store = open_with_packs(dir.path(), 100);
    let (damaged, other) = (pending(&store, 1).await, pending(&store, 2).await);
    drop(store);
    let table = largest_file(&staged(dir.path())[0]);
    overwrite(&table, table.metadata().unwrap().len() - 8);
    allow_ingestions();

    let (store, segment, mut reported) = (reopen(dir.path()), damaged.target.segment, Vec::new());
    assert_eq!(staged(dir.path()).len(), 1);
    assert_intact(&store, &other);
    block_in_place(|| store.repack(&|_| true, &mut |segment, index, _| reported.push((segment, index)))).unwrap();
    assert_eq!(reported, [(segment, 1)]);
    assert!(matches!(store.verify(segment, &|_| true).unwrap(), VerifyResult::Damaged { .. }));

    let mut repair = store.begin_repair(segment, 1, &damaged.tally()).unwrap().unwrap();
    assert!(matches!(repair.inspector().inspect(at(0, 0)), CellStatus::Unreadable));
    store.write_repaired_cells(&mut repair, damaged.cells.values().cloned().collect()).await.unwrap();
    store.finish_repair(repair).await.unwrap();
    assert!(staged(dir.path()).is_empty());
    assert_intact(&store, &damaged);
}

#[tokio::test(flavor = "multi_thread")]
async fn seal_fails_if_a_damaged_neighbour_prevents_its_ingestion() {
    let dir = tempfile::tempdir().unwrap();
    let _scenario = FailScenario::setup();
    let store = open_with_packs(dir.path(), 100);
    let chunk = written(&store, 1).await;
    written(&store, 2).await.seal(&store).await.unwrap();
    overwrite(&largest_file(&dir.path().join("db")), 100);
    store.clear_block_caches();
    assert!(matches!(chunk.seal(&store).await, Err(StoreError::WriteFailed { .. })));
    store.drop_unsealed(&chunk.target).await.unwrap();
    assert_eq!((staged(dir.path()).len(), store.sealed_chunks()), (0, 1));
}

#[tokio::test]
async fn seal_waits_for_its_ingestion_while_many_tables_are_pending() {
    let dir = tempfile::tempdir().unwrap();
    let _scenario = FailScenario::setup();
    let options = StoreOptions { table_threshold_bytes: Some(0), ..node_options(dir.path()) };
    let store = Store::open(&options, FatalSignal::new()).unwrap();
    fail::cfg("table-ingesting", "return").unwrap();
    for sequence in 0..=MAX_PENDING_CHUNKS {
        let mut chunk = Chunk::new(sequence);
        let frames = vec![chunk.cell(at(0, 0), &payload(sequence, 100))];
        let sealed = store.seal(&chunk.target, frames, &chunk.tally(), Bytes::new(), || Ok(())).await;
        assert_eq!(sealed.is_ok(), sequence < MAX_PENDING_CHUNKS, "{sequence}: {sealed:?}");
    }
}

#[tokio::test]
async fn seal_waits_for_its_ingestion_on_a_full_device() {
    let dir = tempfile::tempdir().unwrap();
    let _scenario = FailScenario::setup();
    let options = StoreOptions { limit_bytes: Some(16 << 20), ..node_options(dir.path()) };
    let store = Store::open(&options, FatalSignal::new()).unwrap();
    let (refused, accepted, mut filler) = (written(&store, 1).await, written(&store, 2).await, Chunk::new(3));
    for row in 0.. {
        let frame = filler.cell(at(0, row), &payload(u64::from(row), CELL));
        match filler.put(&store, vec![frame]).await {
            Err(StoreError::NoSpace { .. }) => break,
            stored => stored.unwrap(),
        }
    }
    fail::cfg("table-ingesting", "return").unwrap();
    assert!(matches!(refused.seal_without_waiting(&store).await, Err(StoreError::WriteFailed { .. })));
    allow_ingestions();
    accepted.seal_without_waiting(&store).await.unwrap();
    fail::cfg("table-ingesting", "return").unwrap();
    accepted.assert_reads(&accepted.sealed(&store).unwrap());
}
