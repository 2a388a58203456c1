//! Moves chunks from fuller nodes to emptier ones while no repair or drain is in progress.

mod balance;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_proto::ids::SegmentId;
use cairn_proto::wire;
use cairn_proto::wire::NodeState;
use futures_util::StreamExt;
use futures_util::stream;
use parking_lot::Mutex;
use tokio::time::{Instant, MissedTickBehavior};
use tokio_util::sync::CancellationToken;

use balance::{Balance, NodeFill, ReportedFills};

use super::repair::{ChunkMove, Repair};
use crate::clock::Clock;
use crate::cluster::nodes::Nodes;
use crate::cluster::status::Holdings;
use crate::state::failure::{Failure, StateError};
use crate::state::keys;
use crate::state::ledger::{Ledger, stopping};
use crate::state::records::RebalanceRecord;
use crate::state::{State, decode_segment, encode};
use crate::store::StoreSession;

/// Interval between rebalancing rounds.
const ROUND_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of chunks moved per round, so that more urgent work does not wait long.
const MOVES_PER_ROUND: usize = 32;
/// Maximum number of concurrent moves.
const MAX_CONCURRENT_MOVES: usize = 2;
/// Maximum number of segments examined per round.
const SEGMENTS_PER_ROUND: usize = 1024;
/// Minimum interval between scans of the nodes' fill levels. Each scan reads every segment record.
const SCAN_INTERVAL: Duration = Duration::from_secs(10);
/// Interval between scans while the nodes report no change. A commit can change the records without changing any
/// report.
const QUIET_SCAN_INTERVAL: Duration = Duration::from_mins(10);
/// Minimum pause after a scan, as a multiple of the scan's duration.
const SCAN_PAUSE_FACTOR: u32 = 20;
/// Pause after a pass over all segments that moved nothing although the nodes are unbalanced.
const NO_PROGRESS_PAUSE: Duration = Duration::from_mins(5);

/// The rebalancing job. It derives its moves from the metadata and keeps only the progress of the current pass in
/// memory.
pub(crate) struct Rebalancing {
    ledger: Ledger,
    clock: Arc<dyn Clock>,
    nodes: Arc<Nodes>,
    repair: Arc<Repair>,
    pass: Mutex<RebalancingPass>,
}

/// The state of the current pass over all segments.
#[derive(Debug, Clone, PartialEq, Eq)]
enum RebalancingPass {
    /// No pass is running, and none starts before `until`.
    Paused { until: Option<Instant> },
    /// The last scan found the nodes balanced.
    Balanced(LastScan),
    /// A pass is running and continues at the key `from`.
    Running { from: Bytes, balance: Balance, has_moved: bool },
}

/// The time and duration of the last scan, and the fill levels that the nodes reported then.
#[derive(Debug, Clone, PartialEq, Eq)]
struct LastScan {
    ended: Instant,
    took: Duration,
    reported: ReportedFills,
}

impl LastScan {
    fn is_outdated(&self, reported: &ReportedFills, now: Instant) -> bool {
        let interval = if reported.differ_from(&self.reported) { SCAN_INTERVAL } else { QUIET_SCAN_INTERVAL };
        now >= self.ended + interval.max(SCAN_PAUSE_FACTOR * self.took)
    }
}

/// The moves chosen from one page of segments.
struct ChosenMoves {
    chosen: Vec<(SegmentId, ChunkMove)>,
    /// Cursor for the next page, or `None` at the end.
    next: Option<Bytes>,
}

impl Rebalancing {
    /// Creates the job for a newly elected master.
    pub(crate) fn new(ledger: Ledger, clock: Arc<dyn Clock>, nodes: Arc<Nodes>, repair: Arc<Repair>) -> Self {
        Self { ledger, clock, nodes, repair, pass: Mutex::new(RebalancingPass::Paused { until: None }) }
    }

    /// Runs the job until `stop` is cancelled.
    pub(crate) async fn run(self: Arc<Self>, stop: CancellationToken) {
        let mut ticks = tokio::time::interval(ROUND_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                () = stop.cancelled() => return,
                _ = ticks.tick() => {}
            }
            loop {
                let result = self.round().await;
                self.ledger.jobs().record("rebalancing", &result);
                match result {
                    Ok(0) | Err(_) => break,
                    Ok(moved) => tracing::debug!(moved, "moved chunks to emptier nodes"),
                }
            }
        }
    }

    /// Returns true if an administrator has stopped rebalancing.
    pub(crate) fn is_stopped(&self) -> Result<bool, StateError> {
        let view = self.ledger.view()?;
        let record = State(view.as_ref()).message::<RebalanceRecord>(keys::REBALANCING)?;
        Ok(record.is_some_and(|found| found.record.stopped))
    }

    /// Stops or resumes rebalancing. Moves in flight run to completion.
    pub(crate) async fn set_stopped(&self, stopped: bool) -> Result<(), Failure> {
        let plan = |session: &mut StoreSession| {
            session.put(Bytes::from_static(keys::REBALANCING), encode(&RebalanceRecord { stopped }));
            Ok(())
        };
        self.ledger.transact(plan).await?;
        *self.pass.lock() = RebalancingPass::Paused { until: None };
        Ok(())
    }

    /// Returns the rebalancing status.
    pub(crate) fn report(&self) -> Result<wire::GetRebalanceResponse, StateError> {
        let is_running = matches!(*self.pass.lock(), RebalancingPass::Running { .. });
        let moved_chunks = self.repair.report().moved_chunks;
        Ok(wire::GetRebalanceResponse {
            stopped: self.is_stopped()?,
            running: is_running,
            moved_chunks,
            ..Default::default()
        })
    }

    /// Chooses and executes the moves for one page of segments. Returns the number of chunks moved.
    pub(crate) async fn round(&self) -> Result<usize, Failure> {
        if !self.repair.is_idle() || self.is_stopped()? {
            return Ok(0);
        }
        let now = self.clock.now();
        let pass = self.pass.lock().clone();
        let (from, mut balance, has_moved) = match pass {
            RebalancingPass::Paused { until } if until.is_some_and(|until| now < until) => return Ok(0),
            RebalancingPass::Balanced(last) if !last.is_outdated(&self.reported_fills(), now) => return Ok(0),
            RebalancingPass::Paused { .. } | RebalancingPass::Balanced(_) => {
                let (balance, scan) = self.scan().await?;
                if !balance.needs_rebalancing() {
                    *self.pass.lock() = RebalancingPass::Balanced(scan);
                    return Ok(0);
                }
                (Bytes::from_static(keys::SEGMENTS), balance, false)
            }
            RebalancingPass::Running { from, balance, has_moved } => (from, balance, has_moved),
        };
        let ChosenMoves { chosen, next } = self.choose(&mut balance, &from)?;
        let moved = self.execute_moves(chosen).await;
        let has_moved = has_moved || moved.iter().any(|moved| matches!(moved, Ok(true)));
        let next = match next {
            Some(from) => RebalancingPass::Running { from, balance, has_moved },
            None => self.next_pass(has_moved, now).await?,
        };
        *self.pass.lock() = next;
        let moved: Vec<bool> = moved.into_iter().collect::<Result<_, _>>()?;
        Ok(moved.into_iter().filter(|moved| *moved).count())
    }

    /// Returns the state that follows a completed pass. Passes repeat with fresh fill levels until the nodes are
    /// balanced or nothing can be moved.
    async fn next_pass(&self, has_moved: bool, now: Instant) -> Result<RebalancingPass, Failure> {
        let (balance, scan) = self.scan().await?;
        Ok(match has_moved {
            _ if balance.is_balanced() => RebalancingPass::Balanced(scan),
            true => RebalancingPass::Running { from: Bytes::from_static(keys::SEGMENTS), balance, has_moved: false },
            false => RebalancingPass::Paused { until: Some(now + NO_PROGRESS_PAUSE) },
        })
    }

    async fn scan(&self) -> Result<(Balance, LastScan), Failure> {
        // Read the reports first, so that a change during the scan triggers the next scan.
        let (begun, reported) = (self.clock.now(), self.reported_fills());
        let balance = self.balance().await?;
        let ended = self.clock.now();
        Ok((balance, LastScan { ended, took: ended.duration_since(begun), reported }))
    }

    fn reported_fills(&self) -> ReportedFills {
        ReportedFills::of(&self.nodes.candidates().0)
    }

    async fn execute_moves(&self, chosen: Vec<(SegmentId, ChunkMove)>) -> Vec<Result<bool, Failure>> {
        let moving = chosen.into_iter().map(|(segment, wanted)| self.repair.move_chunk(segment, wanted));
        stream::iter(moving).buffer_unordered(MAX_CONCURRENT_MOVES).collect().await
    }

    /// Computes the fill level of each active node from the segment records.
    async fn balance(&self) -> Result<Balance, Failure> {
        let view = self.ledger.view()?;
        let counting = tokio::task::spawn_blocking(move || Holdings::read(&State(view.as_ref())));
        let stopped = |_| stopping();
        let holdings = counting.await.map_err(stopped)??;
        let active = self.nodes.members_with_state().into_iter().filter(|(_, state)| *state == NodeState::Active);
        let mut places: Vec<_> = active.map(|(member, _)| member.place()).collect();
        let nodes = self.nodes.candidates().0.into_iter().filter_map(|candidate| {
            let position = places.iter().position(|place| place.node == candidate.node)?;
            let place = places.swap_remove(position);
            Some(NodeFill { place, held_bytes: holdings.at(place).bytes, candidate })
        });
        Ok(Balance::new(nodes.collect::<Vec<_>>()))
    }

    /// Chooses the moves for one page of segments.
    fn choose(&self, balance: &mut Balance, from: &Bytes) -> Result<ChosenMoves, StateError> {
        let view = self.ledger.view()?;
        let page = State(view.as_ref()).page(keys::SEGMENTS, from, SEGMENTS_PER_ROUND)?;
        let mut chosen = Vec::new();
        for (key, found) in &page {
            let segment = State(view.as_ref()).with_held_sizes(decode_segment(key, &found.record)?)?;
            if let Some(best) = balance.choose(&segment) {
                balance.apply_move(&best);
                chosen.push((segment.id, best));
            }
            if chosen.len() == MOVES_PER_ROUND {
                return Ok(ChosenMoves { chosen, next: Some(keys::successor(key)) });
            }
        }
        let last = page.last().filter(|_| page.len() == SEGMENTS_PER_ROUND);
        Ok(ChosenMoves { chosen, next: last.map(|(key, _)| keys::successor(key)) })
    }
}
