//! Tests that interrupt the store at each step of a seal or repair and then reopen it.
//!
//! Failpoints are global to a process. Each test holds a `FailScenario`, which is a lock, while it uses a store:
//! otherwise it could hit the failpoint of another test.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

#[path = "../node/fixtures.rs"]
#[allow(dead_code, reason = "the `node` test binary uses the other fixtures")]
mod fixtures;
mod pending_tables;
mod sync_gate;

use std::os::unix::fs::FileExt;
use std::sync::{Arc, Barrier};

use bytes::Bytes;
use cairn_node::store::{RecordFamily, Store, StoreError};
use cairn_node::{DeviceConfig, DeviceError, DeviceOptions, FatalSignal, IdentityError, NodeDirectory};
use fail::FailScenario;
use fixtures::{
    Chunk, SESSION, THRESHOLD_BYTES, allocated_bytes, at, node_options, open, open_with_packs, payload, repack,
};

const CELL: usize = 64 << 10;

/// A size between the disk usage of an empty store and that of the interrupted chunk.
const EMPTY_BYTES: u64 = 2 << 20;

/// Writes a chunk with logged rows and an open staging table.
async fn written(store: &Store) -> Chunk {
    let mut chunk = Chunk::new(1);
    let logged = u32::try_from(THRESHOLD_BYTES).unwrap() / 65_536;
    chunk.put_rows(store, 0, 0, logged + 20, CELL).await;
    chunk
}

/// Attempts a seal with `failpoint` enabled, then reopens the store.
async fn fail_seal_at(failpoint: &str, dir: &std::path::Path) -> (Chunk, Store) {
    let store = open(dir);
    let chunk = written(&store).await;
    fail::cfg(failpoint, "return").unwrap();
    let outcome = chunk.seal(&store).await;
    assert!(matches!(outcome, Err(StoreError::WriteFailed { .. })), "{outcome:?}");
    drop(store);
    fail::remove(failpoint);
    (chunk, open(dir))
}

/// Asserts that nothing of the chunk remains and that the segment can be written again.
async fn assert_gone(chunk: Chunk, store: &Store, dir: &std::path::Path) {
    let segment = chunk.target.segment;
    assert!(matches!(chunk.sealed(store), Err(StoreError::NotFound { .. })));
    assert!(matches!(chunk.seal(store).await, Err(StoreError::SealMismatch { .. })));
    assert_eq!(std::fs::read_dir(dir.join("staging")).unwrap().count(), 0);
    let mut again = chunk;
    again.cells.clear();
    let frame = again.cell(at(9, 9), &payload(5, 100));
    store.seal(&again.target, vec![frame], &again.tally(), Bytes::new(), || Ok(())).await.unwrap();
    let cells = again.sealed(store).unwrap();
    again.assert_reads(&cells);
    assert!(cells.read(at(0, 0)).unwrap().is_none(), "an unsealed cell of {segment} survived the restart");
    let deadline = std::time::Instant::now() + std::time::Duration::from_secs(5);
    while allocated_bytes(dir) > EMPTY_BYTES {
        assert!(std::time::Instant::now() < deadline, "{} bytes are left", allocated_bytes(dir));
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    }
}

#[tokio::test]
async fn crash_before_ingestion_discards_table() {
    let dir = tempfile::tempdir().unwrap();
    let _scenario = FailScenario::setup();
    let (chunk, store) = fail_seal_at("staging-finished", dir.path()).await;
    assert_gone(chunk, &store, dir.path()).await;
}

#[tokio::test]
async fn crash_before_record_discards_synced_table() {
    let dir = tempfile::tempdir().unwrap();
    let _scenario = FailScenario::setup();
    let (chunk, store) = fail_seal_at("staging-synced", dir.path()).await;
    assert_gone(chunk, &store, dir.path()).await;
}

#[tokio::test]
async fn crash_before_record_discards_ingested_table() {
    let dir = tempfile::tempdir().unwrap();
    let _scenario = FailScenario::setup();
    let store = open(dir.path());
    let chunk = written(&store).await;
    store.unsealed_cells(&chunk.target).await.unwrap();
    assert_eq!(store.bulk_tables(), 1);
    drop(store);
    assert_gone(chunk, &open(dir.path()), dir.path()).await;
}

#[tokio::test]
async fn crash_while_sealing_chunk_without_logged_cells_discards_it() {
    for failpoint in ["staging-finished", "staging-synced"] {
        let dir = tempfile::tempdir().unwrap();
        let _scenario = FailScenario::setup();
        let store = Store::open(&node_options(dir.path()), FatalSignal::new()).unwrap();
        let mut chunk = Chunk::new(1);
        chunk.put_rows(&store, 0, 0, 48, CELL).await;
        fail::cfg(failpoint, "return").unwrap();
        assert!(chunk.seal(&store).await.is_err());
        drop(store);
        fail::remove(failpoint);
        let store = open(dir.path());
        assert_eq!(store.bulk_tables(), 0);
        assert_gone(chunk, &store, dir.path()).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn crash_during_merge_keeps_one_copy_of_each_chunk() {
    for (failpoint, tables) in [("staging-finished", 3), ("staging-ingested", 3), ("records-flushed", 2)] {
        let dir = tempfile::tempdir().unwrap();
        let _scenario = FailScenario::setup();
        let store = open_with_packs(dir.path(), 2);
        let mut chunks = [1, 2, 3].map(Chunk::new);
        // The merge reads one pack and one chunk's own table.
        for (chunk, rows) in chunks.iter_mut().zip([4, 16, 16]) {
            chunk.put_rows(&store, 0, 0, rows, CELL).await;
            chunk.seal(&store).await.unwrap();
        }
        fail::cfg(failpoint, "return").unwrap();
        repack(&store).unwrap_err();
        drop(store);
        fail::remove(failpoint);
        let store = open(dir.path());
        assert_eq!(store.bulk_tables(), tables, "{failpoint}");
        for chunk in &chunks {
            chunk.assert_reads(&chunk.sealed(&store).unwrap());
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn crash_during_deferred_pack_keeps_the_logged_chunks() {
    let dir = tempfile::tempdir().unwrap();
    let _scenario = FailScenario::setup();
    let store = open_with_packs(dir.path(), 100);
    let mut chunks: Vec<_> = (0..16).map(Chunk::new).collect();
    for chunk in &mut chunks {
        chunk.put_rows(&store, 0, 0, 12, CELL).await;
        chunk.seal(&store).await.unwrap();
    }
    fail::cfg("staging-ingested", "return").unwrap();
    repack(&store).unwrap_err();
    drop(store);
    let store = open(dir.path());
    assert_eq!(store.bulk_tables(), 0);
    for chunk in &chunks {
        chunk.assert_reads(&chunk.sealed(&store).unwrap());
    }
}

#[tokio::test]
async fn crash_after_record_keeps_chunk_sealed() {
    let dir = tempfile::tempdir().unwrap();
    let _scenario = FailScenario::setup();
    let (chunk, store) = fail_seal_at("chunk-sealed", dir.path()).await;
    assert_eq!(chunk.seal(&store).await.unwrap(), chunk.tally());
    chunk.assert_reads(&chunk.sealed(&store).unwrap());
}

#[tokio::test]
async fn segment_refuses_writes_after_failed_write() {
    let dir = tempfile::tempdir().unwrap();
    let _scenario = FailScenario::setup();
    let store = open(dir.path());
    let mut chunk = written(&store).await;
    fail::cfg("staging-finished", "return").unwrap();
    assert!(store.unsealed_cells(&chunk.target).await.is_err());
    fail::remove("staging-finished");
    let frame = chunk.cell(at(1, 0), b"late");
    assert!(matches!(chunk.put(&store, vec![frame]).await, Err(StoreError::Broken { .. })));
    assert!(matches!(chunk.seal(&store).await, Err(StoreError::Broken { .. })));
    store.drop_session(SESSION).await.unwrap();
    assert_eq!(store.open_segments(), 0);
}

#[tokio::test]
async fn interrupted_generation_move_resumes() {
    for failpoint in ["cells-mended", "chunk-mended"] {
        let dir = tempfile::tempdir().unwrap();
        let _scenario = FailScenario::setup();
        let store = open(dir.path());
        let chunk = written(&store).await;
        chunk.seal(&store).await.unwrap();
        store.retire_generation(0).unwrap();
        fail::cfg(failpoint, "return").unwrap();
        let moved = store.move_logged(chunk.target.segment).await;
        assert!(matches!(moved, Err(StoreError::WriteFailed { .. })), "{moved:?}");
        drop(store);
        fail::remove(failpoint);
        let store = open(dir.path());
        assert_eq!(store.generations(), [0, 1], "{failpoint}");
        chunk.assert_reads(&chunk.sealed(&store).unwrap());
        store.move_logged(chunk.target.segment).await.unwrap();
        assert_eq!(store.drop_retired_generations().await.unwrap(), 0);
        assert_eq!(store.generations(), [1]);
        drop(store);
        chunk.assert_reads(&chunk.sealed(&open(dir.path())).unwrap());
    }
}

/// The repair would otherwise drop the new table, which has the keys of the damaged one.
#[tokio::test(flavor = "multi_thread")]
async fn deleted_chunk_is_not_written_again_until_its_repair_has_dropped_its_table() {
    let dir = tempfile::tempdir().unwrap();
    let _scenario = FailScenario::setup();
    let (store, mut chunk) = (Arc::new(open_with_packs(dir.path(), 2)), Chunk::new(1));
    chunk.put_rows(&store, 0, 0, 16, CELL).await;
    chunk.seal(&store).await.unwrap();
    let files = std::fs::read_dir(dir.path().join("db")).unwrap().map(|file| file.unwrap().path());
    let (length, table) = files.filter_map(|path| Some((path.metadata().ok()?.len(), path))).max().unwrap();
    std::fs::File::options().write(true).open(table).unwrap().write_all_at(&[0; 8], length - 8).unwrap();
    assert_eq!(store.check_tables().unwrap().segments.len(), 1);
    let (segment, frames) = (chunk.target.segment, chunk.cells.values().cloned().collect::<Vec<_>>());
    let mut repair = store.begin_repair(segment, 1, &chunk.tally()).unwrap().unwrap();
    store.write_repaired_cells(&mut repair, frames.clone()).await.unwrap();

    let barrier = Arc::new(Barrier::new(2));
    let (paused, repairing) = (barrier.clone(), store.clone());
    let pause = move || {
        paused.wait();
        paused.wait();
    };
    fail::cfg_callback("records-flushed", pause).unwrap();
    let finish = tokio::spawn(async move { repairing.finish_repair(repair).await });
    barrier.wait();
    store.delete(&[segment], u64::MAX).await.unwrap();
    store.readmit(segment);
    let early = chunk.put(&store, frames.clone()).await;
    barrier.wait();
    finish.await.unwrap().unwrap();
    assert!(matches!(early, Err(StoreError::Broken { .. })), "{early:?}");
    chunk.put(&store, frames).await.unwrap();
    chunk.seal(&store).await.unwrap();
    chunk.assert_reads(&chunk.sealed(&store).unwrap());
}

#[tokio::test]
async fn interrupted_record_restore_resumes() {
    for failpoint in ["records-dropped", "records-empty"] {
        for copy in [RecordFamily::Chunks, RecordFamily::ChunksMirror, RecordFamily::System] {
            let dir = tempfile::tempdir().unwrap();
            let _scenario = FailScenario::setup();
            let store = open(dir.path());
            let chunk = written(&store).await;
            chunk.seal(&store).await.unwrap();
            fail::cfg(failpoint, "return").unwrap();
            let renewed = store.restore_records(copy).await;
            assert!(matches!(renewed, Err(StoreError::WriteFailed { .. })), "{renewed:?}");
            chunk.assert_reads(&chunk.sealed(&store).unwrap());
            drop(store);
            fail::remove(failpoint);
            let store = open(dir.path());
            chunk.assert_reads(&chunk.sealed(&store).unwrap());
            assert_eq!(store.scan_records(), []);
        }
    }
}

#[test]
fn interrupted_device_initialization_resumes() {
    for failpoint in ["return", "1*off->return"] {
        let dir = tempfile::tempdir().unwrap();
        let device = |name: &str| DeviceConfig { name: name.to_owned(), dir: dir.path().join(name), limit: None };
        let devices = [device("fast"), device("slow")];
        let open = || {
            NodeDirectory::open(
                &dir.path().join("home"),
                "node-1",
                &DeviceOptions { devices: &devices, ..DeviceOptions::default() },
            )
        };
        let _scenario = FailScenario::setup();
        fail::cfg("device-formed", failpoint).unwrap();
        assert!(matches!(open(), Err(IdentityError::Device(DeviceError::Io { .. }))));
        fail::remove("device-formed");
        let formed = std::fs::read_to_string(dir.path().join("fast/device.toml")).unwrap();
        let home = open().unwrap();
        assert_eq!(home.devices().len(), 2);
        let identity = home.identity().clone();
        drop(home);
        assert_eq!(open().unwrap().identity().node, identity.node);
        let again = std::fs::read_to_string(dir.path().join("fast/device.toml")).unwrap();
        assert_eq!(formed, again, "an initialized device must not be initialized again");
    }
}
