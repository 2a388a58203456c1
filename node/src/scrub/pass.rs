//! A single scrub pass over all data in a store.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cairn_proto::ids::SegmentId;
use cairn_proto::spawn_blocking;
use tokio::runtime::Handle;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::Scrubber;
use super::checkpoint::Checkpoint;
use crate::rebuild::Throttle;
use crate::store::{RecordFamily, ScanStep, Store, StoreError, VerifyResult};

/// Number of chunks listed per page.
const PAGE_CHUNKS: usize = 256;
/// Number of bytes read between two checkpoints.
pub(super) const CHECKPOINT_INTERVAL_BYTES: u64 = 64 << 20;
/// Minimum and maximum read rate of a scheduled pass.
const MIN_BYTES_PER_SECOND: u64 = 64 << 10;
const MAX_BYTES_PER_SECOND: u64 = 64 << 20;

/// The reason a pass did not finish.
#[derive(Debug)]
pub(super) enum PassError {
    /// A new pass was requested, or the node is stopping.
    Stopped,
    /// A store operation failed.
    Failed(StoreError),
}

impl From<StoreError> for PassError {
    fn from(error: StoreError) -> Self {
        Self::Failed(error)
    }
}

/// A running scrub pass.
pub(super) struct Pass<'a> {
    scrub: &'a Scrubber,
    /// Cancelled when a new pass is requested or the node stops.
    cancel: &'a CancellationToken,
    throttle: Throttle,
    checkpoint: Checkpoint,
    read_bytes: u64,
    /// Bytes read since the last checkpoint was saved.
    bytes_since_checkpoint: u64,
}

impl<'a> Pass<'a> {
    /// Creates a pass that starts at the given checkpoint. The rate limit is set in `run`.
    pub(super) fn new(scrub: &'a Scrubber, cancel: &'a CancellationToken, checkpoint: Checkpoint) -> Self {
        Self { scrub, cancel, throttle: Throttle::start(0), checkpoint, read_bytes: 0, bytes_since_checkpoint: 0 }
    }

    /// Checks all records and tables, then verifies logged cells and chunks from the checkpoint onward. A requested
    /// pass runs at `requested_rate`; a scheduled pass is spread over the scrub period, unless the disk may sleep.
    pub(super) async fn run(mut self, requested_rate: Option<u64>) -> Result<(), PassError> {
        self.blocking(Store::clear_block_caches).await?;
        // The records come first, because every later step reads them and fails if they are lost.
        let lost = self.check_records().await?;
        for (copy, why) in self.check_tables().await? {
            // A mirror with such a table can still serve as the source, because the store has the table open.
            if !lost.contains_key(&copy) {
                self.restore_records(copy, &why).await?;
            }
        }
        let rate = match requested_rate {
            Some(rate) => rate,
            None if !self.scrub.spreads_passes => MAX_BYTES_PER_SECOND,
            None => scheduled_rate(self.blocking(Store::bytes_to_verify).await??, self.scrub.period),
        };
        self.throttle = Throttle::start(rate);
        self.scan_logged().await?;
        self.verify_chunks().await
    }

    /// Checks that all tables can be opened and records the damage. Returns the record families with damaged tables.
    async fn check_tables(&mut self) -> Result<BTreeMap<RecordFamily, String>, PassError> {
        let report = self.blocking(Store::check_tables).await??;
        for (generation, why) in report.generations {
            self.scrub.retire_generation(generation, &why)?;
        }
        for (segment, why) in report.segments {
            if let Some(chunk_index) = self.blocking(move |store| store.chunk_index(segment)).await?? {
                self.scrub.record_damage(segment, chunk_index, &why);
            }
        }
        Ok(report.records)
    }

    /// Restores each unreadable record family from its mirror. Reports and returns those without a readable mirror.
    async fn check_records(&mut self) -> Result<BTreeMap<RecordFamily, String>, PassError> {
        let unreadable = BTreeMap::from_iter(self.blocking(Store::scan_records).await?);
        let (lost, restorable): (BTreeMap<_, _>, _) =
            unreadable.clone().into_iter().partition(|(copy, _)| unreadable.contains_key(&copy.mirror()));
        self.scrub.set_records_damage(lost.values().next().cloned());
        for (copy, why) in restorable {
            self.restore_records(copy, &why).await?;
        }
        Ok(lost)
    }

    async fn restore_records(&self, copy: RecordFamily, why: &str) -> Result<(), StoreError> {
        tracing::error!(family = copy.name(), why, "a record family is damaged; restoring it from its mirror");
        self.scrub.store.restore_records(copy).await
    }

    /// Scans all logged cells, including cells that no chunk record references.
    async fn scan_logged(&mut self) -> Result<(), PassError> {
        for generation in self.scrub.store.generations() {
            while let Some(from) = self.checkpoint.scan_from(generation) {
                let step = self.blocking(move |store| store.scan_generation(generation, &from)).await?;
                let (next, bytes) = match step {
                    ScanStep::Next(next, bytes) => (Some(next), bytes),
                    ScanStep::End(bytes) => (None, bytes),
                    ScanStep::Damaged(why) => {
                        self.scrub.retire_generation(generation, &why)?;
                        (None, 0)
                    }
                };
                self.checkpoint.scan = next.map_or((generation + 1, Vec::new()), |next| (generation, next));
                self.cancel.run_until_cancelled(self.scrub.background.spend(bytes)).await;
                self.advance(bytes, 0).await?;
            }
        }
        Ok(())
    }

    async fn verify_chunks(&mut self) -> Result<(), PassError> {
        loop {
            let last = self.checkpoint.segment;
            let page = self.blocking(move |store| store.list(None, last, PAGE_CHUNKS)).await??;
            for chunk in &page.chunks {
                let bytes = self.verify(chunk.segment).await?;
                self.checkpoint.segment = Some(chunk.segment);
                self.advance(bytes, 1).await?;
            }
            if !page.more {
                return Ok(());
            }
        }
    }

    async fn verify(&self, segment: SegmentId) -> Result<u64, PassError> {
        let (background, cancel, runtime) =
            (Arc::clone(&self.scrub.background), self.cancel.clone(), Handle::current());
        let pause = move |bytes| runtime.block_on(cancel.run_until_cancelled(background.spend(bytes))).is_some();
        match self.blocking(move |store| store.verify(segment, &pause)).await?? {
            VerifyResult::Intact(bytes) => Ok(bytes),
            VerifyResult::Gone => Ok(0),
            VerifyResult::Interrupted => Err(PassError::Stopped),
            VerifyResult::Damaged { chunk_index, why, generation } => {
                if let Some(generation) = generation {
                    self.scrub.retire_generation(generation, &why)?;
                }
                self.scrub.record_damage(segment, chunk_index, &why);
                Ok(0)
            }
        }
    }

    /// Records progress, saves a checkpoint if one is due, and then waits for the throttle. The checkpoint comes first
    /// because the node may stop during a long wait.
    pub(super) async fn advance(&mut self, bytes: u64, chunks: u64) -> Result<(), PassError> {
        self.read_bytes += bytes;
        self.bytes_since_checkpoint += bytes;
        if self.bytes_since_checkpoint >= CHECKPOINT_INTERVAL_BYTES {
            self.bytes_since_checkpoint = 0;
            self.scrub.save_checkpoint(&self.checkpoint).await;
        }
        self.scrub.advance(bytes, chunks, Instant::now());
        let paced = self.cancel.run_until_cancelled(self.throttle.wait(self.read_bytes)).await;
        paced.ok_or(PassError::Stopped)
    }

    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Store) -> T + Send + 'static,
    ) -> Result<T, PassError> {
        run_blocking(&self.scrub.store, work).await
    }
}

/// Returns the rate needed to read `bytes` within `period`, clamped to the limits for scheduled passes.
fn scheduled_rate(bytes: u64, period: Duration) -> u64 {
    (bytes / period.as_secs().max(1)).clamp(MIN_BYTES_PER_SECOND, MAX_BYTES_PER_SECOND)
}

/// Runs a blocking store operation on the blocking thread pool.
pub(super) async fn run_blocking<T: Send + 'static>(
    store: &Arc<Store>,
    work: impl FnOnce(&Store) -> T + Send + 'static,
) -> Result<T, PassError> {
    let store = Arc::clone(store);
    let done = spawn_blocking(move || work(&store)).await;
    done.map_err(|error| PassError::Failed(StoreError::ReadFailed { why: error.to_string() }))
}
