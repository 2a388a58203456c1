//! The table-count benchmark, which measures seal latency, reopen time and memory of a node store with many tables.

use std::time::{Duration, Instant};
use std::{fs, io};

use bytes::Bytes;
use cairn_codec::{CellId, Frame};
use cairn_node::FatalSignal;
use cairn_node::store::{
    Compression, MemoryShares, Position, Store, StoreError, StoreOptions, Tally, Target, WalSyncMode,
};
use cairn_proto::ids::{SegmentId, SessionId, TransactionId};

use super::latencies::Latencies;
use crate::bare_cluster::create_cluster_directory;
use crate::process::Process;
use crate::resident_memory::{current_bytes, peak_bytes};

/// Payload size of the single cell in each table.
const CELL_BYTES: usize = 16 << 10;
/// The default memory budget of a node.
const NODE_MEMORY_BYTES: u64 = 256 << 20;

/// Options of the table-count benchmark.
#[derive(Debug, Clone, Copy)]
pub struct TablesOptions {
    /// Number of tables to create, each with one chunk.
    pub tables: u32,
}

/// The results of the table-count benchmark.
#[derive(Debug, Clone, Copy, PartialEq, serde::Serialize)]
pub struct TablesResult {
    /// Number of tables in the store.
    pub tables: u32,
    /// Median time from writing a chunk's first cell until its table was written, synced and ingested.
    pub seal_p50_ms: f64,
    /// 99th percentile of the seal latency.
    pub seal_p99_ms: f64,
    /// 99th percentile of the seal latency for the last tenth of the tables.
    pub last_seal_p99_ms: f64,
    /// Time to reopen the store.
    pub reopen_s: f64,
    /// Peak memory of this process before the store was closed.
    pub peak_mib: u64,
    /// Memory of this process after the store was reopened.
    pub reopened_mib: u64,
}

/// A failure of the table-count benchmark.
#[derive(Debug, thiserror::Error)]
pub enum TablesError {
    /// A store operation failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The directory or the Tokio runtime could not be created.
    #[error(transparent)]
    System(#[from] io::Error),
}

/// Fills a new store with synced tables, then closes and reopens it.
pub fn measure_tables(options: TablesOptions) -> Result<TablesResult, TablesError> {
    let directory = create_cluster_directory();
    let store_options = StoreOptions {
        database: directory.path().join("db"),
        staging: directory.path().join("staging"),
        owner: "bench".to_owned(),
        limit_bytes: None,
        shares: MemoryShares::of(NODE_MEMORY_BYTES),
        bulk_from_bytes: 0,
        compression: Compression::None,
        syncing: WalSyncMode::Synced,
    };
    fs::create_dir_all(&store_options.staging)?;
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let (mut all, mut last) = (Latencies::default(), Latencies::default());
    let store = Store::open(&store_options, FatalSignal::new())?;
    for number in 0..options.tables {
        let took = runtime.block_on(seal_one(&store, number))?;
        all.add(took);
        if number >= options.tables - options.tables / 10 {
            last.add(took);
        }
    }
    let me = Process::new(std::process::id());
    let peak_mib = peak_bytes(me) >> 20;
    drop(store);
    let started = Instant::now();
    let reopened = Store::open(&store_options, FatalSignal::new())?;
    let reopen_s = started.elapsed().as_secs_f64();
    let reopened_mib = current_bytes(me) >> 20;
    drop(reopened);
    let (all, last) = (all.sorted(), last.sorted());
    let ms = |took: Duration| took.as_secs_f64() * 1000.0;
    Ok(TablesResult {
        tables: options.tables,
        seal_p50_ms: ms(all.percentile(50)),
        seal_p99_ms: ms(all.percentile(99)),
        last_seal_p99_ms: ms(last.percentile(99)),
        reopen_s,
        peak_mib,
        reopened_mib,
    })
}

async fn seal_one(store: &Store, number: u32) -> Result<Duration, StoreError> {
    let transaction = TransactionId { session: SessionId(1), sequence: u64::from(number) };
    let target = Target { segment: SegmentId::generate(), transaction, chunk_index: 0, attempt: 0 };
    let payload = crate::workload::random_bytes(u64::from(number), CELL_BYTES);
    let position = Position { stripe: 0, row: 0 };
    let id = CellId { segment: *target.segment.as_bytes(), stripe: position.stripe, row: position.row, chunk: 0 };
    let frame = Frame::from_payload(&id, &payload);
    let tally = Tally { cells: 1, length_bytes: payload.len() as u64, digest: frame.digest() };
    let started = Instant::now();
    store.put(&target, vec![frame], || Ok(())).await?;
    store.seal(&target, Vec::new(), &tally, Bytes::new(), || Ok(())).await?;
    Ok(started.elapsed())
}
