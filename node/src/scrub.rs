//! Reads and verifies all that is kept, over and over, and remembers what is damaged until it is repaired.
//!
//! A disk loses bits without saying so, and one that nobody reads is found only when the other copies are gone too. The
//! node finds; the elected master, which knows where the other chunks are, has it repaired.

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

/// How long a pass that could not be ended is left alone.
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
    /// The rate of a pass that is ordered and has not come to its end.
    order: Option<u64>,
    /// The pass under way, or the wait for the next, ends with it. Each order ends one and begins another.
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
            // What was damaged is found before somebody needs it.
            order: store.has_gaps().then_some(0),
            turn: stop.child_token(),
            full_passes: 0,
            last_full_pass: None,
            damaged_records: None,
        };
        Self { store, period, background, state: Mutex::new(state), stop }
    }

    /// Has everything verified at once, reading at most so much in a second; 0 for as much as the node may do in the
    /// background.
    fn order(&self, bytes_per_second: u64) {
        let mut state = self.state.lock();
        state.order = Some(bytes_per_second);
        std::mem::replace(&mut state.turn, self.stop.child_token()).cancel();
    }

    /// Whether a chunk of the segment is kept where it looks. One that cannot be looked up may be.
    fn keeps(&self, segment: SegmentId) -> bool {
        !matches!(self.store.chunk_index(segment), Ok(None))
    }

    /// Remembers a damaged chunk, whoever met it.
    fn note(&self, segment: SegmentId, chunk_index: u8, why: &str) {
        if self.state.lock().findings.add(segment, chunk_index) {
            tracing::error!(%segment, chunk = chunk_index, why, "a chunk is damaged");
        }
    }

    /// A chunk was put right.
    fn repaired(&self, segment: SegmentId) {
        self.state.lock().findings.repaired(segment);
    }

    /// Some of the damaged chunks, for the master.
    fn damaged(&self) -> Vec<wire::DamagedChunk> {
        self.state.lock().findings.report()
    }

    /// How it goes.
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

    /// Works until told to stop.
    async fn run(self: Arc<Self>) {
        join(self.verify(), self.keep_house()).await;
    }

    /// Pass after pass.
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
                    tracing::error!(%error, "a scrub broke off; it goes on later");
                    due = started + RETRY_AFTER;
                }
            }
        }
    }

    /// The rate that is ordered, if a pass is, and what ends it.
    fn next_pass(&self) -> (Option<u64>, CancellationToken) {
        let state = self.state.lock();
        (state.order, state.turn.clone())
    }

    /// One that is ordered begins anew, and so does what a restart makes of it.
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
        // Otherwise another was ordered, at the latest while the place was kept.
        if !turn.is_cancelled() {
            state.order = None;
        }
        passed
    }

    fn leave(&self, generation: u32, why: &str) -> Result<(), StoreError> {
        let newest = self.store.generations().last().copied();
        if newest == Some(generation) {
            tracing::error!(generation, why, "logged cells move away from a damaged table");
            self.store.leave_generation(generation)?;
        }
        Ok(())
    }

    fn note_records(&self, why: Option<String>) {
        let advice = "the node's own records are damaged; stop it, move the folder `db` out of its directory and start \
                      it again: its chunks are rebuilt";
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
