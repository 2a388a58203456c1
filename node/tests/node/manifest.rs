//! Tests that a truncated manifest is detected before RocksDB deletes the tables that it no longer lists.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use cairn_node::FatalSignal;
use cairn_node::store::{Store, StoreError};

use crate::fixtures::{Chunk, THRESHOLD_BYTES, at, open, options};

const CELL: usize = 64 << 10;
/// Number of rows written to a table after the logged rows.
const TABLE_ROWS: u32 = 20;

fn rows() -> u32 {
    u32::try_from(THRESHOLD_BYTES).unwrap() / 65_536 + TABLE_ROWS
}

/// Returns the path of the current manifest.
fn manifest(dir: &Path) -> PathBuf {
    let current = fs::read_to_string(dir.join("db/CURRENT")).unwrap();
    dir.join("db").join(current.trim_end())
}

/// Returns the size of every file in the database directory.
fn files(dir: &Path) -> BTreeMap<PathBuf, u64> {
    let files = fs::read_dir(dir.join("db")).unwrap().map(|file| file.unwrap());
    files.map(|file| (file.path(), file.metadata().unwrap().len())).collect()
}

fn cut(file: &Path, length: u64) {
    fs::OpenOptions::new().write(true).open(file).unwrap().set_len(length).unwrap();
}

/// Creates and closes a store with one chunk that has bulk rows. Also returns the manifest's length before the table
/// was ingested.
async fn closed_store(dir: &Path) -> (Chunk, u64) {
    let store = open(dir);
    let without_table = fs::metadata(manifest(dir)).unwrap().len();
    let mut chunk = Chunk::new(1);
    chunk.put_rows(&store, 0, 0, rows(), CELL).await;
    chunk.seal(&store).await.unwrap();
    (chunk, without_table)
}

#[tokio::test]
async fn truncated_manifest_is_rejected_without_deleting_files() {
    let dir = tempfile::tempdir().unwrap();
    let (chunk, _) = closed_store(dir.path()).await;
    let manifest = manifest(dir.path());
    let whole = fs::read(&manifest).unwrap();
    let length = whole.len() as u64;
    for kept in (0..length).step_by(61).chain([length / 2, length - 1]) {
        fs::write(&manifest, &whole).unwrap();
        cut(&manifest, kept);
        let before = files(dir.path());
        let error =
            Store::open(&options(dir.path()), FatalSignal::new()).err().expect("a truncated manifest must be refused");
        assert!(matches!(error, StoreError::Open { .. }), "{error}");
        let said = error.to_string();
        let name = manifest.file_name().unwrap().to_str().unwrap();
        for told in [name, &format!("{kept} bytes"), &format!("{length} had been synced"), "move the directory aside"] {
            assert!(said.contains(told), "{told} is not in: {said}");
        }
        assert_eq!(files(dir.path()), before, "{kept}");
    }
    fs::write(&manifest, &whole).unwrap();
    let store = open(dir.path());
    chunk.assert_reads(&chunk.sealed(&store).unwrap());
}

#[tokio::test]
async fn truncated_manifest_loses_data_without_the_mark() {
    let dir = tempfile::tempdir().unwrap();
    let (chunk, without_table) = closed_store(dir.path()).await;
    cut(&manifest(dir.path()), without_table);
    assert!(Store::open(&options(dir.path()), FatalSignal::new()).is_err());
    fs::remove_file(dir.path().join("db/manifest.synced")).unwrap();
    let store = open(dir.path());
    let last = chunk.sealed(&store).unwrap().read(at(0, rows() - 1));
    assert!(!matches!(last, Ok(Some(_))), "the truncation must lose data, or the other tests prove nothing");
}

/// Simulates a power failure during a manifest write: the file has its new size, but not all of its data.
#[tokio::test]
async fn zeroed_manifest_tail_keeps_sealed_chunks() {
    let dir = tempfile::tempdir().unwrap();
    let (chunk, _) = closed_store(dir.path()).await;
    let manifest = manifest(dir.path());
    let whole = fs::read(&manifest).unwrap();
    // A partial record: checksum, length (200 bytes), record type (full) and the start of the payload.
    let record = [&[7, 7, 7, 7, 200, 0, 1], [9; 50].as_slice(), &[0; 150]].concat();
    fs::write(&manifest, [whole, record].concat()).unwrap();
    let store = open(dir.path());
    chunk.assert_reads(&chunk.sealed(&store).unwrap());
}

#[tokio::test]
async fn outdated_manifest_mark_is_accepted() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    // Simulate a crash right after startup: the mark is old, while the manifest grows and is later replaced.
    let mark = fs::read(dir.path().join("db/manifest.synced")).unwrap();
    drop(store);
    let mut chunks = Vec::new();
    for sequence in 0..3 {
        fs::write(dir.path().join("db/manifest.synced"), &mark).unwrap();
        let store = open(dir.path());
        let mut chunk = Chunk::new(sequence);
        chunk.put_rows(&store, 0, 0, rows(), CELL).await;
        chunk.seal(&store).await.unwrap();
        chunks.push(chunk);
    }
    let store = open(dir.path());
    for chunk in chunks {
        chunk.assert_reads(&chunk.sealed(&store).unwrap());
    }
}

#[test]
fn new_database_ignores_old_manifest_mark() {
    let dir = tempfile::tempdir().unwrap();
    for _ in 0..3 {
        drop(open(dir.path()));
    }
    for (path, _) in files(dir.path()) {
        if !path.ends_with("manifest.synced") {
            fs::remove_file(path).unwrap();
        }
    }
    drop(open(dir.path()));
    drop(open(dir.path()));
}
