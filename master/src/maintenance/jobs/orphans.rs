//! The orphan sweep, which compares the nodes' inventories with the metadata. It corrects the places of chunks that
//! have moved, reports absent chunks to the repair job, and marks orphans as garbage.
//!
//! Orphan detection does not depend on clocks: the records are read after the node has listed its chunks, and the
//! command applies only if they are unchanged. While the metadata is an older copy, the sweep runs without pause and
//! marks nothing as garbage.

mod absent_chunks;
mod findings;
#[cfg(test)]
mod model;
mod sweep_plan;
mod swept_nodes;
#[cfg(test)]
mod tests;
mod trims;

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use cairn_proto::ids::{NodeId, SegmentId};
use cairn_proto::records::{ChunkPlace, Node};
use fail::fail_point;
use futures_util::future::join_all;
use tokio::sync::Notify;
use tonic::async_trait;

use sweep_plan::{SweepPass, SweepPlan};
use swept_nodes::SweptNodes;

use super::Repair;
use crate::clock::{Clock, WallClock};
use crate::cluster::context::Context;
use crate::cluster::nodes::Absence;
use crate::maintenance::inventory::{Claim, ListedChunk, ListedPage, classify_chunk, list_page};
use crate::state::failure::{Failure, StateError};
use crate::state::garbage::add_garbage;
use crate::state::job::{Job, JobSpec};
use crate::state::keys;
use crate::state::lineage::add_reviewed;
use crate::state::records::SweepRecord;
use crate::state::{State, damaged, encode};
use crate::store::{Command, StoreSession};

/// Interval between rounds, unless the sweep is urgent.
const ROUND_INTERVAL: Duration = Duration::from_millis(500);
/// Delay before unreadable progress is loaded again.
const LOAD_RETRY_DELAY: Duration = Duration::from_secs(10);
/// Maximum number of chunks listed per round, summed over all nodes of a pass.
const CHUNKS_PER_ROUND: u32 = 8_192;
/// Maximum number of orphans that one command marks as garbage.
const ORPHANS_PER_COMMAND: usize = 128;
/// Interval between passes over an unreviewed node that has orphans, which may have been adopted in the meantime.
const REVIEW_INTERVAL: Duration = Duration::from_mins(1);

/// The orphan sweep job. Each round compares one range of segment ids for all nodes of a pass, so that the records of
/// that range are read only once.
pub(crate) struct OrphanSweep {
    context: Context,
    repair: Arc<Repair>,
    requested: Arc<Notify>,
    period: Duration,
    mode: Mode,
    plan: SweepPlan,
    /// The time at which each node was last swept, and the stored results.
    swept_at_ms: HashMap<NodeId, u64>,
    recorded: SweptNodes,
    /// Whether the metadata was an older copy in the previous round.
    was_older: bool,
    /// Whether an orphan was retained because of an unreviewed node.
    has_retained: bool,
    /// Nodes whose current pass has found a chunk that may be adopted, or has missed a device.
    with_adoptable: HashSet<NodeId>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    /// The stored progress has not been read yet.
    Loading,
    Routine,
    /// Rounds run without pause while a node is due.
    Urgent,
}

/// One node's chunks within the segment range of a round.
struct NodeChunks {
    node: Node,
    chunks: Vec<ListedChunk>,
    /// Whether an offline device may hold further chunks.
    is_partial: bool,
}

/// The segment ids covered by one round. `after` is exclusive, `through` is inclusive, and `None` is unbounded.
#[derive(Debug, Clone, Copy)]
struct SegmentRange {
    after: Option<SegmentId>,
    through: Option<SegmentId>,
}

impl NodeChunks {
    fn place(&self) -> ChunkPlace {
        ChunkPlace { node: self.node.id, incarnation: self.node.incarnation }
    }
}

impl SegmentRange {
    fn ends_before(self, segment: SegmentId) -> bool {
        self.through.is_some_and(|last| last < segment)
    }
}

impl OrphanSweep {
    /// Creates the job. Each notification on `requested` starts an immediate sweep of all nodes.
    pub(crate) fn new(context: Context, repair: Arc<Repair>, period: Duration, requested: Arc<Notify>) -> Self {
        Self {
            context,
            repair,
            requested,
            period,
            mode: Mode::Loading,
            plan: SweepPlan::new(period),
            was_older: false,
            has_retained: false,
            with_adoptable: HashSet::new(),
            swept_at_ms: HashMap::new(),
            recorded: SweptNodes::default(),
        }
    }

    /// Resumes from the position that the previous master recorded.
    fn load(&mut self) -> Result<(), StateError> {
        let view = self.context.ledger.view()?;
        let state = State(view.as_ref());
        let recorded = state.message::<SweepRecord>(keys::ORPHAN_SWEEP)?;
        let unreviewed = self.context.nodes.unreviewed(&state)?;
        let swept = state.message::<SweptNodes>(keys::SWEPT_NODES)?;
        // A master that did not maintain the totals did not maintain the results either.
        let has_results = swept.is_some() && state.has_totals()?;
        self.recorded = swept.map_or_default(|found| found.record);
        if has_results {
            self.resume_swept();
        }
        if let Some(recorded) = recorded {
            self.resume_from(&recorded.record, has_results)?;
        }
        // Only a sweep ends a doubt. The previous master may have swept a boot that the node's record did not have yet.
        for node in self.context.nodes.nodes_in_doubt() {
            self.plan.reschedule_by(node, self.context.clock.now());
        }
        // A node counts as reviewed only after a single master has compared its whole inventory.
        for node in unreviewed {
            self.plan.make_due(node.id);
        }
        self.mode = Mode::Routine;
        Ok(())
    }

    /// Restores the recorded pass. Unless the state `has_results`, nodes with lower ids count as swept.
    fn resume_from(&mut self, record: &SweepRecord, has_results: bool) -> Result<(), StateError> {
        let invalid = |error| damaged(keys::ORPHAN_SWEEP, &error);
        let ids = std::iter::once(&record.node).chain(&record.further_nodes).map(|id| NodeId::from_wire(id));
        let ids = ids.collect::<Result<Vec<_>, _>>().map_err(invalid)?;
        let after = SegmentId::from_wire_opt(&record.after).map_err(invalid)?;
        let (now, mut nodes) = (self.context.clock.now(), Vec::new());
        for member in self.context.nodes.table().all() {
            if ids.contains(&member.node.id) {
                nodes.push(member.node.clone());
            } else if !has_results && member.node.id < ids[0] {
                self.plan.mark_swept(&member.node, now);
            }
        }
        if after.is_some() {
            self.plan.set_position(&SweepPass { nodes, after });
        }
        Ok(())
    }

    fn restart(&mut self) {
        self.plan.restart();
        self.has_retained = false;
    }

    /// Restarts the sweep when the metadata turns out to be an older copy, or when retained orphans may be deleted.
    fn follow_recovery(&mut self) -> Result<(), StateError> {
        let is_older = self.context.nodes.commands().guard().is_older();
        if is_older && !self.was_older {
            self.context.nodes.reset_compared();
            self.restart();
        }
        self.was_older = is_older;
        if self.has_retained && !self.context.nodes.retains_orphans(&State(self.context.ledger.view()?.as_ref()))? {
            self.restart();
        }
        Ok(())
    }

    /// Sweeps one range of segments on all nodes of the current pass. Returns false if no node is due.
    pub(crate) async fn round(&mut self) -> Result<bool, Failure> {
        if self.mode == Mode::Loading {
            self.load()?;
        }
        for node in self.context.nodes.take_nodes_to_sweep() {
            self.plan.make_due(node);
        }
        self.follow_recovery()?;
        if !self.context.nodes.is_first_round_done() {
            return Ok(false);
        }
        let swept = self.sweep_range().await;
        self.record_swept().await.and(swept)
    }

    async fn sweep_range(&mut self) -> Result<bool, Failure> {
        let Some(pass) = self.next_pass() else { return Ok(false) };
        let (range, listed) = self.list(pass).await;
        if listed.is_empty() {
            return Ok(true);
        }
        let findings = self.examine(&listed).await?;
        self.relocate(&findings).await?;
        self.find_absent(range, &listed).await?;
        for (listed, found) in listed.iter().zip(&findings) {
            self.reconcile_trims(listed, &found.other_trims).await?;
            if range.after.is_none() {
                self.with_adoptable.remove(&listed.node.id);
            }
            if found.has_unknown || listed.is_partial {
                self.with_adoptable.insert(listed.node.id);
            }
            if !found.orphans.is_empty() {
                fail_point!("orphans-found");
                self.has_retained |= self.mark_as_garbage(listed, &found.orphans).await?;
                fail_point!("orphans-condemned");
            }
        }
        let nodes: Vec<Node> = listed.into_iter().map(|listed| listed.node).collect();
        match range.through {
            Some(_) => self.plan.set_position(&SweepPass { nodes, after: range.through }),
            None => self.finish(&nodes).await?,
        }
        self.record_position().await?;
        Ok(true)
    }

    /// Ends the pass over `nodes`. An unreviewed node with nothing to adopt is marked as reviewed automatically.
    async fn finish(&mut self, nodes: &[Node]) -> Result<(), Failure> {
        let unreviewed = self.context.nodes.unreviewed(&State(self.context.ledger.view()?.as_ref()))?;
        let is_unreviewed = |id: &NodeId| !self.was_older && unreviewed.iter().any(|node| node.id == *id);
        let (pending, clean): (BTreeSet<NodeId>, _) =
            nodes.iter().map(|node| node.id).filter(is_unreviewed).partition(|id| self.with_adoptable.contains(id));
        if !clean.is_empty() {
            self.context.ledger.transact(|session| Ok(add_reviewed(session, &clean)?)).await?;
        }
        let now = self.context.clock.now();
        for node in nodes {
            self.plan.mark_swept(node, now);
            self.swept_at_ms.insert(node.id, self.context.clock.unix_ms());
            if pending.contains(&node.id) {
                self.plan.reschedule_by(node.id, now + REVIEW_INTERVAL);
            }
            self.context.nodes.mark_compared(node);
        }
        Ok(())
    }

    /// Prefers the nodes that may lack chunks, because repair and readiness wait for them.
    fn next_pass(&self) -> Option<SweepPass> {
        let (nodes, in_doubt, now) =
            (self.context.nodes.responsive_nodes(), self.context.nodes.nodes_in_doubt(), self.context.clock.now());
        let urgent: Vec<Node> = nodes.iter().filter(|node| in_doubt.contains(&node.id)).cloned().collect();
        self.plan.next(&urgent, now).or_else(|| self.plan.next(&nodes, now))
    }

    /// Lists the next range of a pass on each node. The range ends at the lowest cursor that any node returns. A node
    /// whose listing fails is dropped from the pass.
    async fn list(&mut self, SweepPass { nodes, after }: SweepPass) -> (SegmentRange, Vec<NodeChunks>) {
        let limit = CHUNKS_PER_ROUND / u32::try_from(nodes.len()).expect("a pass has at most `PASS_NODES_LIMIT` nodes");
        let pages =
            join_all(nodes.iter().map(|node| list_page(self.context.nodes.commands(), node, after, limit))).await;
        let through = pages.iter().flatten().filter_map(|page| page.continue_after).min();
        let (range, mut listed) = (SegmentRange { after, through }, Vec::new());
        for (node, page) in nodes.into_iter().zip(pages) {
            match page {
                Ok(ListedPage { mut chunks, absence, .. }) => {
                    chunks.retain(|chunk| !range.ends_before(chunk.segment));
                    listed.push(NodeChunks { node, chunks, is_partial: absence == Absence::DeviceOffline });
                }
                Err(error) => {
                    tracing::warn!(node = %node.name, %error, "cannot list a node's chunks; postponing its sweep");
                    self.plan.postpone(&node, self.context.clock.now());
                    // A node that may lack chunks stays in doubt, unless a recovery waits for the comparison.
                    if self.was_older || self.has_retained || !self.context.nodes.nodes_in_doubt().contains(&node.id) {
                        self.context.nodes.mark_compared(&node);
                    }
                }
            }
        }
        (range, listed)
    }

    /// Marks `orphans` as garbage unless a record now references them. Returns true if orphans had to be retained for a
    /// later review.
    async fn mark_as_garbage(&self, listed: &NodeChunks, orphans: &[ListedChunk]) -> Result<bool, Failure> {
        let mut has_retained = false;
        let plan = |session: &mut StoreSession, batch: &[ListedChunk]| {
            let retains_orphans = self.context.nodes.retains_orphans(&State(session))?;
            has_retained |= retains_orphans;
            plan_orphan_deletion(session, listed.place(), batch, retains_orphans)
        };
        for done in self.context.ledger.transact_batches(orphans, ORPHANS_PER_COMMAND, plan).await? {
            let chunks = done.result;
            if chunks > 0 {
                tracing::info!(node = %listed.node.name, chunks, "marked orphaned chunks for deletion");
            }
        }
        Ok(has_retained)
    }

    /// Records the sweep's position, or clears it when no node is due. The position is also cleared while chunks are
    /// absent or the metadata is an older copy: absent chunks are tracked only in memory, so the next master must find
    /// them again.
    async fn record_position(&self) -> Result<(), Failure> {
        let next = self.next_pass().filter(|_| self.context.nodes.absent_chunks().is_empty() && !self.was_older);
        let record = next.and_then(|SweepPass { nodes, after }| {
            let mut ids = nodes.iter().map(|node| node.id.to_wire());
            let after = after.map_or_default(SegmentId::to_wire);
            Some(SweepRecord { node: ids.next()?, after, further_nodes: ids.collect() })
        });
        let mut command = Command::new();
        match record {
            Some(record) => command.put(keys::ORPHAN_SWEEP, encode(&record)),
            None => command.delete(keys::ORPHAN_SWEEP),
        };
        self.context.ledger.commit(command).await?;
        Ok(())
    }
}

#[async_trait]
impl Job for OrphanSweep {
    fn spec(&self) -> JobSpec {
        JobSpec::new("orphan sweep", if self.mode == Mode::Loading { LOAD_RETRY_DELAY } else { ROUND_INTERVAL })
    }

    async fn work(&mut self) -> Result<Duration, Failure> {
        let start = self.context.clock.now();
        let was_due = self.round().await;
        self.mode = match (self.mode, &was_due) {
            (Mode::Loading, _) => Mode::Loading,
            (mode, Ok(true)) if mode == Mode::Urgent || self.was_older => Mode::Urgent,
            _ => Mode::Routine,
        };
        let rest = ROUND_INTERVAL.saturating_sub(self.context.clock.now().duration_since(start));
        was_due.map(|_| if self.mode == Mode::Urgent { Duration::ZERO } else { rest })
    }

    async fn wake(&mut self) {
        // A request waits for the end of an urgent sweep, which frequent requests would otherwise keep restarting.
        if self.mode != Mode::Routine {
            std::future::pending::<()>().await;
        }
        self.requested.notified().await;
        self.restart();
        self.mode = Mode::Urgent;
    }
}

/// Marks the unreferenced chunks listed at `place` as garbage, and returns their number. With `retains_orphans`, marks
/// only surplus chunks of recorded segments.
///
/// The command is conditional on the records read, so a concurrent change, such as a repair that starts at `place`,
/// causes it to be planned again.
fn plan_orphan_deletion(
    session: &mut StoreSession,
    place: ChunkPlace,
    listed: &[ListedChunk],
    retains_orphans: bool,
) -> Result<usize, Failure> {
    let mut condemned = 0;
    for chunk in listed {
        let state = State(session);
        let is_kept = retains_orphans && !state.exists(&keys::segment(chunk.segment))?;
        if !is_kept && classify_chunk(&state, place, chunk)? == Claim::Orphan {
            add_garbage(session, chunk.segment, [place])?;
            condemned += 1;
        }
    }
    Ok(condemned)
}
