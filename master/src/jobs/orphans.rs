//! Deletes chunks that nodes keep and nothing names, and has those made that they do not keep although records name them:
//! the orphan sweep. It rests on no clock. A node lists first; what is
//! then named by nothing, in a state that was opened after the list ended, is garbage, and the command that says so applies
//! only if all that was read is still so.

mod absentees;
#[cfg(test)]
mod model;
mod sweep_plan;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use cairn_proto::Refusal;
use cairn_proto::ids::{NodeId, SegmentId};
use cairn_proto::records::{ChunkPlace, Node};
use fail::fail_point;
use futures_util::future::join_all;
use tokio::sync::Notify;
use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;

use sweep_plan::{Pass, SweepPlan};

use super::Reconstruction;
use crate::clock::Clock;
use crate::failure::{Failure, StateError};
use crate::garbage::add_garbage;
use crate::inventory::{Claim, ListedChunk, ListedPage, claim_on, list_page};
use crate::keys;
use crate::ledger::Ledger;
use crate::nodes::Nodes;
use crate::records::SweepRecord;
use crate::state::{State, damaged, encode};
use crate::store::{Command, StoreSession};

/// Time from one round to the next, unless somebody waits.
const ROUND_INTERVAL: Duration = Duration::from_millis(500);
/// Chunks that the nodes of a pass list in one round, all together.
const CHUNKS_PER_ROUND: u32 = 8_192;
/// Orphans that one command condemns.
const ORPHANS_PER_COMMAND: usize = 128;

/// The orphan sweep of one election. Nodes that are due go through the segments side by side, a range in each round, so
/// that the records of a range are read once for all of them.
pub struct OrphanSweep {
    ledger: Ledger,
    clock: Arc<dyn Clock>,
    nodes: Arc<Nodes>,
    reconstruction: Arc<Reconstruction>,
    wanted: Arc<Notify>,
    plan: SweepPlan,
}

/// What a node has of the segments of one round.
struct NodeChunks {
    node: Node,
    chunks: Vec<ListedChunk>,
}

/// The segments of one round: behind one, or from the first on; up to another, or the last.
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
    /// Goes on where the election before ended. Each notice of `wanted` has every node looked through at once.
    pub fn load(
        ledger: Ledger,
        clock: Arc<dyn Clock>,
        nodes: Arc<Nodes>,
        reconstruction: Arc<Reconstruction>,
        period: Duration,
        wanted: Arc<Notify>,
    ) -> Result<Self, StateError> {
        let recorded = {
            let view = ledger.view()?;
            State(view.as_ref()).message::<SweepRecord>(keys::ORPHAN_SWEEP)?
        };
        let plan = SweepPlan::new(period);
        let mut sweep = Self { ledger, clock, nodes, reconstruction, wanted, plan };
        if let Some(recorded) = recorded {
            sweep.go_on_at(&recorded.record)?;
        }
        Ok(sweep)
    }

    /// Nodes in front of the recorded ones are done.
    fn go_on_at(&mut self, record: &SweepRecord) -> Result<(), StateError> {
        let invalid = |error| damaged(keys::ORPHAN_SWEEP, &error);
        let ids = std::iter::once(&record.node).chain(&record.further_nodes).map(|id| NodeId::from_wire(id));
        let ids = ids.collect::<Result<Vec<_>, _>>().map_err(invalid)?;
        let after = SegmentId::from_wire_opt(&record.after).map_err(invalid)?;
        let (now, mut nodes) = (self.clock.now(), Vec::new());
        for member in self.nodes.table().all() {
            if ids.contains(&member.node.id) {
                nodes.push(member.node.clone());
            } else if member.node.id < ids[0] {
                self.plan.done(&member.node, now);
            }
        }
        if after.is_some() {
            self.plan.reached(Pass { nodes, after });
        }
        Ok(())
    }

    /// Works until told to stop.
    pub async fn run(mut self, stop: CancellationToken) {
        let mut ticks = tokio::time::interval(ROUND_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let wanted = Arc::clone(&self.wanted);
        loop {
            tokio::select! {
                () = stop.cancelled() => return,
                () = wanted.notified() => self.sweep_now().await,
                _ = ticks.tick() => {
                    if let Err(error) = self.round().await {
                        tracing::warn!(%error, "the orphan sweep goes on in the next round");
                    }
                }
            }
        }
    }

    /// Looks through every node that answers, without a pause.
    async fn sweep_now(&mut self) {
        self.plan.begin_anew();
        loop {
            match self.round().await {
                Ok(true) => {}
                Ok(false) => return,
                Err(error) => {
                    tracing::warn!(%error, "the orphan sweep goes on in the next round");
                    return;
                }
            }
        }
    }

    /// One range of segments, at all nodes of a pass. `false`: no node is due.
    pub async fn round(&mut self) -> Result<bool, Failure> {
        // They lacked more than could be remembered, and there is room for it now.
        let left_out = self.nodes.absent_chunks().take_left_out();
        for node in left_out {
            self.plan.again(node);
        }
        let Some(pass) = self.next_pass().filter(|_| !self.nodes.are_held()) else { return Ok(false) };
        let (range, listed) = self.list(pass).await;
        if listed.is_empty() {
            return Ok(true);
        }
        self.look_for_absent(range, &listed).await?;
        let mut nodes = Vec::new();
        for listed in listed {
            let place = listed.place();
            let orphans = self.orphans(place, listed.chunks).await?;
            if !orphans.is_empty() {
                fail_point!("orphans-found");
                self.condemn(&listed.node, place, &orphans).await?;
                fail_point!("orphans-condemned");
            }
            nodes.push(listed.node);
        }
        match range.through {
            Some(_) => self.plan.reached(Pass { nodes, after: range.through }),
            None => nodes.iter().for_each(|node| self.plan.done(node, self.clock.now())),
        }
        self.record().await?;
        Ok(true)
    }

    fn next_pass(&self) -> Option<Pass> {
        self.plan.next(&self.nodes.answering(), self.clock.now())
    }

    /// The next range of a pass, which ends where the first page of a node does, and what the nodes have of it. A node
    /// that does not answer leaves the pass.
    async fn list(&mut self, Pass { nodes, after }: Pass) -> (SegmentRange, Vec<NodeChunks>) {
        let limit = CHUNKS_PER_ROUND / u32::try_from(nodes.len()).expect("a pass has few nodes");
        let pages = join_all(nodes.iter().map(|node| list_page(self.nodes.orders(), node, after, limit))).await;
        let through = pages.iter().flatten().filter_map(|page| page.continue_after).min();
        let (range, mut listed) = (SegmentRange { after, through }, Vec::new());
        for (node, page) in nodes.into_iter().zip(pages) {
            match page {
                Ok(ListedPage { mut chunks, .. }) => {
                    chunks.retain(|chunk| !range.ends_before(chunk.segment));
                    listed.push(NodeChunks { node, chunks });
                }
                Err(error) => {
                    tracing::warn!(node = %node.name, %error, "no inventory: its orphans are swept later");
                    self.plan.failed(node.id, self.clock.now());
                }
            }
        }
        (range, listed)
    }

    /// What nothing names of chunks that were listed, in a state opened now. Apart from the threads that serve requests.
    async fn orphans(&self, place: ChunkPlace, listed: Vec<ListedChunk>) -> Result<Vec<ListedChunk>, Failure> {
        let view = self.ledger.view()?;
        let looking = tokio::task::spawn_blocking(move || {
            let state = State(view.as_ref());
            let mut orphans = Vec::new();
            for chunk in listed {
                if claim_on(&state, place, &chunk)? == Claim::Orphan {
                    orphans.push(chunk);
                }
            }
            Ok::<_, StateError>(orphans)
        });
        Ok(looking.await.map_err(|error| Refusal::NotReady { why: error.to_string() })??)
    }

    /// Makes orphans garbage, unless something claims them by now.
    async fn condemn(&self, node: &Node, place: ChunkPlace, orphans: &[ListedChunk]) -> Result<(), Failure> {
        for batch in orphans.chunks(ORPHANS_PER_COMMAND) {
            let condemned = self.ledger.transact(|session| plan_condemning(session, place, batch)).await?.result;
            tracing::info!(node = %node.name, chunks = condemned, "chunks that nothing names are deleted");
        }
        Ok(())
    }

    /// Writes down how far the sweep is; nothing once every node is done, nor while chunks are absent: an election
    /// forgets them, and the next master is to find them again.
    async fn record(&self) -> Result<(), Failure> {
        let next = self.next_pass().filter(|_| self.nodes.absent_chunks().is_empty());
        let record = next.and_then(|Pass { nodes, after }| {
            let mut ids = nodes.iter().map(|node| node.id.to_wire());
            let after = after.map(SegmentId::to_wire).unwrap_or_default();
            Some(SweepRecord { node: ids.next()?, after, further_nodes: ids.collect() })
        });
        let mut command = Command::new();
        match record {
            Some(record) => command.put(keys::ORPHAN_SWEEP, encode(&record)),
            None => command.delete(keys::ORPHAN_SWEEP),
        };
        self.ledger.commit(command).await?;
        Ok(())
    }
}

/// Makes the chunks listed at `place` garbage as far as nothing claims them; answers how many. What was read is a condition
/// of the command: a repair that is begun there meanwhile, say, has it planned anew.
fn plan_condemning(session: &mut StoreSession, place: ChunkPlace, listed: &[ListedChunk]) -> Result<usize, Failure> {
    let mut condemned = 0;
    for chunk in listed {
        if claim_on(&State(session), place, chunk)? == Claim::Orphan {
            add_garbage(session, chunk.segment, [place])?;
            condemned += 1;
        }
    }
    Ok(condemned)
}
