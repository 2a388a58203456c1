//! The repair job, which rebuilds missing and damaged chunks, moves chunks off draining nodes, and restores the spread
//! over failure domains.

mod damage;
mod plan;
mod queue;
mod rebuild;
mod status;
mod survey;
#[cfg(test)]
mod tests;

use std::collections::HashSet;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_proto::ids::{NodeId, SegmentId};
use cairn_proto::{Refusal, wire};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;

use damage::{Damage, Work};
pub(super) use plan::ChunkMove;
use queue::RepairQueue;
use status::{RebuildProgress, RepairStatus};
use survey::LastSurvey;

use crate::clock::Clock;
use crate::cluster::nodes::{Nodes, PlaceStates};
use crate::cluster::scheduler::Score;
use crate::state::failure::{Failure, StateError};
use crate::state::keys;
use crate::state::ledger::Ledger;
use crate::state::{State, damaged};

/// Interval between checks of the node states and repair records.
const ROUND_INTERVAL: Duration = Duration::from_millis(500);
/// Bounds on the number of concurrent rebuilds and moves. Within them, the limit is the number of nodes.
const CONCURRENT_REPAIRS: RangeInclusive<usize> = 8..=256;
/// Maximum number of repair records examined per round.
const RECORDS_PER_ROUND: usize = 1024;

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
/// The queue is held in memory and filled by a survey of all segment records. A survey runs after an election, whenever
/// a node's current or intended state changes, and repeatedly during a drain. Holes left by commits are found through
/// their repair records.
pub struct Repair {
    ledger: Ledger,
    clock: Arc<dyn Clock>,
    nodes: Arc<Nodes>,
    settings: RepairSettings,
    /// Cached `repair_grace` setting: the time to wait for a dead node before rebuilding its chunks, as long as their
    /// segments have a spare chunk.
    grace: Mutex<Duration>,
    queue: Mutex<RepairQueue>,
    status: RepairStatus,
    last_survey: Mutex<LastSurvey>,
    /// The nodes that responded at the last scan. The lock also serializes scans and surveys.
    scanned_nodes: tokio::sync::Mutex<HashSet<NodeId>>,
    /// Wakes the job before the next round is due.
    wanted: Notify,
    /// Signals that a node's state may have changed, so that rebuilds in flight check whether they are still needed.
    nodes_changed: watch::Sender<()>,
}

impl Repair {
    /// Creates the job for a newly elected master. `grace` is the cluster's current `repair_grace`.
    pub fn new(
        ledger: Ledger,
        clock: Arc<dyn Clock>,
        nodes: Arc<Nodes>,
        settings: RepairSettings,
        grace: Duration,
    ) -> Self {
        let grace = Mutex::new(grace);
        let (queue, status, last_survey) = (Mutex::default(), RepairStatus::default(), Mutex::default());
        let (wanted, nodes_changed) = (Notify::new(), watch::Sender::new(()));
        let scanned_nodes = tokio::sync::Mutex::default();
        Self { ledger, clock, nodes, settings, grace, queue, status, last_survey, scanned_nodes, wanted, nodes_changed }
    }

    /// Returns the time to wait for a dead node before rebuilding its chunks.
    pub fn grace(&self) -> Duration {
        *self.grace.lock()
    }

    /// Refreshes the cached grace period and returns the state of every place.
    fn current_place_states(&self) -> Result<PlaceStates, StateError> {
        let grace = State(self.ledger.view()?.as_ref()).cluster_settings()?.repair_grace;
        *self.grace.lock() = grace;
        Ok(self.nodes.place_states(grace))
    }

    /// Returns the number of segments with a missing chunk: being repaired, queued, or waiting for a node to return.
    pub fn pending(&self) -> u64 {
        let queue = self.queue.lock();
        queue.count(Work::Repair) + queue.awaited()
    }

    /// Returns the repair backlog and progress.
    pub fn report(&self) -> wire::GetHealStatusResponse {
        let items = self.status.items();
        let remaining_bytes = |moved: bool| -> u64 {
            items.iter().filter(|item| item.is_move == moved).map(RebuildProgress::remaining_bytes).sum()
        };
        let (rebuilt_chunks, rebuilt_bytes) = self.status.rebuilt();
        let remaining_grace = self.nodes.shortest_remaining_grace(self.grace());
        let queue = self.queue.lock();
        wire::GetHealStatusResponse {
            pending: queue.count(Work::Repair) + queue.awaited(),
            pending_bytes: queue.due_bytes() + remaining_bytes(false),
            moving: queue.count(Work::Move),
            moving_bytes: queue.leaving_bytes() + remaining_bytes(true),
            rate_bytes_per_s: self.status.bytes_per_second(self.clock.now()),
            rebuilt_chunks,
            rebuilt_bytes,
            collection: None,
            moved_chunks: self.status.moved(),
            read_bytes: self.status.read_bytes(),
            items: items.into_iter().map(wire::HealItem::from).collect(),
            awaited: queue.awaited(),
            unreadable: queue.unreadable() as u64,
            poorly_spread: queue.count(Work::Spread) + self.nodes.spread_check().count() as u64,
            awaited_s: remaining_grace.filter(|_| queue.awaited() > 0).map(|remaining_grace| remaining_grace.as_secs()),
            ..wire::GetHealStatusResponse::default()
        }
    }

    /// Runs the job until `stop` is cancelled.
    pub async fn run(self: Arc<Self>, stop: CancellationToken) {
        let mut records_from = Bytes::from_static(keys::REPAIRS);
        let mut ticks = tokio::time::interval(ROUND_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut in_flight = JoinSet::new();
        loop {
            tokio::select! {
                () = stop.cancelled() => return,
                _ = ticks.tick() => self.scan_or_log(&mut records_from).await,
                () = self.wanted.notified() => self.scan_or_log(&mut records_from).await,
                Some(done) = in_flight.join_next() => self.record_result(done),
            }
            while in_flight.len() < self.max_concurrent_repairs()
                && let Some(segment) = self.take()
            {
                in_flight.spawn(Arc::clone(&self).repair_segment(segment));
            }
        }
    }

    async fn scan_or_log(&self, records_from: &mut Bytes) {
        self.ledger.jobs().record("scan for missing chunks", &self.scan(records_from).await);
    }

    /// Surveys all segments now, which also makes postponed repairs due again.
    pub async fn start_now(&self) -> Result<(), Failure> {
        let _scanning = self.scanned_nodes.lock().await;
        self.survey(self.current_place_states()?).await?;
        self.wanted.notify_one();
        Ok(())
    }

    /// Runs one scan and then all repairs that are ready, sequentially. Used only by tests.
    #[cfg(test)]
    pub async fn round(self: &Arc<Self>) -> Result<(), Failure> {
        self.scan(&mut Bytes::from_static(keys::REPAIRS)).await?;
        while let Some(segment) = self.take() {
            Arc::clone(self).repair_segment(segment).await?;
        }
        Ok(())
    }

    /// Returns the maximum number of chunks that are rebuilt or moved concurrently.
    fn max_concurrent_repairs(&self) -> usize {
        self.nodes.table().len().clamp(*CONCURRENT_REPAIRS.start(), *CONCURRENT_REPAIRS.end())
    }

    /// Takes the next segment from the queue. Moves may use at most half of the slots, so that a newly missing chunk
    /// does not have to wait for a move to finish.
    fn take(&self) -> Option<SegmentId> {
        if self.nodes.jobs_are_paused() {
            return None;
        }
        self.queue.lock().take(self.clock.now(), self.max_concurrent_repairs() / 2)
    }

    fn record_result(&self, done: Result<Result<(), Failure>, tokio::task::JoinError>) {
        let result = done.unwrap_or_else(|broken| Err(Refusal::NotReady { why: broken.to_string() }.into()));
        self.ledger.jobs().record("repair", &result);
    }

    /// Queues the segments that need a repair or a move. Surveys all segments if a survey is due, then checks one page
    /// of repair records at `records_from` and the known damaged chunks.
    async fn scan(&self, records_from: &mut Bytes) -> Result<(), Failure> {
        let mut scanned_nodes = self.scanned_nodes.lock().await;
        let responsive: HashSet<NodeId> = self.nodes.responsive_nodes().iter().map(|node| node.id).collect();
        // A returning node is present before it responds, so a survey may have found no target on it.
        if !responsive.is_subset(&scanned_nodes) {
            self.queue.lock().end_delays(self.clock.now());
        }
        *scanned_nodes = responsive;
        let place_states = self.current_place_states()?;
        if self.survey_is_due(&place_states) {
            self.survey(place_states).await?;
        }
        *records_from = self.queue_recorded_repairs(records_from)?;
        self.queue_damaged_chunks()?;
        self.queue_poorly_spread_commits();
        Ok(())
    }

    fn queue_poorly_spread_commits(&self) {
        // The lock keeps a report from missing the segments between the two lists.
        let (mut queue, now) = (self.queue.lock(), self.clock.now());
        for segment in self.nodes.spread_check().take() {
            queue.postpone(segment, &Damage { is_poorly_spread: true, ..Damage::default() }, now);
        }
    }

    /// Queues the segments of one page of repair records, and returns the cursor for the next page.
    fn queue_recorded_repairs(&self, start: &Bytes) -> Result<Bytes, StateError> {
        let view = self.ledger.view()?;
        let state = State(view.as_ref());
        let page = state.page(keys::REPAIRS, start, RECORDS_PER_ROUND)?;
        let now = self.clock.now();
        for (key, _) in &page {
            let id =
                keys::parse_id(keys::REPAIRS, key).ok_or_else(|| damaged(key, &"invalid segment id in the key"))?;
            let id = SegmentId::from_bytes(id);
            if self.queue.lock().has(id) {
                continue;
            }
            let damage =
                state.segment(id)?.and_then(|found| Damage::of(&found.record, |place| self.place_state(place)));
            // Queue an undamaged segment too: the repair attempt deletes its stale record.
            self.queue.lock().push(id, &damage.unwrap_or_default(), now);
        }
        let last = page.last().filter(|_| page.len() == RECORDS_PER_ROUND);
        Ok(last.map_or_else(|| Bytes::from_static(keys::REPAIRS), |(key, _)| keys::successor(key)))
    }
}
