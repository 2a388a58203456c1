//! Deprecated names from releases b327958 and 7cf1506.

#![allow(missing_docs, reason = "each deprecation note names the replacement")]

use std::sync::Arc;

use bytes::Bytes;
use cairn_codec::{Frame, Tally};
use cairn_proto::ids::{ClusterId, SegmentId};

use crate::store::{
    CellStatus, Cells, ChunkRepair, Position, RecordFamily, Store, StoreError, Target, VerifyResult, WalSyncMode,
};
use crate::stores::Stores;
use crate::{
    Config, DeviceOptions, FatalSignal, IdentityError, NodeDirectory, NodeMetrics, NodeMetricsHandle, RunError,
    RunningNode,
};

#[deprecated(note = "the threshold is now lower; see `StoreOptions::table_threshold_bytes`")]
pub const BULK_FROM_BYTES: u64 = 8 << 20;
#[deprecated(note = "renamed to `DeviceOptions`")]
pub type Places<'a> = DeviceOptions<'a>;
#[deprecated(note = "renamed to `FatalSignal`")]
pub type Fatal = FatalSignal;
#[deprecated(note = "renamed to `NodeDirectory`")]
pub type Home = NodeDirectory;
#[deprecated(note = "renamed to `NodeMetricsHandle`")]
pub type NodeVitals = NodeMetricsHandle;
#[deprecated(note = "renamed to `NodeMetrics`")]
pub type Vitals = NodeMetrics;
#[deprecated(note = "renamed to `CellStatus`")]
pub type Inspected = CellStatus;
#[deprecated(note = "renamed to `ChunkRepair`")]
pub type Mending = ChunkRepair;
#[deprecated(note = "renamed to `RecordFamily`")]
pub type RecordCopy = RecordFamily;
#[deprecated(note = "renamed to `VerifyResult`")]
pub type Verdict = VerifyResult;
#[deprecated(note = "renamed to `WalSyncMode`")]
pub type LogSyncing = WalSyncMode;

#[deprecated(note = "use `run_with` with `WalSyncMode::Synced`")]
pub async fn run(config: Config, shutdown: impl Future<Output = ()> + Send + 'static) -> Result<(), RunError> {
    crate::run_with(WalSyncMode::Synced, config, shutdown).await
}

impl FatalSignal {
    #[must_use]
    #[deprecated(note = "renamed to `for_device`")]
    pub fn of_device(&self, device: &str) -> Self {
        self.for_device(device)
    }
}

impl NodeDirectory {
    #[deprecated(note = "renamed to `bind_to_cluster`")]
    pub fn adopt(&mut self, cluster: ClusterId) -> Result<(), IdentityError> {
        self.bind_to_cluster(cluster)
    }
}

impl RunningNode {
    #[deprecated(note = "renamed to `metrics`")]
    pub fn vitals(&self) -> NodeMetricsHandle {
        self.metrics()
    }
}

impl Cells {
    #[deprecated(note = "renamed to `read_raw`")]
    pub fn lend(&self, position: Position) -> Result<Option<Bytes>, StoreError> {
        self.read_raw(position)
    }
}

impl RecordFamily {
    #[must_use]
    #[deprecated(note = "renamed to `mirror`")]
    pub fn other(self) -> Self {
        self.mirror()
    }
}

impl Stores {
    #[deprecated(note = "renamed to `put_system_record`")]
    pub async fn note_system_record(&self, name: &str, value: Bytes) -> Result<(), StoreError> {
        self.put_system_record(name, value).await
    }

    #[deprecated(note = "renamed to `put_system_record_synced`")]
    pub async fn keep_system_record(&self, name: &str, value: Bytes) -> Result<(), StoreError> {
        self.put_system_record_synced(name, value).await
    }

    #[deprecated(note = "use `unsealed_cells_through`")]
    pub async fn unsealed_cells(&self, target: &Target) -> Result<Cells, StoreError> {
        self.unsealed_cells_through(target, u32::MAX).await
    }

    #[deprecated(note = "renamed to `find_store`")]
    pub fn holder(&self, segment: SegmentId) -> Result<Option<&Arc<Store>>, StoreError> {
        self.find_store(segment)
    }
}

impl Store {
    #[deprecated(note = "renamed to `reserved_bytes`")]
    pub fn expected_bytes(&self) -> u64 {
        self.reserved_bytes()
    }

    #[deprecated(note = "renamed to `require_free_space`")]
    pub fn require_room(&self) -> Result<(), StoreError> {
        self.require_free_space()
    }

    #[deprecated(note = "renamed to `begin_repair`")]
    pub fn begin_mending(
        &self,
        segment: SegmentId,
        chunk_index: u8,
        expected: &Tally,
    ) -> Result<Option<ChunkRepair>, StoreError> {
        self.begin_repair(segment, chunk_index, expected)
    }

    #[deprecated(note = "renamed to `write_repaired_cells`")]
    pub async fn write_mended(&self, repair: &mut ChunkRepair, frames: Vec<Frame>) -> Result<(), StoreError> {
        self.write_repaired_cells(repair, frames).await
    }

    #[deprecated(note = "renamed to `finish_repair`")]
    pub async fn end_mending(&self, repair: ChunkRepair) -> Result<Tally, StoreError> {
        self.finish_repair(repair).await
    }

    #[deprecated(note = "renamed to `retire_generation`")]
    pub fn leave_generation(&self, generation: u32) -> Result<(), StoreError> {
        self.retire_generation(generation)
    }

    #[deprecated(note = "renamed to `drop_retired_generations`")]
    pub async fn drop_left_generations(&self) -> Result<usize, StoreError> {
        self.drop_retired_generations().await
    }

    #[deprecated(note = "renamed to `restore_records`")]
    pub async fn renew_records(&self, copy: RecordFamily) -> Result<(), StoreError> {
        self.restore_records(copy).await
    }

    #[deprecated(note = "renamed to `put_system_record`")]
    pub async fn note_system_record(&self, name: &str, value: Bytes) -> Result<(), StoreError> {
        self.put_system_record(name, value).await
    }

    #[deprecated(note = "renamed to `put_system_record_synced`")]
    pub async fn keep_system_record(&self, name: &str, value: Bytes) -> Result<(), StoreError> {
        self.put_system_record_synced(name, value).await
    }

    #[deprecated(note = "renamed to `clear_block_caches`")]
    pub fn forget_blocks(&self) {
        self.clear_block_caches();
    }
}
