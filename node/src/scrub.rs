//! The scrubber, which periodically verifies all stored data and tracks damaged chunks until they are repaired.
//!
//! Disks corrupt data silently. Without scrubbing, damage to rarely read data would be noticed only after the other
//! chunks are lost too. The node only detects damage; the elected master, which knows where the other chunks are,
//! schedules the repair.

mod checkpoint;
mod findings;
mod pass;
mod persistence;
mod progress;
mod scrubbers;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use cairn_proto::RateLimit;
use cairn_proto::ids::SegmentId;
use cairn_proto::wire;
use futures_util::future::join4;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};
use tokio_util::sync::CancellationToken;

use checkpoint::{CURSOR_KEY, Checkpoint, SCAN_KEY};
use findings::Findings;
use pass::{Pass, PassError, run_blocking};
use persistence::{StoreFaults, load_findings};
use progress::PassProgress;
pub(crate) use scrubbers::Scrubbers;

use crate::store::{Store, StoreError};

/// The failure that heartbeats report until a pass has identified the damage that a start found.
const FULL_PASS_PENDING: &str = "the node started with damaged data; keep it running until this scrub pass ends";
/// Delay before a failed pass is retried.
const RETRY_DELAY: Duration = Duration::from_mins(1);
/// Delay before a failed repack is retried.
const REPACK_RETRY_DELAY: Duration = Duration::from_secs(5);

/// Interval between housekeeping runs.
const HOUSEKEEPING_INTERVAL: Duration = Duration::from_secs(1);
/// Interval between attempts to evacuate retired generations. An attempt may read every chunk record.
const MIGRATION_INTERVAL: Duration = Duration::from_secs(5);
/// The failure that heartbeats report while a retired generation exists.
const MIGRATION_PENDING: &str = "a table is damaged or missing; keep the node running until it has moved the cells";

/// The scrubber of one store.
struct Scrubber {
    store: Arc<Store>,
    period: Duration,
    /// Whether a scheduled pass takes the whole period. Otherwise it ends early, so that the disk can sleep.
    spreads_passes: bool,
    background: Arc<RateLimit>,
    state: Mutex<ScrubState>,
    /// The faults as they are on disk. The lock serializes access to all stored findings.
    saved_faults: tokio::sync::Mutex<StoreFaults>,
    findings_changed: Notify,
    started: Instant,
    stop: CancellationToken,
}

struct ScrubState {
    findings: Findings,
    progress: PassProgress,
    running: bool,
    /// The rate limit of a requested pass that has not finished yet.
    requested_rate: Option<u64>,
    /// Cancels the current pass, or the wait for the next pass. Each scrub request cancels and replaces this token.
    cancel: CancellationToken,
    full_passes: u64,
    last_full_pass: Option<Instant>,
    faults: StoreFaults,
    /// The cells of a retired generation may be readable only until a restart. This is a copy of the store's state,
    /// because heartbeats must not wait for the disk.
    has_retired_generation: bool,
}

impl Scrubber {
    fn new(store: Arc<Store>, period: Duration, background: Arc<RateLimit>, stop: CancellationToken) -> Self {
        let (findings, saved) = load_findings(&store);
        let faults = StoreFaults { needs_full_pass: saved.needs_full_pass || store.has_gaps(), ..saved.clone() };
        let state = ScrubState {
            findings,
            progress: PassProgress::start(Instant::now()),
            running: false,
            // After a lossy recovery, scrub immediately to find the damage before a client needs the data.
            requested_rate: faults.needs_full_pass.then_some(0),
            cancel: stop.child_token(),
            full_passes: 0,
            last_full_pass: None,
            faults,
            has_retired_generation: store.generations().len() > 1,
        };
        let (saved_faults, findings_changed) = (saved.into(), Notify::new());
        let (state, started) = (Mutex::new(state), Instant::now());
        Self { store, period, spreads_passes: true, background, state, saved_faults, findings_changed, started, stop }
    }

    /// Returns the time of the next housekeeping run. The periodic tasks share it, so that they wake the device's
    /// thread once.
    fn next_housekeeping(&self) -> Instant {
        let runs = self.started.elapsed().as_millis() / HOUSEKEEPING_INTERVAL.as_millis() + 1;
        self.started + HOUSEKEEPING_INTERVAL * u32::try_from(runs).unwrap_or(u32::MAX)
    }

    /// Requests an immediate full pass that reads at most `bytes_per_second`. With 0, only the node's background
    /// bandwidth limits the pass.
    fn request_pass(&self, bytes_per_second: u64) {
        let mut state = self.state.lock();
        state.requested_rate = Some(bytes_per_second);
        std::mem::replace(&mut state.cancel, self.stop.child_token()).cancel();
    }

    /// Returns true if this store has a chunk of the segment, or if the lookup fails.
    fn has_chunk(&self, segment: SegmentId) -> bool {
        !matches!(self.store.chunk_index(segment), Ok(None))
    }

    /// Records a damaged chunk that the scrubber or a reader found.
    fn record_damage(&self, segment: SegmentId, chunk_index: u8, why: &str) {
        if self.state.lock().findings.add(segment, chunk_index) {
            tracing::error!(%segment, chunk = chunk_index, why, "found a damaged chunk");
            self.findings_changed.notify_one();
        }
    }

    /// Records that the segment's chunk was repaired.
    fn repaired(&self, segment: SegmentId) {
        self.state.lock().findings.repaired(segment);
        self.findings_changed.notify_one();
    }

    /// Returns up to `limit` damaged chunks that follow the segment `after`, in order.
    fn damaged(&self, after: Option<SegmentId>, limit: usize) -> Vec<(SegmentId, u8)> {
        self.state.lock().findings.after(after).take(limit).collect()
    }

    /// Returns the scrubber's progress and counters.
    fn status(&self) -> wire::ScrubStatus {
        let (state, now) = (self.state.lock(), Instant::now());
        let (found_chunks, repaired_chunks, unrepaired_chunks) = state.findings.counts();
        let migration = state.has_retired_generation.then_some(MIGRATION_PENDING);
        let full_pass = state.faults.needs_full_pass.then_some(FULL_PASS_PENDING);
        wire::ScrubStatus {
            running: state.running,
            ordered: state.requested_rate.is_some(),
            verified_chunks: state.progress.chunks,
            verified_bytes: state.progress.bytes,
            rate_bytes_per_s: if state.running { state.progress.bytes_per_second(now) } else { 0 },
            full_passes: state.full_passes,
            since_full_pass_s: state.last_full_pass.map(|at| now.saturating_duration_since(at).as_secs()),
            found_chunks,
            repaired_chunks,
            unrepaired_chunks,
            damaged_records: state.faults.damaged_records.clone().unwrap_or_default(),
            failure: state.faults.failure.as_deref().or(migration).or(full_pass).unwrap_or_default().to_owned(),
        }
    }

    /// Runs scrub passes, housekeeping and repacks until the store closes.
    async fn run(self: Arc<Self>) {
        join4(self.run_persistence(), self.verify(), self.run_housekeeping(), self.run_repacks()).await;
        self.save_findings().await;
    }

    /// Merges and rewrites tables until the store closes. Like a pass, that verifies chunks and records their damage.
    async fn run_repacks(self: &Arc<Self>) {
        while !self.stop.is_cancelled() {
            let (scrub, runtime) = (Arc::clone(self), Handle::current());
            let repack = move |store: &Store| {
                let spend = |bytes| scrub.stop.run_until_cancelled(scrub.background.spend(bytes));
                let pause = |bytes| runtime.block_on(spend(bytes)).is_some();
                store.repack(&pause, &mut |segment, index, why| scrub.record_damage(segment, index, why))
            };
            match run_blocking(&self.store, repack).await {
                Ok(Ok(true)) => {}
                Ok(Ok(false)) | Err(PassError::Stopped) => {
                    self.stop
                        .run_until_cancelled(timeout_at(self.next_housekeeping(), self.store.repack_requested()))
                        .await;
                }
                Ok(Err(error)) | Err(PassError::Failed(error)) => {
                    tracing::warn!(%error, "cannot merge or rewrite tables; retrying later");
                    self.stop.run_until_cancelled(sleep(REPACK_RETRY_DELAY)).await;
                }
            }
        }
    }

    /// Runs scheduled and requested passes until the store closes.
    async fn verify(&self) {
        let mut due = Instant::now();
        while !self.stop.is_cancelled() {
            let (requested_rate, cancel) = self.next_pass();
            if requested_rate.is_none() && Instant::now() < due {
                cancel.run_until_cancelled(sleep_until(due)).await;
                continue;
            }
            let started = Instant::now();
            let requested_rate = requested_rate.or(self.state.lock().faults.needs_full_pass.then_some(0));
            match self.pass(requested_rate, &cancel).await {
                Ok(()) => due = started + self.period,
                Err(PassError::Stopped) => {}
                Err(PassError::Failed(error)) => {
                    tracing::error!(%error, "scrub pass failed; retrying later");
                    due = started + RETRY_DELAY;
                }
            }
        }
    }

    /// Returns the rate limit of the requested pass, if any, and the token that cancels the next pass.
    fn next_pass(&self) -> (Option<u64>, CancellationToken) {
        let state = self.state.lock();
        (state.requested_rate, state.cancel.clone())
    }

    /// Runs one pass. A scheduled pass resumes at the saved checkpoint. A requested pass resets the checkpoint and
    /// starts from the beginning.
    async fn pass(&self, requested_rate: Option<u64>, cancel: &CancellationToken) -> Result<(), PassError> {
        {
            let mut state = self.state.lock();
            (state.running, state.progress) = (true, PassProgress::start(Instant::now()));
        }
        let checkpoint = if requested_rate.is_none() { self.load_checkpoint() } else { Checkpoint::default() };
        if requested_rate.is_some() {
            self.save_checkpoint(&checkpoint).await;
        }
        let passed = Pass::new(self, cancel, checkpoint).run(requested_rate).await;
        if passed.is_ok() {
            self.save_checkpoint(&Checkpoint::default()).await;
        }
        let mut state = self.state.lock();
        state.running = false;
        match &passed {
            Ok(()) => {
                state.full_passes += 1;
                (state.last_full_pass, state.faults.failure) = (Some(Instant::now()), None);
                state.faults.needs_full_pass = false;
            }
            // A full disk is no sign of damage, and heartbeats report it separately.
            Err(PassError::Stopped | PassError::Failed(StoreError::NoSpace { .. })) => {}
            Err(PassError::Failed(error)) => {
                let advice = "check the disk, and restart the node if this persists";
                state.faults.failure = Some(format!("the last scrub pass failed; {advice} ({error})"));
            }
        }
        self.findings_changed.notify_one();
        // A cancelled token means that a new request arrived, possibly while the checkpoint was being saved.
        if !cancel.is_cancelled() {
            state.requested_rate = None;
        }
        passed
    }

    fn retire_generation(&self, generation: u32, why: &str) -> Result<(), StoreError> {
        self.store.retire_damaged(generation, why)?;
        self.note_retired_generations();
        Ok(())
    }

    /// Updates `has_retired_generation`, and returns it.
    fn note_retired_generations(&self) -> bool {
        let has_retired = self.store.generations().len() > 1;
        self.state.lock().has_retired_generation = has_retired;
        has_retired
    }

    fn set_records_damage(&self, why: Option<String>) {
        let if_damaged = "the node's metadata records are damaged; stop the node, move its `db` directory aside, and \
         restart it to have its chunks rebuilt";
        self.state.lock().faults.damaged_records = why.map(|why| {
            let unreadable = |remedy| format!("the node cannot read its metadata records; {remedy}");
            let advice = cairn_disk::remedy(&why).map_or_else(|| if_damaged.to_owned(), unreadable);
            tracing::error!(why, "{advice}");
            format!("{advice} ({why})")
        });
        self.findings_changed.notify_one();
    }

    fn advance(&self, bytes: u64, chunks: u64, now: Instant) {
        let mut state = self.state.lock();
        state.progress.add(bytes, now);
        state.progress.chunks += chunks;
        state.faults.failure = None;
    }

    /// Loads the checkpoint of an interrupted pass. Returns the start position if there is no checkpoint.
    fn load_checkpoint(&self) -> Checkpoint {
        let kept = |name| self.store.system_record(name).ok().flatten().unwrap_or_default();
        Checkpoint::from_records(&kept(SCAN_KEY), &kept(CURSOR_KEY))
    }

    /// Saves a checkpoint without syncing. If a crash loses the checkpoint, some data is verified twice.
    async fn save_checkpoint(&self, checkpoint: &Checkpoint) {
        // A pass that resumes after a restart must not skip a chunk whose finding was lost.
        if !self.save_findings().await {
            return;
        }
        for (name, value) in checkpoint.records() {
            if let Err(error) = self.store.put_system_record(name, value).await {
                tracing::warn!(%error, "cannot save the scrub checkpoint");
            }
        }
    }

    /// Periodically removes deleted chunks from the findings and empties retired generations, until the store closes.
    /// This runs independently of scrub passes, which can take weeks.
    async fn run_housekeeping(self: &Arc<Self>) {
        let mut next_migration = Instant::now();
        while self.stop.run_until_cancelled(sleep_until(self.next_housekeeping())).await.is_some() {
            self.forget_deleted();
            if !self.note_retired_generations() || Instant::now() < next_migration {
                continue;
            }
            if let Err(PassError::Failed(error)) = self.migrate_retired_generations().await {
                tracing::warn!(%error, "cannot move cells out of a generation with a damaged table; retrying later");
            }
            next_migration = Instant::now() + MIGRATION_INTERVAL;
        }
    }

    fn forget_deleted(&self) {
        // Heartbeats need the lock, so it is not held while the disk is read.
        for (segment, _) in self.damaged(None, usize::MAX) {
            if !self.has_chunk(segment) {
                self.state.lock().findings.remove(segment);
            }
        }
    }

    /// Evacuates the retired generations, and records the chunks that must be repaired first.
    async fn migrate_retired_generations(self: &Arc<Self>) -> Result<(), PassError> {
        let scrub = Arc::clone(self);
        let evacuate = move |store: &Store| {
            store.evacuate(&|| scrub.stop.is_cancelled(), &|segment, index, why| {
                scrub.record_damage(segment, index, why);
            })
        };
        run_blocking(&self.store, evacuate).await??;
        self.note_retired_generations();
        Ok(())
    }
}
