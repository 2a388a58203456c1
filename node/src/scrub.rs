//! The scrubber, which periodically verifies all stored data and tracks damaged chunks until they are repaired.
//!
//! Disks corrupt data silently. Without scrubbing, damage to rarely read data would be noticed only after the other
//! chunks are lost too. The node only detects damage; the elected master, which knows where the other chunks are,
//! schedules the repair.

mod findings;
mod housekeeping;
mod pass;
mod place;
mod progress;
mod scrubs;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use cairn_proto::RateLimit;
use cairn_proto::ids::SegmentId;
use cairn_proto::wire;
use futures_util::future::join;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use findings::Findings;
use pass::{Interrupted, Pass};
use place::Place;
use progress::PassProgress;
pub(crate) use scrubs::Scrubs;

use crate::store::{Store, StoreError};

/// Delay before a failed pass is retried.
const RETRY_AFTER: Duration = Duration::from_mins(1);

/// The scrubber of one store.
struct Scrub {
    store: Arc<Store>,
    period: Duration,
    background: Arc<RateLimit>,
    state: Mutex<ScrubState>,
    stop: CancellationToken,
}

struct ScrubState {
    findings: Findings,
    progress: PassProgress,
    running: bool,
    /// The rate limit of a requested pass that has not finished yet.
    order: Option<u64>,
    /// Cancels the current pass, or the wait for the next pass. Each scrub request cancels and replaces this token.
    turn: CancellationToken,
    full_passes: u64,
    last_full_pass: Option<Instant>,
    damaged_records: Option<String>,
}

impl Scrub {
    fn new(store: Arc<Store>, period: Duration, background: Arc<RateLimit>, stop: CancellationToken) -> Self {
        let state = ScrubState {
            findings: Findings::default(),
            progress: PassProgress::start(Instant::now()),
            running: false,
            // After a lossy recovery, scrub immediately to find the damage before a client needs the data.
            order: store.has_gaps().then_some(0),
            turn: stop.child_token(),
            full_passes: 0,
            last_full_pass: None,
            damaged_records: None,
        };
        Self { store, period, background, state: Mutex::new(state), stop }
    }

    /// Requests an immediate full pass that reads at most `bytes_per_second`. With 0, only the node's background
    /// bandwidth limits the pass.
    fn order(&self, bytes_per_second: u64) {
        let mut state = self.state.lock();
        state.order = Some(bytes_per_second);
        std::mem::replace(&mut state.turn, self.stop.child_token()).cancel();
    }

    /// Returns true if this store has a chunk of the segment, or if the lookup fails.
    fn keeps(&self, segment: SegmentId) -> bool {
        !matches!(self.store.chunk_index(segment), Ok(None))
    }

    /// Records a damaged chunk that the scrubber or a reader found.
    fn note(&self, segment: SegmentId, chunk_index: u8, why: &str) {
        if self.state.lock().findings.add(segment, chunk_index) {
            tracing::error!(%segment, chunk = chunk_index, why, "found a damaged chunk");
        }
    }

    /// Records that the segment's chunk was repaired.
    fn repaired(&self, segment: SegmentId) {
        self.state.lock().findings.repaired(segment);
    }

    /// Returns a bounded list of damaged chunks to report to the master.
    fn damaged(&self) -> Vec<wire::DamagedChunk> {
        self.state.lock().findings.report()
    }

    /// Returns the scrubber's progress and counters.
    fn status(&self) -> wire::ScrubStatus {
        let (state, now) = (self.state.lock(), Instant::now());
        let (found_chunks, repaired_chunks, unrepaired_chunks) = state.findings.counts();
        wire::ScrubStatus {
            running: state.running,
            ordered: state.order.is_some(),
            verified_chunks: state.progress.chunks,
            verified_bytes: state.progress.bytes,
            rate_bytes_per_s: if state.running { state.progress.bytes_per_second(now) } else { 0 },
            full_passes: state.full_passes,
            since_full_pass_s: state.last_full_pass.map(|at| now.saturating_duration_since(at).as_secs()),
            found_chunks,
            repaired_chunks,
            unrepaired_chunks,
            damaged_records: state.damaged_records.clone().unwrap_or_default(),
        }
    }

    /// Runs scrub passes and housekeeping until the node stops.
    async fn run(self: Arc<Self>) {
        join(self.verify(), self.keep_house()).await;
    }

    /// Runs scheduled and requested passes until the node stops.
    async fn verify(&self) {
        let mut due = Instant::now();
        while !self.stop.is_cancelled() {
            let (order, turn) = self.next_pass();
            if order.is_none() && Instant::now() < due {
                turn.run_until_cancelled(sleep_until(due)).await;
                continue;
            }
            let started = Instant::now();
            match self.pass(order, &turn).await {
                Ok(()) => due = started + self.period,
                Err(Interrupted::Stopped) => {}
                Err(Interrupted::Failed(error)) => {
                    tracing::error!(%error, "scrub pass failed; retrying later");
                    due = started + RETRY_AFTER;
                }
            }
        }
    }

    /// Returns the rate limit of the requested pass, if any, and the token that cancels the next pass.
    fn next_pass(&self) -> (Option<u64>, CancellationToken) {
        let state = self.state.lock();
        (state.order, state.turn.clone())
    }

    /// Runs one pass. A scheduled pass resumes at the saved checkpoint. A requested pass resets the checkpoint and
    /// starts from the beginning.
    async fn pass(&self, order: Option<u64>, turn: &CancellationToken) -> Result<(), Interrupted> {
        {
            let mut state = self.state.lock();
            (state.running, state.progress) = (true, PassProgress::start(Instant::now()));
        }
        let place = if order.is_none() { self.kept_place() } else { Place::default() };
        if order.is_some() {
            self.keep_place(&place).await;
        }
        let passed = Pass::new(self, turn, place).run(order).await;
        if passed.is_ok() {
            self.keep_place(&Place::default()).await;
        }
        let mut state = self.state.lock();
        state.running = false;
        if passed.is_ok() {
            state.full_passes += 1;
            state.last_full_pass = Some(Instant::now());
        }
        // A cancelled token means that a new request arrived, possibly while the checkpoint was being saved.
        if !turn.is_cancelled() {
            state.order = None;
        }
        passed
    }

    fn leave(&self, generation: u32, why: &str) -> Result<(), StoreError> {
        let newest = self.store.generations().last().copied();
        if newest == Some(generation) {
            tracing::error!(generation, why, "found a damaged table; moving logged cells to a new generation");
            self.store.leave_generation(generation)?;
        }
        Ok(())
    }

    fn note_records(&self, why: Option<String>) {
        let advice = "the node's metadata records are damaged; stop the node, move its `db` directory aside, and restart \
         it to have its chunks rebuilt";
        self.state.lock().damaged_records = why.map(|why| {
            tracing::error!(why, "{advice}");
            format!("{advice} ({why})")
        });
    }

    fn advance(&self, bytes: u64, chunks: u64, now: Instant) {
        let mut state = self.state.lock();
        state.progress.add(bytes, now);
        state.progress.chunks += chunks;
    }
}
