//! Tests of recovery from a damaged write-ahead log. A power failure loses no sealed chunk, and after disk corruption
//! the store opens with the remaining data.

use std::fs;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use cairn_node::FatalSignal;
use cairn_node::store::Store;

use crate::fixtures::{Chunk, at, open, options, payload};
use crate::scrub::{assert_repaired, flip, is_fully_readable, repair_all, scrub, small, tables};

const PAGE_BYTES: usize = 4096;

/// Returns the write-ahead log files, oldest first.
fn logs(dir: &Path) -> Vec<PathBuf> {
    let files = fs::read_dir(dir.join("db")).unwrap().map(|file| file.unwrap().path());
    let mut logs: Vec<_> = files.filter(|path| path.extension().is_some_and(|ending| ending == "log")).collect();
    logs.sort();
    logs
}

/// Returns the log file that contains `bytes`, and their offset.
fn find(dir: &Path, bytes: &[u8]) -> (PathBuf, u64) {
    let found = logs(dir).into_iter().find_map(|path| {
        let contents = fs::read(&path).unwrap();
        let start = memchr::memmem::find(&contents, &bytes[..64])?;
        Some((path, start as u64))
    });
    found.expect("the cell is in the log")
}

async fn small_chunks(store: &Store, count: u64) -> Vec<Chunk> {
    let mut chunks = Vec::new();
    for sequence in 0..count {
        chunks.push(small(store, sequence).await);
    }
    chunks
}

/// After a power failure, a file can have its new size while any subset of its unsynced pages is lost.
#[tokio::test]
async fn lost_unsynced_log_pages_keep_sealed_chunks() {
    let dir = tempfile::tempdir().unwrap();
    let mut sealed = Vec::new();
    for (round, kept_of_8) in (0..).zip([0b0000_0000, 0b0000_0001, 0b1111_1110, 0b1010_0110, 0b0111_1111_u8]) {
        let store = open(dir.path());
        sealed.extend(small_chunks(&store, 10).await);
        let log = logs(dir.path()).pop().unwrap();
        let synced_bytes = fs::read(&log).unwrap().len();
        let mut unsealed = Chunk::new(1000 + round);
        unsealed.put_rows(&store, 0, 0, 40, 50_000).await;
        drop(store);
        let mut bytes = fs::read(&log).unwrap();
        let unsynced = &mut bytes[synced_bytes.next_multiple_of(PAGE_BYTES)..];
        assert!(unsynced.len() > 1 << 20, "the cells must be written through the log");
        for (number, page) in unsynced.chunks_mut(PAGE_BYTES).enumerate() {
            if kept_of_8 & 1 << (number % 8) == 0 {
                page.fill(0);
            }
        }
        fs::write(&log, bytes).unwrap();
        let store = open(dir.path());
        assert!(sealed.iter().all(|chunk| is_fully_readable(&store, chunk)), "{kept_of_8:b}");
        assert_eq!((store.sealed_chunks(), store.has_gaps()), (sealed.len() as u64, false));
        assert!(unsealed.sealed(&store).is_err());
    }
}

#[tokio::test]
async fn bit_flip_in_log_loses_only_later_chunks() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let chunks = small_chunks(&store, 40).await;
    drop(store);
    let (log, start) = find(dir.path(), &chunks[20].cells[&at(0, 3)].payload());
    flip(&log, (start + 100) * 8);
    let store = open(dir.path());
    assert!(chunks[..20].iter().all(|chunk| is_fully_readable(&store, chunk)));
    // The masters compare the inventory with their records and rebuild the missing chunks.
    let listed = store.list(None, None, 100).unwrap().chunks;
    assert!(chunks[20..].iter().all(|chunk| listed.iter().all(|listed| listed.segment != chunk.target.segment)));
    assert_eq!(listed.len(), 20);
    assert_repaired(dir.path(), store, &chunks[..20]).await;
}

/// One column family has tables that are newer than the damage, so point-in-time recovery cannot find a consistent
/// state.
#[tokio::test]
async fn log_damage_older_than_tables_loses_only_damaged_records() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let mut chunks = small_chunks(&store, 20).await;
    let mut sequence = 1000;
    // The write buffer for cells fills long before the write buffer for records.
    while tables(dir.path()).len() < 2 || logs(dir.path()).len() < 2 {
        assert!(sequence < 1400, "no table was written");
        let mut chunk = Chunk::new(sequence);
        let frame = chunk.cell(at(0, 0), &payload(sequence, 60_000));
        store.seal(&chunk.target, vec![frame], &chunk.tally(), Bytes::new(), || Ok(())).await.unwrap();
        chunks.push(chunk);
        sequence += 1;
    }
    drop(store);
    let (log, start) = find(dir.path(), &chunks[10].cells[&at(0, 3)].payload());
    assert_eq!(log, logs(dir.path())[0]);
    flip(&log, (start + 100) * 8);

    let store = Store::open(&options(dir.path()), FatalSignal::new()).unwrap();
    assert!(store.has_gaps(), "a lossy recovery must trigger a full scrub");
    let found = scrub(&store).await;
    let listed = store.list(None, None, 1000).unwrap().chunks;
    let (kept, lost): (Vec<Chunk>, Vec<Chunk>) =
        chunks.into_iter().partition(|chunk| listed.iter().any(|listed| listed.segment == chunk.target.segment));
    // Only the rest of the damaged 32 KiB log block is lost.
    assert!((1..=8).contains(&lost.len()), "{} of {} are lost", lost.len(), listed.len());
    let unreadable = kept.iter().filter(|chunk| !is_fully_readable(&store, chunk)).map(|chunk| chunk.target.segment);
    assert!(unreadable.into_iter().all(|segment| found.chunks.contains(&segment)), "{found:?}");
    repair_all(&store, &found, &kept).await;
    assert_repaired(dir.path(), store, &kept).await;
    assert!(!open(dir.path()).has_gaps());
}
