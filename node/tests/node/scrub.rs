//! Tests with flipped bits in tables: the damage is always detected, never returned to a reader, and repaired.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use cairn_codec::Frame;
use cairn_node::FatalSignal;
use cairn_node::store::{CellStatus, RecordFamily, ScanStep, Store, StoreError, StoreOptions, VerifyResult};
use cairn_proto::ids::SegmentId;
use proptest::prelude::{any, proptest};
use tokio::runtime::Runtime;

use crate::fixtures::{Chunk, THRESHOLD_BYTES, at, cases, open, options, payload};

const CELL: usize = 64 << 10;
/// Size of the end of a table file, which holds its properties, index and footer.
const TAIL_BYTES: u64 = 600;

fn logged_rows() -> u32 {
    u32::try_from(THRESHOLD_BYTES).unwrap() / 65_536
}

/// Writes and seals a chunk of small cells, several of which share a block.
pub(crate) async fn small(store: &Store, sequence: u64) -> Chunk {
    let mut chunk = Chunk::new(sequence);
    let cell = |row: u32| (at(0, row), payload(sequence << 32 | u64::from(row), 700));
    let cells: Vec<_> = (0..6).map(cell).collect();
    let frames = cells.iter().map(|(position, bytes)| chunk.cell(*position, bytes)).collect();
    store.seal(&chunk.target, frames, &chunk.tally(), Bytes::new(), || Ok(())).await.unwrap();
    chunk
}

/// Writes and seals a chunk with logged rows and two bulk tables.
async fn large(store: &Store, sequence: u64) -> Chunk {
    let mut chunk = Chunk::new(sequence);
    chunk.put_rows(store, 0, 0, logged_rows() * 2, CELL).await;
    chunk.put_rows(store, 1, 0, 12, CELL).await;
    let again = chunk.cell(at(0, logged_rows() + 3), &payload(sequence + 1_000_000, 500));
    chunk.put(store, vec![again]).await.unwrap();
    chunk.seal(store).await.unwrap();
    chunk
}

/// Creates and closes a store whose cells and records have all been flushed to tables.
async fn closed_store(dir: &Path, large_count: u64) -> Vec<Chunk> {
    let store = open(dir);
    let mut chunks = Vec::new();
    for sequence in 0..large_count {
        chunks.push(large(&store, sequence).await);
    }
    for sequence in 100..140 {
        chunks.push(small(&store, sequence).await);
    }
    drop(store);
    // Reopening the store flushes the write-ahead log to tables.
    drop(open(dir));
    chunks
}

pub(crate) fn tables(dir: &Path) -> Vec<PathBuf> {
    let files = fs::read_dir(dir.join("db")).unwrap().map(|file| file.unwrap().path());
    let mut tables: Vec<_> = files.filter(|path| path.extension().is_some_and(|ending| ending == "sst")).collect();
    tables.sort();
    tables
}

pub(crate) fn flip(path: &Path, bit: u64) {
    let file = fs::OpenOptions::new().read(true).write(true).open(path).unwrap();
    let mut byte = [0];
    file.read_exact_at(&mut byte, bit / 8).unwrap();
    file.write_all_at(&[byte[0] ^ 1 << (bit % 8)], bit / 8).unwrap();
}

fn length(path: &Path) -> u64 {
    fs::metadata(path).unwrap().len()
}

/// Returns the table file that contains `bytes`, and their offset.
pub(crate) fn find(dir: &Path, bytes: &[u8]) -> (PathBuf, u64) {
    let found = tables(dir).into_iter().find_map(|path| {
        let contents = fs::read(&path).unwrap();
        let start = memchr::memmem::find(&contents, &bytes[..64])?;
        Some((path, start as u64))
    });
    found.expect("no table holds the cell")
}

/// The damage found by one scrub pass.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Findings {
    pub(crate) chunks: BTreeSet<SegmentId>,
    generations: BTreeSet<u32>,
    records: BTreeSet<RecordFamily>,
    /// Whether both mirrors of a record family are unreadable.
    has_lost_records: bool,
}

pub(crate) async fn scrub(store: &Store) -> Findings {
    store.clear_block_caches();
    let mut found = Findings::default();
    let report = store.check_tables().unwrap();
    let unreadable: BTreeSet<RecordFamily> = store.scan_records().iter().map(|(copy, _)| *copy).collect();
    found.has_lost_records = unreadable.iter().any(|copy| unreadable.contains(&copy.mirror()));
    if found.has_lost_records {
        return found;
    }
    for copy in unreadable.into_iter().chain(report.records.into_keys()) {
        store.restore_records(copy).await.unwrap();
        found.records.insert(copy);
    }
    found.generations.extend(report.generations.keys());
    found.chunks.extend(report.segments.keys());
    for generation in store.generations() {
        let mut from = Vec::new();
        loop {
            match store.scan_generation(generation, &from) {
                ScanStep::Next(next, _) => from = next,
                ScanStep::End(_) => break,
                ScanStep::Damaged(_) => {
                    found.generations.insert(generation);
                    break;
                }
            }
        }
    }
    verify(store, &mut found);
    found
}

/// Verifies every chunk and adds the damage to `found`. The records must be readable.
fn verify(store: &Store, found: &mut Findings) {
    for chunk in store.list(None, None, 10_000).unwrap().chunks {
        if let VerifyResult::Damaged { generation, .. } = store.verify(chunk.segment, &|_| true).unwrap() {
            found.chunks.insert(chunk.segment);
            found.generations.extend(generation);
        }
    }
}

/// Asserts that every readable cell is correct. Returns true if all cells are readable.
pub(crate) fn is_fully_readable(store: &Store, chunk: &Chunk) -> bool {
    let Ok(cells) = chunk.sealed(store) else { return false };
    let right = chunk.cells.iter().map(|(position, frame)| match cells.read(*position) {
        Ok(Some(read)) => {
            assert!(read.bytes() == frame.bytes(), "{position:?} has wrong contents");
            true
        }
        Ok(None) | Err(_) => false,
    });
    // Collect first, so that cells after an unreadable cell are checked too.
    let right: Vec<bool> = right.collect();
    right.into_iter().all(|right| right)
}

/// Repairs a chunk with the cells that other nodes would supply. Returns the number of cells written.
async fn repair_chunk(store: &Store, chunk: &Chunk) -> usize {
    let target = &chunk.target;
    let begun = store.begin_repair(target.segment, target.chunk_index, &chunk.tally()).unwrap();
    let mut repair = begun.expect("the chunk has a record");
    let inspect = |position| repair.inspector().inspect(position);
    let is_sound = |position| matches!(inspect(position), CellStatus::Intact(_));
    let bad = chunk.cells.iter().filter(|(position, _)| !is_sound(**position));
    let frames: Vec<Frame> = bad.map(|(_, frame)| frame.clone()).collect();
    let written = frames.len();
    for frame in frames {
        store.write_repaired_cells(&mut repair, vec![frame]).await.unwrap();
    }
    assert_eq!(store.finish_repair(repair).await.unwrap(), chunk.tally());
    written
}

/// Repairs all damage in `found`, as a node would.
pub(crate) async fn repair_all(store: &Store, found: &Findings, chunks: &[Chunk]) {
    for generation in &found.generations {
        store.retire_generation(*generation).unwrap();
    }
    for chunk in chunks.iter().filter(|chunk| found.chunks.contains(&chunk.target.segment)) {
        repair_chunk(store, chunk).await;
    }
    for chunk in chunks {
        if store.move_logged(chunk.target.segment).await.is_err() {
            repair_chunk(store, chunk).await;
        }
    }
    assert_eq!(store.drop_retired_generations().await.unwrap(), 0);
}

pub(crate) async fn assert_repaired(dir: &Path, store: Store, chunks: &[Chunk]) {
    assert!(chunks.iter().all(|chunk| is_fully_readable(&store, chunk)));
    assert_eq!(scrub(&store).await, Findings::default(), "a second pass must find no damage");
    drop(store);
    let store = open(dir);
    assert!(chunks.iter().all(|chunk| is_fully_readable(&store, chunk)));
    assert_eq!(scrub(&store).await, Findings::default());
    // The repaired store must accept writes and deletions.
    let more = small(&store, 7_000).await;
    let segments: Vec<SegmentId> = chunks.iter().chain([&more]).map(|chunk| chunk.target.segment).collect();
    store.delete(&segments, u64::MAX).await.unwrap();
    assert_eq!(store.sealed_chunks(), 0);
}

#[tokio::test]
async fn scrub_of_intact_store_finds_no_damage() {
    let dir = tempfile::tempdir().unwrap();
    let chunks = closed_store(dir.path(), 1).await;
    let store = open(dir.path());
    assert_eq!(scrub(&store).await, Findings::default());
    assert_eq!(repair_chunk(&store, &chunks[0]).await, 0);
    assert!(!store.move_logged(chunks[0].target.segment).await.unwrap());
}

#[tokio::test]
async fn verify_stops_when_callback_returns_false() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let chunk = large(&store, 1).await;
    let asked = std::cell::Cell::new(0);
    let goes_on_once = |_| asked.replace(asked.get() + 1) == 0;
    assert_eq!(store.verify(chunk.target.segment, &goes_on_once).unwrap(), VerifyResult::Interrupted);
    assert_eq!(asked.get(), 2);
}

#[tokio::test]
async fn repair_rewrites_only_the_damaged_bulk_cell() {
    let dir = tempfile::tempdir().unwrap();
    let chunks = closed_store(dir.path(), 1).await;
    let cell = &chunks[0].cells[&at(1, 5)];
    let (table, start) = find(dir.path(), &cell.payload());
    flip(&table, (start + 30_000) * 8);
    let store = open(dir.path());
    let found = scrub(&store).await;
    let only = Findings { chunks: [chunks[0].target.segment].into(), ..Findings::default() };
    assert_eq!(found, only);
    assert_eq!(repair_chunk(&store, &chunks[0]).await, 1);
    assert_repaired(dir.path(), store, &chunks).await;
}

#[tokio::test]
async fn bit_flip_in_open_store_is_detected() {
    let dir = tempfile::tempdir().unwrap();
    let chunks = closed_store(dir.path(), 1).await;
    let logged = find(dir.path(), &chunks[0].cells[&at(0, 5)].payload());
    let small = find(dir.path(), &chunks[9].cells[&at(0, 2)].payload());
    let own_table = find(dir.path(), &chunks[0].cells[&at(1, 2)].payload()).0;
    let places = [
        (logged.0.clone(), logged.1 + 100),
        (small.0.clone(), small.1 + 100),
        (own_table.clone(), length(&own_table) - TAIL_BYTES / 2),
        (logged.0.clone(), length(&logged.0) - TAIL_BYTES / 2),
        (own_table.clone(), length(&own_table) - 20),
    ];
    for (table, offset) in places {
        let copy = tempfile::tempdir().unwrap();
        copy_store(dir.path(), copy.path());
        let store = open(copy.path());
        assert!(chunks.iter().all(|chunk| is_fully_readable(&store, chunk)));
        let table = copy.path().join("db").join(table.file_name().unwrap());
        flip(&table, offset * 8 + 3);
        let found = scrub(&store).await;
        assert!(found != Findings::default(), "byte {offset} of {} is damaged", table.display());
        repair_all(&store, &found, &chunks).await;
        assert_repaired(copy.path(), store, &chunks).await;
    }
}

fn copy_store(from: &Path, to: &Path) {
    fs::create_dir_all(to.join("db")).unwrap();
    for file in fs::read_dir(from.join("db")).unwrap() {
        let file = file.unwrap();
        fs::copy(file.path(), to.join("db").join(file.file_name())).unwrap();
    }
}

#[tokio::test]
async fn chunk_deleted_during_repair_stays_deleted() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let chunk = small(&store, 1).await;
    let target = &chunk.target;
    let mut repair = store.begin_repair(target.segment, target.chunk_index, &chunk.tally()).unwrap().unwrap();
    store.write_repaired_cells(&mut repair, chunk.cells.values().cloned().collect()).await.unwrap();
    store.delete(&[target.segment], u64::MAX).await.unwrap();
    let ended = store.finish_repair(repair).await;
    assert!(matches!(ended, Err(StoreError::NotFound { .. })), "{ended:?}");
    assert!(matches!(chunk.sealed(&store), Err(StoreError::NotFound { .. })));
    assert!(store.begin_repair(target.segment, target.chunk_index, &chunk.tally()).unwrap().is_none());
}

#[tokio::test]
async fn leftover_of_an_interrupted_repair_is_detected_and_repaired() {
    let dir = tempfile::tempdir().unwrap();
    let chunks = closed_store(dir.path(), 1).await;
    let store = open(dir.path());
    let target = &chunks[0].target;
    let mut repair = store.begin_repair(target.segment, target.chunk_index, &chunks[0].tally()).unwrap().unwrap();
    let mut other = Chunk { target: *target, cells: std::collections::BTreeMap::new() };
    // Write a wrong cell to a bulk row without updating the record.
    let wrong = other.cell(at(1, 4), &payload(77, 900));
    store.write_repaired_cells(&mut repair, vec![wrong]).await.unwrap();
    drop(repair);
    let is_shadowed = chunks[0].cells.contains_key(&at(0, logged_rows() + 3));
    assert!(is_shadowed, "the fixture must rewrite a bulk row");
    assert_eq!(scrub(&store).await.chunks.len(), 1, "the scrub must detect the wrong cell in a shadowed chunk");
    rewrite_all_cells(&store, &chunks[0]).await;
    assert_repaired(dir.path(), store, &chunks).await;
}

/// Rewrites every cell of the chunk, because a stored cell may be well-formed but wrong.
async fn rewrite_all_cells(store: &Store, chunk: &Chunk) {
    let target = &chunk.target;
    let mut repair = store.begin_repair(target.segment, target.chunk_index, &chunk.tally()).unwrap().unwrap();
    let frames = chunk.cells.values().cloned().collect();
    store.write_repaired_cells(&mut repair, frames).await.unwrap();
    store.finish_repair(repair).await.unwrap();
}

#[tokio::test]
async fn compaction_of_damaged_table_is_fatal_and_restart_retires_generation() {
    compact_damaged_table(THRESHOLD_BYTES).await;
}

#[tokio::test]
async fn compaction_of_damaged_table_is_fatal_if_all_chunks_get_tables() {
    compact_damaged_table(0).await;
}

async fn compact_damaged_table(threshold_bytes: u64) {
    let dir = tempfile::tempdir().unwrap();
    let mut chunks = closed_store(dir.path(), 3).await;
    let (table, start) = find(dir.path(), &chunks[1].cells[&at(0, logged_rows() + 3)].payload());
    let fatal = FatalSignal::new();
    let options = StoreOptions { table_threshold_bytes: Some(threshold_bytes), ..options(dir.path()) };
    let store = Store::open(&options, fatal.clone()).unwrap();
    flip(&table, (start + 100) * 8);
    // Deleting large chunks on both sides triggers a compaction of the range between them.
    let to_delete = [chunks.remove(2), chunks.remove(0)].map(|chunk| chunk.target.segment);
    store.delete(&to_delete, u64::MAX).await.unwrap();
    let mut sequence = 200;
    while fatal.cause().is_none() {
        assert!(sequence < 400, "no compaction reached the damaged table");
        let mut chunk = Chunk::new(sequence);
        let frames = vec![chunk.cell(at(0, 0), &payload(sequence, 700))];
        match store.seal(&chunk.target, frames, &chunk.tally(), Bytes::new(), || Ok(())).await {
            Ok(_) => chunks.push(chunk),
            Err(error) => assert!(matches!(error, StoreError::WriteFailed { .. }), "{error}"),
        }
        sequence += 1;
        tokio::time::sleep(std::time::Duration::from_millis(20)).await;
    }
    assert!(fatal.cause().unwrap().contains("damaged"), "{:?}", fatal.cause());
    drop(store);
    let store = open(dir.path());
    assert_eq!(store.generations(), [0, 1]);
    let found = scrub(&store).await;
    assert!(found.chunks.contains(&chunks[0].target.segment), "{found:?}");
    repair_all(&store, &found, &chunks).await;
    assert_eq!(store.generations(), [1]);
    assert_repaired(dir.path(), store, &chunks).await;
}

/// Returns the table files of a column family, identified by the family name in the table properties.
fn tables_of(dir: &Path, family: &str) -> Vec<PathBuf> {
    let has = |bytes: &[u8], name: &str| memchr::memmem::find(bytes, name.as_bytes()).is_some();
    let is_of = |path: &PathBuf| {
        let bytes = fs::read(path).unwrap();
        has(&bytes, family) && !has(&bytes, &format!("{family}-again"))
    };
    let tables: Vec<PathBuf> = tables(dir).into_iter().filter(is_of).collect();
    assert!(!tables.is_empty(), "{family} has no table");
    tables
}

#[tokio::test]
async fn damaged_records_are_restored_from_mirror() {
    let dir = tempfile::tempdir().unwrap();
    let chunks = closed_store(dir.path(), 0).await;
    for while_open in [true, false] {
        for family in ["chunks", "chunks-again", "system", "system-again"] {
            let before = while_open.then(|| open(dir.path()));
            for table in tables_of(dir.path(), family) {
                flip(&table, 20 * 8);
            }
            let was_open = before.is_some();
            let store = before.unwrap_or_else(|| open(dir.path()));
            assert_eq!(scrub(&store).await.records.len(), usize::from(was_open), "{family}");
            assert_eq!(scrub(&store).await, Findings::default());
            assert!(chunks.iter().all(|chunk| is_fully_readable(&store, chunk)));
            drop(store);
            // Reopen the store to flush the records to tables again.
            drop(open(dir.path()));
        }
    }
}

#[tokio::test]
async fn store_opens_with_any_one_damaged_table_while_compactions_are_due() {
    /// RocksDB compacts a family at four tables. The next start flushes the log of the last boot to the fourth table.
    const BOOTS: u64 = 4;
    let dir = tempfile::tempdir().unwrap();
    // Rewriting one segment and one system record in every boot makes the tables of each family overlap.
    let mut unsealed = Chunk::new(0);
    for boot in 1..=BOOTS {
        let store = open(dir.path());
        unsealed.put_rows(&store, 0, 0, 1, 700).await;
        store.put_system_record("boot", Bytes::from(boot.to_string())).await.unwrap();
        small(&store, boot).await;
    }
    for table in tables(dir.path()) {
        let copy = tempfile::tempdir().unwrap();
        copy_store(dir.path(), copy.path());
        flip(&copy.path().join("db").join(table.file_name().unwrap()), 20 * 8);
        let opened = Store::open(&options(copy.path()), FatalSignal::new());
        let store = opened.unwrap_or_else(|error| panic!("{} is damaged: {error}", table.display()));
        assert_eq!(store.sealed_chunks(), BOOTS);
    }
}

#[tokio::test]
async fn open_fails_if_both_record_mirrors_are_damaged() {
    let dir = tempfile::tempdir().unwrap();
    closed_store(dir.path(), 0).await;
    let all = tables(dir.path());
    for table in &all {
        flip(table, 20 * 8);
    }
    let error = Store::open(&options(dir.path()), FatalSignal::new())
        .err()
        .expect("a store without readable records must be refused");
    assert!(error.to_string().contains("both mirrors of the records are damaged"), "{error}");
    assert!(error.to_string().contains("move the directory aside"), "{error}");
}

proptest! {
    #![proptest_config(cases(6))]

    #[test]
    fn random_bit_flips_are_repaired_or_prevent_open(
        flips in proptest::collection::vec((any::<proptest::sample::Index>(), any::<proptest::sample::Index>()), 1..6),
        while_open: bool,
    ) {
        Runtime::new().unwrap().block_on(async {
            let dir = tempfile::tempdir().unwrap();
            let chunks = closed_store(dir.path(), 1).await;
            let before = while_open.then(|| open(dir.path()));
            for (table, bit) in flips {
                let tables = tables(dir.path());
                let table = table.get(&tables);
                flip(table, bit.index(usize::try_from(length(table)).unwrap() * 8) as u64);
            }
            let store = match before.map_or_else(|| Store::open(&options(dir.path()), FatalSignal::new()), Ok) {
                Ok(store) => store,
                Err(error) => {
                    let said = error.to_string();
                    return assert!(said.contains("move the directory aside"), "{said}");
                }
            };
            let found = scrub(&store).await;
            if found.has_lost_records {
                return;
            }
            let unreadable = chunks.iter().filter(|chunk| !is_fully_readable(&store, chunk));
            let missed: Vec<_> =
                unreadable.map(|chunk| chunk.target.segment).filter(|it| !found.chunks.contains(it)).collect();
            assert!(missed.is_empty(), "{missed:?} of {found:?}");
            repair_all(&store, &found, &chunks).await;
            assert_repaired(dir.path(), store, &chunks).await;
        });
    }
}
