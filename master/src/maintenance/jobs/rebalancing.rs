//! Moves chunks from fuller nodes to emptier ones while no repair or drain is in progress.

mod balance;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use cairn_proto::ids::SegmentId;
use cairn_proto::wire;
use cairn_proto::wire::NodeState;
use parking_lot::Mutex;
use tokio::time::Instant;
use tonic::async_trait;

use balance::{Balance, NodeFill};

use super::repair::{ChunkMove, Repair};
use crate::clock::Clock;
use crate::cluster::context::Context;
use crate::maintenance::countdown::Countdown;
use crate::state::failure::{Failure, StateError};
use crate::state::job::{Job, JobSpec};
use crate::state::keys;
use crate::state::records::RebalanceRecord;
use crate::state::totals::SegmentSet;
use crate::state::{State, encode};
use crate::store::StoreSession;

/// Maximum interval between rebalancing rounds.
const ROUND_INTERVAL: Duration = Duration::from_secs(1);
/// Pause after a page without a move, as a multiple of the time for which it was examined.
const SEARCH_PAUSE_FACTOR: u32 = 10;
/// Number of segments examined per round and node, and the maximum per round.
const SEGMENTS_PER_NODE: usize = 256;
const SEGMENTS_PER_ROUND: usize = 16_384;
/// Bytes moved per round and node, so that more urgent work does not wait long. A larger chunk counts as this size.
const BYTES_PER_NODE: u64 = 16 << 20;
/// Interval between checks of the fill levels while no pass is running.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// Pause after a pass whose moves all failed.
const NO_PROGRESS_PAUSE: Duration = Duration::from_mins(5);

/// The rebalancing job. It derives its moves from the metadata and keeps only the progress of the current pass in
/// memory.
pub(crate) struct Rebalancing {
    context: Context,
    repair: Arc<Repair>,
    pass: Mutex<RebalancingPass>,
    countdown: Countdown,
    /// Whether the last round gave way to repairs or drains.
    has_yielded: AtomicBool,
}

/// The state of the current pass over all segments.
#[derive(Debug, Clone, PartialEq, Eq)]
enum RebalancingPass {
    /// No pass starts before `until`, nor while the nodes are as in `stuck`, for which a pass has found no move.
    Paused { until: Instant, stuck: Option<Balance> },
    /// A pass is running and continues after the segment `after`.
    Running { after: Option<SegmentId>, has_chosen: bool, has_moved: bool },
}

/// The moves chosen from one page of segments.
struct ChosenMoves {
    chosen: Vec<(SegmentId, ChunkMove)>,
    /// Cursor for the next page, or `None` at the end.
    next: Option<SegmentId>,
}

impl Rebalancing {
    /// Creates the job for a newly elected master.
    pub(crate) fn new(context: Context, repair: Arc<Repair>) -> Self {
        let pass = Mutex::new(RebalancingPass::Paused { until: context.clock.now(), stuck: None });
        Self { context, repair, pass, countdown: Countdown::default(), has_yielded: AtomicBool::new(false) }
    }

    fn position(&self) -> Option<SegmentId> {
        if let RebalancingPass::Running { after, .. } = *self.pass.lock() { after } else { None }
    }

    /// Returns true if an administrator has stopped rebalancing.
    pub(crate) fn is_stopped(&self) -> Result<bool, StateError> {
        let view = self.context.ledger.view()?;
        let record = State(view.as_ref()).message::<RebalanceRecord>(keys::REBALANCING)?;
        Ok(record.is_some_and(|found| found.record.stopped))
    }

    /// Stops or resumes rebalancing. Moves in flight run to completion.
    pub(crate) async fn set_stopped(&self, stopped: bool) -> Result<(), Failure> {
        let plan = |session: &mut StoreSession| {
            session.put(Bytes::from_static(keys::REBALANCING), encode(&RebalanceRecord { stopped }));
            Ok(())
        };
        self.context.ledger.transact(plan).await?;
        *self.pass.lock() = RebalancingPass::Paused { until: self.context.clock.now(), stuck: None };
        Ok(())
    }

    /// Returns the rebalancing status.
    pub(crate) fn report(&self) -> Result<wire::GetRebalanceResponse, StateError> {
        let (stopped, balance) = (self.is_stopped()?, self.balance()?);
        let running = !stopped && matches!(*self.pass.lock(), RebalancingPass::Running { .. });
        let remaining = balance.as_ref().filter(|_| running).map(Balance::remaining_bytes);
        let is_delayed =
            |balance: Balance| (running || balance.needs_rebalancing()) && self.has_yielded.load(Ordering::Relaxed);
        Ok(wire::GetRebalanceResponse {
            stopped,
            running,
            moved_chunks: self.repair.report().moved_chunks,
            remaining_bytes: remaining.unwrap_or(0),
            eta_s: remaining.and_then(|bytes| self.countdown.record(self.context.clock.now(), bytes)),
            waiting: !stopped && balance.is_none_or(is_delayed),
        })
    }

    /// Chooses and executes the moves for one page of segments. Returns the number of chunks moved. Passes repeat until
    /// the nodes are balanced or nothing can be moved.
    pub(crate) async fn round(&self) -> Result<usize, Failure> {
        let now = self.context.clock.now();
        let is_paused = matches!(*self.pass.lock(), RebalancingPass::Paused { until, .. } if now < until);
        let yields = !self.repair.is_idle();
        self.has_yielded.store(yields, Ordering::Relaxed);
        if is_paused || yields || self.is_stopped()? {
            return Ok(0);
        }
        let Some(balance) = self.balance()? else { return Ok(0) };
        let pass = self.pass.lock().update(&balance, now);
        let RebalancingPass::Running { after, has_chosen, has_moved } = pass else { return Ok(0) };
        self.countdown.record(now, balance.remaining_bytes());
        let (planned, nodes) = (balance.clone(), self.context.nodes.table().len());
        let choosing = self.context.ledger.scan(0, move |state| Ok(choose(state, planned, after, nodes)?));
        let ChosenMoves { chosen, next } = choosing.await?;
        let has_chosen = has_chosen || !chosen.is_empty();
        let moved = self.repair.move_chunks(chosen).await;
        let has_moved = has_moved || matches!(moved, Ok(1..));
        *self.pass.lock() = match next {
            Some(_) => RebalancingPass::Running { after: next, has_chosen, has_moved },
            None if has_moved => RebalancingPass::START,
            None if has_chosen => RebalancingPass::Paused { until: now + NO_PROGRESS_PAUSE, stuck: None },
            None => RebalancingPass::Paused { until: now + CHECK_INTERVAL, stuck: Some(balance) },
        };
        moved
    }

    /// Returns the fill level of each active node, or `None` while the totals are being built.
    fn balance(&self) -> Result<Option<Balance>, StateError> {
        let Some(totals) = State(self.context.ledger.view()?.as_ref()).totals()? else { return Ok(None) };
        let active =
            self.context.nodes.members_with_state().into_iter().filter(|(_, state)| *state == NodeState::Active);
        let mut places: Vec<_> = active.map(|(member, _)| member.place()).collect();
        let nodes = self.context.nodes.candidates().0.into_iter().filter_map(|candidate| {
            let position = places.iter().position(|place| place.node == candidate.node)?;
            let place = places.swap_remove(position);
            Some(NodeFill { place, held_bytes: totals.at(place).bytes, candidate })
        });
        Ok(Some(Balance::new(nodes)))
    }
}

#[async_trait]
impl Job for Arc<Rebalancing> {
    fn spec(&self) -> JobSpec {
        JobSpec::new("rebalancing", ROUND_INTERVAL)
    }

    async fn work(&mut self) -> Result<Duration, Failure> {
        let (start, before) = (self.context.clock.now(), self.position());
        Ok(match self.round().await? {
            0 if self.position() == before => ROUND_INTERVAL,
            0 => ROUND_INTERVAL.min(self.context.clock.now().duration_since(start) * SEARCH_PAUSE_FACTOR),
            _ => Duration::ZERO,
        })
    }
}

impl RebalancingPass {
    const START: Self = Self::Running { after: None, has_chosen: false, has_moved: false };

    /// Starts or ends the pass as `balance` requires, and returns the new state.
    fn update(&mut self, balance: &Balance, now: Instant) -> Self {
        let is_new = |stuck: &Balance| balance.differs_from(stuck);
        match self {
            Self::Paused { stuck, .. } if balance.needs_rebalancing() && stuck.as_ref().is_none_or(is_new) => {
                *self = Self::START;
            }
            Self::Paused { until, .. } => *until = now + CHECK_INTERVAL,
            Self::Running { .. } if balance.is_balanced() => {
                *self = Self::Paused { until: now + CHECK_INTERVAL, stuck: None };
            }
            Self::Running { .. } => {}
        }
        self.clone()
    }
}

/// Chooses the moves for the page of segments that follows `after`, in a cluster of `nodes`.
fn choose(
    state: &State<'_>,
    mut balance: Balance,
    after: Option<SegmentId>,
    nodes: usize,
) -> Result<ChosenMoves, StateError> {
    let page = state.segments_in(&SegmentSet::All, after, SEGMENTS_PER_ROUND.min(nodes * SEGMENTS_PER_NODE))?;
    let (mut chosen, mut bytes) = (Vec::new(), 0);
    for segment in page.segments.into_iter().filter(|segment| segment.contents.is_none()) {
        let segment = state.with_held_sizes(segment)?;
        if let Some(best) = balance.choose(&segment) {
            balance.apply_move(&best);
            bytes += best.length_bytes.min(BYTES_PER_NODE);
            chosen.push((segment.id, best));
        }
        if bytes >= nodes as u64 * BYTES_PER_NODE {
            return Ok(ChosenMoves { chosen, next: Some(segment.id) });
        }
    }
    Ok(ChosenMoves { chosen, next: page.next })
}
