use std::fs;
use std::path::Path;

use cairn_codec::Layout;
use cairn_proto::records::{self, Trim};

use crate::fixtures::{Chunk, open_with_packs, repack};
use crate::store::format::key::RowSpan;
use crate::store::space::reclaim::flush;
use crate::store::{KeptCells, Store, Tally, TrimProgress, VerifyResult};

const CELL_BYTES: usize = 64 << 10;
/// The rows of a chunk in a pack, and of a chunk with its own table.
const ROWS: [u32; 2] = [8, 16];
/// The store's share of tables.
const TABLES: u64 = 2;

/// Seals a chunk of bulk cells, whose record does not depend on the log.
async fn flushed_chunk(store: &Store, rows: u32) -> Chunk {
    let mut chunk = Chunk::new(1);
    chunk.put_rows(store, 0, 0, rows, CELL_BYTES).await;
    chunk.seal(store).await.unwrap();
    assert!(store.record(chunk.target.segment).unwrap().unwrap().placement.bulk.is_some());
    flush(&store.context.database, &store.context.fatal).unwrap();
    chunk
}

/// Drops the empty packs, checks the number of `tables`, and restarts the store with a flipped bit in each log.
async fn restart_with_damaged_log(store: Store, dir: &Path, tables: u64) -> Store {
    store.drop_empty_packs().await.unwrap();
    assert_eq!(store.bulk_tables(), tables);
    drop(store);
    let files = fs::read_dir(dir.join("db")).unwrap().map(|file| file.unwrap().path());
    for log in files.filter(|path| path.extension().is_some_and(|ending| ending == "log")) {
        let mut bytes = fs::read(&log).unwrap();
        if let Some(checksum) = bytes.first_mut() {
            *checksum ^= 1;
        }
        fs::write(log, bytes).unwrap();
    }
    open_with_packs(dir, TABLES)
}

#[tokio::test(flavor = "multi_thread")]
async fn trimmed_chunk_survives_a_damaged_log() {
    let layout = Layout::new(1, 1, 64 << 10, 1 << 20).unwrap();
    for rows in ROWS {
        let dir = tempfile::tempdir().unwrap();
        let store = open_with_packs(dir.path(), TABLES);
        let mut chunk = flushed_chunk(&store, rows).await;
        let (segment, whole) = (chunk.target.segment, chunk.tally());
        chunk.cells.retain(|position, _| position.row < 3);
        let Tally { cells, length_bytes, digest } = chunk.tally();
        let totals = records::Chunk { place: None, cells, length_bytes, digest: *digest.as_bytes() };
        let trim = Trim::new(std::iter::once(0..3).collect(), vec![totals; 2]);
        store.record_trim(segment, &whole, KeptCells::new(trim, 1, 16).unwrap()).await.unwrap();
        store.free_trimmed(segment, layout, rows.into(), TrimProgress::default()).await.unwrap();

        let store = restart_with_damaged_log(store, dir.path(), 0).await;
        chunk.assert_reads(&store.sealed_cells(segment, 1, whole.digest.as_bytes()).unwrap());
        assert!(matches!(store.verify(segment, &|_| true), Ok(VerifyResult::Intact(_))));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn repaired_chunk_survives_a_damaged_log() {
    for rows in ROWS {
        let dir = tempfile::tempdir().unwrap();
        let store = open_with_packs(dir.path(), TABLES);
        let chunk = flushed_chunk(&store, rows).await;
        store.damaged_tables.lock().insert(chunk.target.segment, vec![RowSpan::ALL]);
        let mut repair = store.begin_repair(chunk.target.segment, 1, &chunk.tally()).unwrap().unwrap();
        store.write_repaired_cells(&mut repair, chunk.cells.values().cloned().collect()).await.unwrap();
        store.finish_repair(repair).await.unwrap();

        let store = restart_with_damaged_log(store, dir.path(), 0).await;
        chunk.assert_reads(&chunk.sealed(&store).unwrap());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn merged_chunks_survive_a_damaged_log() {
    let dir = tempfile::tempdir().unwrap();
    let (store, mut chunks) = (open_with_packs(dir.path(), TABLES), Vec::new());
    for rows in [ROWS[0], ROWS[1], ROWS[1]] {
        chunks.push(flushed_chunk(&store, rows).await);
    }
    assert!(repack(&store).unwrap());

    let store = restart_with_damaged_log(store, dir.path(), TABLES).await;
    for chunk in chunks {
        chunk.assert_reads(&chunk.sealed(&store).unwrap());
    }
}
