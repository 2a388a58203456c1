//! The table-count benchmark, which measures seal latency, start time and memory of a node store with many tables.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{fs, io};

use bytes::Bytes;
use cairn_codec::{CellId, Frame};
use cairn_node::FatalSignal;
use cairn_node::store::{
    Compression, MemoryShares, Position, Store, StoreError, StoreOptions, Tally, Target, WalSyncMode,
};
use cairn_proto::ids::{SegmentId, SessionId, TransactionId};
use cairn_tests::bare_cluster::create_cluster_directory;
use cairn_tests::process::Process;
use cairn_tests::resident_memory::{current_bytes, peak_bytes};

use super::latencies::Latencies;

/// Payload size of the single cell in each table. It is small, so that 500,000 tables need only 2 GB.
const CELL_BYTES: usize = 1 << 10;
/// The default memory budget of a node.
const NODE_MEMORY_BYTES: u64 = 256 << 20;

/// Options of the table-count benchmark.
#[derive(Debug, Clone)]
pub struct TablesOptions {
    /// Number of tables to add, each with one chunk.
    pub tables: u32,
    /// A directory in which the store is kept for further runs, or `None` for a temporary store.
    pub dir: Option<PathBuf>,
    /// Whether to run the scrubber's check of all tables at the end.
    pub check: bool,
}

/// The results of the table-count benchmark.
#[derive(Debug, Clone, Copy, PartialEq, serde::Serialize)]
pub struct TablesResult {
    /// Number of tables in the store at the start.
    pub tables_at_start: u64,
    /// Time to open the store at the start.
    pub start_s: f64,
    /// Memory of this process after the start.
    pub started_mib: u64,
    /// Peak memory of this process during the start.
    pub start_peak_mib: u64,
    /// Number of tables in the store at the end.
    pub tables: u64,
    /// Median time from writing a chunk's first cell until its table was written, synced and ingested.
    pub seal_p50_ms: f64,
    /// 99th percentile of the seal latency.
    pub seal_p99_ms: f64,
    /// 99th percentile of the seal latency for the last tenth of the tables.
    pub last_seal_p99_ms: f64,
    /// Time for the check of all tables, if it ran.
    pub check_s: Option<f64>,
    /// Peak memory of this process before the store was closed.
    pub peak_mib: u64,
    /// Time to reopen the store.
    pub reopen_s: f64,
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

/// Opens a store, adds synced tables, then closes and reopens it. The memory of a start is measured by a second run on
/// the same directory, because a process does not return all freed memory to the system.
pub fn measure_tables(options: &TablesOptions) -> Result<TablesResult, TablesError> {
    let temporary = create_cluster_directory();
    let dir = options.dir.as_deref().unwrap_or(temporary.path());
    let store_options = store_options(dir);
    fs::create_dir_all(&store_options.staging)?;
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let (mut all, mut last) = (Latencies::default(), Latencies::default());
    let me = Process::new(std::process::id());
    let (store, start_s) = timed(|| Store::open(&store_options, FatalSignal::new()))?;
    let (tables_at_start, started_mib, start_peak_mib) =
        (store.bulk_tables(), current_bytes(me) >> 20, peak_bytes(me) >> 20);
    for number in 0..options.tables {
        let took = runtime.block_on(seal_one(&store, number))?;
        all.add(took);
        if number >= options.tables - options.tables / 10 {
            last.add(took);
        }
    }
    let check_s = if options.check { Some(timed(|| store.check_tables())?.1) } else { None };
    let (tables, peak_mib) = (store.bulk_tables(), peak_bytes(me) >> 20);
    drop(store);
    let (_, reopen_s) = timed(|| Store::open(&store_options, FatalSignal::new()))?;
    let (all, last) = (all.sorted(), last.sorted());
    let ms = |took: Duration| took.as_secs_f64() * 1000.0;
    Ok(TablesResult {
        tables_at_start,
        start_s,
        started_mib,
        start_peak_mib,
        tables,
        seal_p50_ms: ms(all.percentile(50)),
        seal_p99_ms: ms(all.percentile(99)),
        last_seal_p99_ms: ms(last.percentile(99)),
        check_s,
        peak_mib,
        reopen_s,
    })
}

/// Returns the options of a store in which every chunk gets a table.
pub(super) fn store_options(dir: &Path) -> StoreOptions {
    StoreOptions {
        database: dir.join("db"),
        staging: dir.join("staging"),
        owner: "bench".to_owned(),
        limit_bytes: None,
        shares: MemoryShares::of(NODE_MEMORY_BYTES),
        table_threshold_bytes: Some(0),
        compression: Compression::None,
        syncing: WalSyncMode::Synced,
    }
}

/// Runs `work`, and returns its result and its duration in seconds.
fn timed<T>(work: impl FnOnce() -> Result<T, StoreError>) -> Result<(T, f64), StoreError> {
    let started = Instant::now();
    Ok((work()?, started.elapsed().as_secs_f64()))
}

async fn seal_one(store: &Store, number: u32) -> Result<Duration, StoreError> {
    let transaction = TransactionId { session: SessionId(1), sequence: u64::from(number) };
    let target = Target { segment: SegmentId::generate(), transaction, chunk_index: 0, attempt: 0 };
    let payload = cairn_tests::workload::random_bytes(u64::from(number), CELL_BYTES);
    let position = Position { stripe: 0, row: 0 };
    let id = CellId { segment: *target.segment.as_bytes(), stripe: position.stripe, row: position.row, chunk: 0 };
    let frame = Frame::from_payload(&id, &payload);
    let tally = Tally { cells: 1, length_bytes: payload.len() as u64, digest: frame.digest() };
    let started = Instant::now();
    store.put(&target, vec![frame], || Ok(())).await?;
    store.seal(&target, Vec::new(), &tally, Bytes::new(), || Ok(())).await?;
    Ok(started.elapsed())
}
