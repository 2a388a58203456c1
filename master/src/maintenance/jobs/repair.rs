//! The repair job, which rebuilds missing and damaged chunks, moves chunks off draining nodes, and restores the spread
//! over failure domains.

mod damage;
mod in_place;
mod places;
mod plan;
mod queue;
mod rebuild;
mod search;
mod status;
mod survey;
#[cfg(test)]
mod tests;
mod transfer;

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use cairn_proto::{Refusal, wire};
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tonic::async_trait;

use damage::{Damage, Work};
use places::Places;
pub(super) use plan::ChunkMove;
use queue::{Batch, RepairQueue};
use status::{RebuildProgress, RepairStatus};
use survey::{LastSurvey, Scanner};

use crate::clock::Clock;
use crate::cluster::context::Context;
use crate::cluster::nodes::PlaceStates;
use crate::cluster::scheduler::Score;
use crate::state::State;
use crate::state::failure::{Failure, StateError};
use crate::state::job::{Job, JobSpec};

/// Interval between checks of the node states and repair records.
const ROUND_INTERVAL: Duration = Duration::from_millis(500);
/// Bounds on the number of concurrent batches. Within them, the limit is the number of nodes.
const CONCURRENT_BATCHES: RangeInclusive<usize> = 8..=256;
/// Maximum number of segments in the commands in flight, behind which the command of a client may have to wait.
const PROPOSED_SEGMENTS_LIMIT: usize = 256;

/// Settings of the repair job.
#[derive(Debug, Clone, Copy)]
pub struct RepairSettings {
    /// Limit on the combined read rate of all repairs. With 0, only the nodes' own limits apply.
    pub bytes_per_second: u64,
    /// The policy for choosing among target nodes that give an equal spread over failure domains.
    pub score: Score,
}

/// The repair job of the elected master.
///
/// The queue is held in memory and filled by a survey of the node index. A survey runs after an election, whenever
/// a node's current or intended state changes, and repeatedly during a drain. Holes left by commits are found through
/// their repair records.
pub(crate) struct Repair {
    pub(crate) context: Context,
    settings: RepairSettings,
    /// Cached `repair_grace` setting: the time to wait for a dead node before rebuilding its chunks, as long as their
    /// segments have a spare chunk.
    grace: Mutex<Duration>,
    queue: Mutex<RepairQueue>,
    status: RepairStatus,
    last_survey: Mutex<LastSurvey>,
    scanner: tokio::sync::Mutex<Scanner>,
    /// Enforces `PROPOSED_SEGMENTS_LIMIT`.
    proposals: Semaphore,
    /// Wakes the job before the next round is due.
    wanted: Notify,
    /// Signals that a node's state may have changed, so that rebuilds in flight check whether they are still needed.
    nodes_changed: watch::Sender<()>,
}

impl Repair {
    /// Creates the job for a newly elected master. `grace` is the cluster's current `repair_grace`.
    pub(crate) fn new(context: Context, settings: RepairSettings, grace: Duration) -> Self {
        let grace = Mutex::new(grace);
        let (queue, status, last_survey) = (Mutex::default(), RepairStatus::default(), Mutex::default());
        let (wanted, nodes_changed) = (Notify::new(), watch::Sender::new(()));
        let (scanner, proposals) = (Scanner::new(&context.ledger).into(), Semaphore::new(PROPOSED_SEGMENTS_LIMIT));
        Self { context, settings, grace, queue, status, last_survey, scanner, proposals, wanted, nodes_changed }
    }

    /// Returns the time to wait for a dead node before rebuilding its chunks.
    pub(crate) fn grace(&self) -> Duration {
        *self.grace.lock()
    }

    /// Refreshes the cached grace period and returns the state of every place.
    fn current_place_states(&self) -> Result<PlaceStates, StateError> {
        let grace = State(self.context.ledger.view()?.as_ref()).cluster_settings()?.repair_grace;
        *self.grace.lock() = grace;
        Ok(self.context.nodes.place_states(grace))
    }

    fn places(&self) -> Places<'_> {
        Places::new(&self.context.nodes, self.grace(), self.settings.score)
    }

    /// Returns the number of segments with a missing chunk: being repaired, queued, or waiting for a node to return.
    pub(crate) fn pending(&self) -> u64 {
        self.queue.lock().counts().pending
    }

    /// Returns true if no chunk is missing, no work is queued or in flight, and background jobs are not paused.
    pub(crate) fn is_idle(&self) -> bool {
        let queue = self.queue.lock();
        queue.is_idle() && queue.counts().awaited == 0 && !self.context.nodes.jobs_are_paused()
    }

    /// Returns the repair backlog and progress.
    pub(crate) fn report(&self) -> wire::GetHealStatusResponse {
        let (items, rate) = (self.status.items(), self.status.rate(self.context.clock.now()));
        let written_bytes = |moved: bool| -> u64 {
            items.iter().filter(|item| item.is_move == moved).map(RebuildProgress::written_bytes).sum()
        };
        let remaining_grace = self.context.nodes.shortest_remaining_grace(self.grace());
        let queue = self.queue.lock();
        let (counts, counting) = (queue.counts(), queue.is_counting());
        let (rebuilt_chunks, rebuilt_bytes) = self.status.rebuilt();
        let pending_bytes = counts.due_bytes.saturating_sub(written_bytes(false));
        let moving_bytes = counts.leaving_bytes.saturating_sub(written_bytes(true));
        let left_bytes = (pending_bytes + moving_bytes).saturating_sub(counts.unreadable_bytes);
        wire::GetHealStatusResponse {
            pending: counts.pending,
            pending_bytes,
            moving: counts.moving,
            moving_bytes,
            rate_bytes_per_s: rate.bytes,
            rate_chunks_per_s: rate.chunks,
            eta_s: rate.seconds_for(left_bytes).filter(|_| queue.batches() > 0 && !counting),
            counting,
            rebuilt_chunks,
            rebuilt_bytes,
            moved_chunks: self.status.moved(),
            read_bytes: self.status.read_bytes(),
            items: items.into_iter().map(wire::HealItem::from).collect(),
            awaited: counts.awaited,
            unreadable: counts.unreadable,
            poorly_spread: counts.poorly_spread + self.context.nodes.spread_check().count() as u64,
            unmovable: counts.unmovable,
            awaited_s: remaining_grace.filter(|_| counts.awaited > 0).map(|remaining_grace| remaining_grace.as_secs()),
            collection: None,
        }
    }

    /// Creates the job that scans for work and starts the repairs.
    pub(crate) fn job(self: Arc<Self>) -> impl Job {
        RepairJob { repair: self, next_scan: Instant::now(), in_flight: JoinSet::new() }
    }

    /// Runs one scan and then all repairs that are ready, sequentially. Used only by tests.
    #[cfg(test)]
    pub(crate) async fn round(self: &Arc<Self>) -> Result<(), Failure> {
        self.scan().await?;
        loop {
            while self.read_pages().await? {}
            let Some(batch) = self.take() else { return Ok(()) };
            Arc::clone(self).repair_batch(batch).await?;
        }
    }

    /// Returns the maximum number of concurrent batches.
    fn slots(&self) -> usize {
        self.context.nodes.table().len().clamp(*CONCURRENT_BATCHES.start(), *CONCURRENT_BATCHES.end())
    }

    fn take(&self) -> Option<Batch> {
        if self.context.nodes.jobs_are_paused() {
            return None;
        }
        self.queue.lock().take(self.context.clock.now(), self.slots())
    }

    fn record_result(&self, done: Result<Result<(), Failure>, tokio::task::JoinError>) {
        let result = done.unwrap_or_else(|broken| Err(Refusal::NotReady { why: broken.to_string() }.into()));
        self.context.ledger.jobs().record("repair", &result);
    }
}

struct RepairJob {
    repair: Arc<Repair>,
    next_scan: Instant,
    in_flight: JoinSet<Result<(), Failure>>,
}

#[async_trait]
impl Job for RepairJob {
    fn spec(&self) -> JobSpec {
        JobSpec::new("search of the node index", ROUND_INTERVAL)
    }

    async fn work(&mut self) -> Result<Duration, Failure> {
        let repair = &self.repair;
        if Instant::now() >= self.next_scan {
            self.next_scan = Instant::now() + ROUND_INTERVAL;
            repair.context.ledger.jobs().record("scan for missing chunks", &repair.scan().await);
        }
        let is_reading = repair.read_pages().await;
        // Take all batches before any starts, because their number determines their shares of the bandwidth.
        for batch in std::iter::from_fn(|| repair.take()).collect::<Vec<_>>() {
            self.in_flight.spawn(Arc::clone(repair).repair_batch(batch));
        }
        Ok(if is_reading? { Duration::ZERO } else { self.next_scan.saturating_duration_since(Instant::now()) })
    }

    async fn wake(&mut self) {
        tokio::select! {
            () = self.repair.wanted.notified() => self.next_scan = Instant::now(),
            Some(done) = self.in_flight.join_next() => self.repair.record_result(done),
        }
    }
}
