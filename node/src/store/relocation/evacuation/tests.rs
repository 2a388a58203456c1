use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::os::unix::fs::FileExt;
use std::path::Path;

use bytes::Bytes;
use cairn_proto::ids::SegmentId;
use tokio::task::block_in_place;

use crate::FatalSignal;
use crate::fixtures::{Chunk, allocated_bytes, at, open, options, payload};
use crate::store::database::writer::require_writable;
use crate::store::space::reclaim::flush;
use crate::store::{ScanStep, Store, StoreOptions, VerifyResult};

const CELL_BYTES: usize = 32 << 10;
const TABLES: usize = 12;
const TABLE_CHUNKS: usize = 8;
const TABLE_BYTES: u64 = (TABLE_CHUNKS * CELL_BYTES) as u64;

/// Writes chunks to a table in level 0.
async fn write_table(store: &Store) -> Vec<Chunk> {
    let mut chunks = Vec::new();
    for sequence in 0..TABLE_CHUNKS as u64 {
        let mut chunk = Chunk::new(sequence);
        let frames = vec![chunk.cell(at(0, 0), &payload(sequence, CELL_BYTES))];
        store.seal(&chunk.target, frames, &chunk.tally(), Bytes::new(), || Ok(())).await.unwrap();
        chunks.push(chunk);
    }
    flush(&store.context.database, &store.context.fatal).unwrap();
    chunks
}

fn compact(store: &Store) {
    let database = &store.context.database;
    let cells = database.generation(database.current_generation()).unwrap();
    database.rocks().compact_range_cf(&cells, None::<&[u8]>, None::<&[u8]>);
}

/// Writes chunks to tables in the last level.
async fn write_tables(store: &Store) -> Vec<Chunk> {
    let mut chunks = Vec::new();
    for _ in 0..TABLES {
        chunks.extend(write_table(store).await);
        compact(store);
    }
    chunks
}

fn tables(store: &Store) -> Vec<u64> {
    store.context.database.logged_tables(0).unwrap().iter().map(|table| table.number).collect()
}

fn open_table(dir: &Path, number: u64) -> std::fs::File {
    std::fs::File::options().write(true).open(dir.join(format!("db/{number:06}.sst"))).unwrap()
}

/// Damages a cell in the middle of a table, and lets the store find it.
fn damage(store: &Store, dir: &Path, table: u64) {
    open_table(dir, table).write_all_at(b"damage", TABLE_BYTES / 2).unwrap();
    store.clear_block_caches();
    let ScanStep::Damaged(why) = store.scan_generation(0, &[]) else { panic!("the damage was not found") };
    store.retire_damaged(0, &why).unwrap();
}

/// Makes one attempt, and calls `observe` before each chunk. Returns the chunks that need a repair.
fn evacuate(store: &Store, observe: &dyn Fn()) -> BTreeSet<SegmentId> {
    let damaged = RefCell::new(Vec::new());
    let is_stopped = || {
        observe();
        false
    };
    block_in_place(|| store.evacuate(&is_stopped, &|segment, _, _| damaged.borrow_mut().push(segment))).unwrap();
    damaged.into_inner().into_iter().collect()
}

async fn repair(store: &Store, chunk: &Chunk) {
    let target = &chunk.target;
    let mut repair = store.begin_repair(target.segment, target.chunk_index, &chunk.tally()).unwrap().unwrap();
    store.write_repaired_cells(&mut repair, chunk.cells.values().cloned().collect()).await.unwrap();
    store.finish_repair(repair).await.unwrap();
}

async fn heal(store: &Store, chunks: &[Chunk], observe: &dyn Fn()) {
    let damaged = evacuate(store, observe);
    for chunk in chunks.iter().filter(|chunk| damaged.contains(&chunk.target.segment)) {
        repair(store, chunk).await;
    }
    assert_eq!(evacuate(store, observe), BTreeSet::new());
    for chunk in chunks {
        assert!(matches!(store.verify(chunk.target.segment, &|_| true), Ok(VerifyResult::Intact(_))));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn full_store_replaces_only_the_damaged_table_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let chunks = write_tables(&store).await;
    let mut intact = tables(&store);
    let damaged = intact.remove(TABLES / 2);
    damage(&store, dir.path(), damaged);
    drop(store);
    let store = Store::open(&StoreOptions { limit_bytes: Some(1), ..options(dir.path()) }, FatalSignal::new()).unwrap();
    assert!(!evacuate(&store, &|| ()).is_empty());
    assert!(tables(&store).contains(&damaged), "the table must stay until its chunks are repaired");
    heal(&store, &chunks, &|| ()).await;
    assert_eq!(store.generations(), [0]);
    let left = tables(&store);
    assert!(!left.contains(&damaged) && intact.iter().all(|table| left.contains(table)), "{intact:?}, {left:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn damage_in_level_0_needs_space_for_a_few_tables() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let mut chunks = write_tables(&store).await;
    chunks.extend(write_table(&store).await);
    damage(&store, dir.path(), tables(&store)[TABLES]);
    let (before, peak) = (allocated_bytes(dir.path()), Cell::new(0));
    heal(&store, &chunks, &|| peak.set(peak.get().max(allocated_bytes(dir.path())))).await;
    assert_eq!(store.generations(), [1]);
    assert!(peak.get() < before + 6 * TABLE_BYTES, "{before} bytes grew to {peak:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn evacuation_resumes_after_a_restart_at_any_chunk() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = open(dir.path());
    let chunks = write_tables(&store).await;
    store.retire_damaged(0, &format!("/{}.sst", tables(&store)[1])).unwrap();
    for limit in (0..).step_by(5) {
        let steps = Cell::new(0);
        let is_stopped = || steps.replace(steps.get() + 1) >= limit;
        block_in_place(|| store.evacuate(&is_stopped, &|_, _, why| panic!("{why}"))).unwrap();
        drop(store);
        store = open(dir.path());
        for chunk in &chunks {
            chunk.assert_reads(&chunk.sealed(&store).unwrap());
        }
        if store.generations().len() == 1 {
            break;
        }
    }
    assert_eq!(store.generations(), [0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn table_of_an_open_segment_stays_until_the_seal() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let mut unsealed = Chunk::new(99);
    unsealed.put_rows(&store, 0, 0, 1, CELL_BYTES).await;
    let chunks = write_tables(&store).await;
    store.retire_generation(0).unwrap();
    heal(&store, &chunks, &|| ()).await;
    assert_eq!(tables(&store).len(), 1);
    unsealed.seal(&store).await.unwrap();
    heal(&store, &[unsealed], &|| ()).await;
    assert_eq!(store.generations(), [1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn reader_from_before_a_move_gets_the_last_version_of_a_rewritten_cell() {
    let dir = tempfile::tempdir().unwrap();
    let options = StoreOptions { table_threshold_bytes: Some(0), ..options(dir.path()) };
    let store = Store::open(&options, FatalSignal::new()).unwrap();
    let mut chunk = Chunk::new(1);
    chunk.put_rows(&store, 0, 0, 4, CELL_BYTES).await;
    chunk.put_rows(&store, 0, 1, 1, 100).await;
    chunk.seal(&store).await.unwrap();
    let reader = chunk.sealed(&store).unwrap();
    store.retire_generation(0).unwrap();
    evacuate(&store, &|| ());
    assert_eq!(store.generations(), [1]);
    chunk.assert_reads(&reader);
}

#[tokio::test(flavor = "multi_thread")]
async fn repair_without_a_scrub_drops_the_damaged_table() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let chunks = write_tables(&store).await;
    open_table(dir.path(), tables(&store)[0]).write_all_at(b"damage", 100).unwrap();
    repair(&store, &chunks[0]).await;
    heal(&store, &chunks, &|| ()).await;
    compact(&store);
    require_writable(&store.context.database, &store.context.fatal).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_compaction_is_noticed_after_a_start_that_skipped_damage() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    write_table(&store).await;
    let table = tables(&store)[0];
    drop(store);
    open_table(dir.path(), table).set_len(100).unwrap();
    let store = open(dir.path());
    assert!(store.has_gaps());
    let (database, chunks) = (&store.context.database, write_table(&store).await);
    assert!(database.rocks().live_files().unwrap().iter().all(|file| file.column_family_name != "default"));
    let table = database.logged_tables(1).unwrap()[0].number;
    open_table(dir.path(), table).write_all_at(b"damage", TABLE_BYTES / 2).unwrap();
    store.delete(&[chunks[1].target.segment], u64::MAX).await.unwrap();
    compact(&store);
    require_writable(database, &store.context.fatal).unwrap_err();
}
