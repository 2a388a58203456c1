//! Test fixtures: a store in a temporary directory, and a chunk writer that tracks the cells it has sent.

use std::collections::BTreeMap;
use std::path::Path;

use bytes::Bytes;
use cairn_codec::{CellId, Digest, Frame};
use cairn_node::FatalSignal;
use cairn_node::store::{
    Cells, Compression, MemoryShares, Position, Store, StoreError, StoreOptions, Tally, Target, WalSyncMode,
};
use cairn_proto::ids::{SegmentId, SessionId, TransactionId};
use proptest::prelude::ProptestConfig;

pub(crate) const SESSION: SessionId = SessionId(17);

/// Payload bytes of a chunk that a store with the default `options` logs before it begins a table.
pub(crate) const THRESHOLD_BYTES: u64 = 8 << 20;

/// Returns options that hold no cells in memory, so that a large chunk has both logged and bulk cells.
pub(crate) fn options(dir: &Path) -> StoreOptions {
    StoreOptions {
        database: dir.join("db"),
        staging: dir.join("staging"),
        owner: "node-a life-1".to_owned(),
        limit_bytes: None,
        shares: MemoryShares { held_bytes: 0, ..MemoryShares::of(64 << 20) },
        table_threshold_bytes: Some(THRESHOLD_BYTES + 1),
        compression: Compression::None,
        syncing: WalSyncMode::Synced,
    }
}

/// Returns a property test configuration with `few` cases, or 16 times as many if `CAIRN_FULL=1` is set.
pub(crate) fn cases(few: u32) -> ProptestConfig {
    let is_full = std::env::var_os("CAIRN_FULL").is_some_and(|value| value == "1");
    ProptestConfig {
        cases: if is_full { 16 * few } else { few },
        failure_persistence: None,
        ..ProptestConfig::default()
    }
}

pub(crate) fn open(dir: &Path) -> Store {
    Store::open(&options(dir), FatalSignal::new()).unwrap()
}

/// Returns the options of a node with the default memory and table threshold of 256 KiB.
pub(crate) fn node_options(dir: &Path) -> StoreOptions {
    let shares = MemoryShares::of(256 << 20);
    StoreOptions { shares, limit_bytes: Some(10 << 30), table_threshold_bytes: None, ..options(dir) }
}

/// Opens a store that writes packs, and has memory for `tables` bulk tables.
pub(crate) fn open_with_packs(dir: &Path, tables: u64) -> Store {
    let mut options = node_options(dir);
    options.shares.tables = tables;
    let store = Store::open(&options, FatalSignal::new()).unwrap();
    repack(&store).unwrap();
    store
}

/// Runs one repack, which must find no damage. Needs a runtime with several threads.
pub(crate) fn repack(store: &Store) -> Result<bool, StoreError> {
    tokio::task::block_in_place(|| store.repack(&|_| true, &mut |_, _, why| panic!("{why}")))
}

pub(crate) fn at(stripe: u32, row: u32) -> Position {
    Position { stripe, row }
}

/// Returns incompressible pseudo-random bytes derived from `seed`. BLAKE3 is fast even in unoptimized tests.
pub(crate) fn payload(seed: u64, length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length];
    blake3::Hasher::new().update(&seed.to_le_bytes()).finalize_xof().fill(&mut bytes);
    bytes
}

/// The client-side view of one chunk.
pub(crate) struct Chunk {
    pub(crate) target: Target,
    pub(crate) cells: BTreeMap<Position, Frame>,
}

impl Chunk {
    pub(crate) fn new(sequence: u64) -> Self {
        Self::of_session(SESSION, sequence)
    }

    pub(crate) fn of_session(session: SessionId, sequence: u64) -> Self {
        let transaction = TransactionId { session, sequence };
        Self {
            target: Target { segment: SegmentId::generate(), transaction, chunk_index: 1, attempt: 0 },
            cells: BTreeMap::new(),
        }
    }

    /// Builds a cell and records it as the latest version at `position`.
    pub(crate) fn cell(&mut self, position: Position, payload: &[u8]) -> Frame {
        let id = CellId {
            segment: *self.target.segment.as_bytes(),
            stripe: position.stripe,
            row: position.row,
            chunk: self.target.chunk_index,
        };
        let frame = Frame::from_payload(&id, payload);
        self.cells.insert(position, frame.clone());
        frame
    }

    pub(crate) fn tally(&self) -> Tally {
        let mut digest = Digest::ZERO;
        for frame in self.cells.values() {
            digest.add(&frame.digest());
        }
        let length_bytes = self.cells.values().map(|frame| frame.payload_len() as u64).sum();
        Tally { cells: self.cells.len() as u64, length_bytes, digest }
    }

    pub(crate) async fn put(&self, store: &Store, frames: Vec<Frame>) -> Result<(), StoreError> {
        store.put(&self.target, frames, || Ok(())).await
    }

    /// Writes `rows` cells of `length` bytes to `stripe`, starting at row `first`.
    pub(crate) async fn put_rows(&mut self, store: &Store, stripe: u32, first: u32, rows: u32, length: usize) {
        for row in first..first + rows {
            let frame = self.cell(at(stripe, row), &payload(u64::from(stripe) << 32 | u64::from(row), length));
            self.put(store, vec![frame]).await.unwrap();
        }
    }

    /// Seals the chunk and waits for its ingestion, so that the test finds its tables in the database's directory.
    pub(crate) async fn seal(&self, store: &Store) -> Result<Tally, StoreError> {
        self.seal_without_waiting(store).await.inspect(|_| _ = store.bulk_tables())
    }

    pub(crate) async fn seal_without_waiting(&self, store: &Store) -> Result<Tally, StoreError> {
        store.seal(&self.target, Vec::new(), &self.tally(), Bytes::new(), || Ok(())).await
    }

    pub(crate) fn sealed(&self, store: &Store) -> Result<Cells, StoreError> {
        let digest = self.tally().digest;
        store.sealed_cells(self.target.segment, self.target.chunk_index, digest.as_bytes())
    }

    /// Asserts that every cell reads back as it was last written.
    pub(crate) fn assert_reads(&self, cells: &Cells) {
        for (position, frame) in &self.cells {
            let read = cells.read(*position).unwrap().unwrap_or_else(|| panic!("{position:?} is missing"));
            assert!(read.bytes() == frame.bytes(), "{position:?} differs");
        }
    }
}

/// Returns the disk space allocated to the files under `dir`, in bytes.
pub(crate) fn allocated_bytes(dir: &Path) -> u64 {
    use std::os::unix::fs::MetadataExt;
    let mut sum = 0;
    for entry in std::fs::read_dir(dir).unwrap() {
        // A file may be deleted between listing the directory and reading its metadata.
        let Ok(entry) = entry else { continue };
        let Ok(metadata) = entry.metadata() else { continue };
        sum += if metadata.is_dir() { allocated_bytes(&entry.path()) } else { metadata.blocks() * 512 };
    }
    sum
}
