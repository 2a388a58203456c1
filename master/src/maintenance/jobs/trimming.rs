//! The trim job, which frees the rows of a segment that no blob or extent page refers to.
//!
//! The nodes first measure the rows to keep. One command then records the trim, after which no commit can use another
//! row. Only then do the nodes delete cells. The request stays in the state until all of them have done so.

mod plan;
#[cfg(test)]
mod tests;

use std::time::Duration;

use bytes::Bytes;
use cairn_proto::ids::SegmentId;
use cairn_proto::records::{Chunk, Segment, Trim};
use cairn_proto::wire::TrimStep;
use cairn_proto::{Refusal, wire};
use fail::fail_point;
use futures_util::future::try_join_all;
use futures_util::{StreamExt, stream};
use tonic::async_trait;

use self::plan::{Work, decide_work, plan_trim};
use crate::clock::Clock;
use crate::cluster::context::Context;
use crate::state::backlog::Backlog;
use crate::state::failure::{Failure, StateError};
use crate::state::job::{Job, JobSpec};
use crate::state::trim::put_trim;
use crate::state::{State, keys};
use crate::store::StoreSession;

/// Minimum pause between rounds.
const ROUND_INTERVAL: Duration = Duration::from_millis(500);
/// Further pause as a multiple of the time for which a round has read records.
const PAUSE_FACTOR: u32 = 10;
/// Pause after a failed round.
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// Maximum number of segments examined per round.
const SEGMENTS_PER_ROUND: usize = 256;
/// Maximum number of trims in flight. Each occupies one of a node's rebuild slots.
const CONCURRENT_TRIMS: usize = 2;

/// The trim job.
pub(crate) struct Trimming {
    context: Context,
    requests: Backlog,
    /// Whether requests were skipped because no segment could be trimmed.
    has_skipped: bool,
}

/// The result of examining one page of requests.
#[derive(Default)]
struct Examined {
    due: Vec<(Segment, Work)>,
    /// The keys and versions of the requests that need no work.
    settled: Vec<(Bytes, u64)>,
}

impl Trimming {
    /// Creates the job for one election.
    pub(crate) fn new(context: Context) -> Self {
        let requests = Backlog::new(&context.ledger, keys::TRIM_REQUESTS);
        Self { context, requests, has_skipped: false }
    }

    /// Handles the requests with these keys and versions, and returns the pause before the next round.
    async fn handle(&self, requests: Vec<(Bytes, u64)>) -> Result<Duration, Failure> {
        let start = self.context.clock.now();
        let Examined { due, settled } = self.context.ledger.scan(0, move |state| Ok(examine(state, requests)?)).await?;
        let pause = ROUND_INTERVAL + self.context.clock.now().duration_since(start) * PAUSE_FACTOR;
        let settle = |session: &mut StoreSession| {
            for (key, version) in &settled {
                if State(session).version(key)? == Some(*version) {
                    session.delete(key.clone());
                }
            }
            Ok(())
        };
        self.context.ledger.transact(settle).await?;
        if due.is_empty() {
            return Ok(pause);
        }
        let trims = stream::iter(due).map(|(segment, work)| self.trim(segment, work));
        let outcomes: Vec<_> = trims.buffer_unordered(CONCURRENT_TRIMS).collect().await;
        outcomes.into_iter().collect::<Result<(), _>>().map(|()| pause)
    }

    /// Trims a segment, or leaves its request for a later round.
    async fn trim(&self, segment: Segment, work: Work) -> Result<(), Failure> {
        let trim = match work {
            Work::Finish(trim) => trim,
            Work::Start(rows) => {
                let mut trim = Trim::new(rows, Vec::new());
                let Some(chunks) = self.send(&segment, &trim, TrimStep::Measure).await? else { return Ok(()) };
                trim.chunks = chunks;
                let (segment, measured) = (segment.clone(), trim.clone());
                if !self
                    .context
                    .ledger
                    .transact_blocking(move |session| plan_trim(session, &segment, &measured))
                    .await?
                {
                    return Ok(());
                }
                fail_point!("trim-recorded");
                trim
            }
        };
        let Some(chunks) = self.send(&segment, &trim, TrimStep::Apply).await? else { return Ok(()) };
        if chunks != trim.chunks {
            return Err(failed(format!("a node keeps other rows of segment {} than its record lists", segment.id)));
        }
        let finish = |session: &mut StoreSession| {
            if State(session).trim(&segment)?.as_ref() == Some(&trim) {
                put_trim(session, segment.id, &trim, true);
                session.delete(keys::found_trim(segment.id));
            }
            Ok(())
        };
        self.context.ledger.transact(finish).await.map(drop)
    }

    /// Returns whether no segment may be trimmed now. An orphan may use rows that no record refers to.
    fn is_suspended(&self) -> Result<bool, StateError> {
        let view = self.context.ledger.view()?;
        let state = State(view.as_ref());
        Ok(self.context.nodes.jobs_are_paused() || self.context.nodes.retains_orphans(&state)?)
    }

    /// Returns whether nothing of the segment may be deleted now.
    fn must_wait(&self, segment: SegmentId) -> Result<bool, StateError> {
        Ok(self.is_suspended()?
            || State(self.context.ledger.view()?.as_ref()).exists(&keys::repair(segment))?
            || !self.context.nodes.damaged_chunks(segment..=segment).is_empty())
    }

    /// Runs a step on all nodes of the segment, and returns the totals of each chunk's kept cells. Returns `None` if
    /// the segment must wait, lacks a chunk, or was collected meanwhile.
    async fn send(&self, segment: &Segment, trim: &Trim, step: TrimStep) -> Result<Option<Vec<Chunk>>, Failure> {
        let holder = |chunk: &Chunk| {
            self.context
                .nodes
                .responsive_node_at(chunk.place.filter(|at| !self.context.nodes.absent_chunks().has(segment.id, *at))?)
        };
        let Some(holders) = segment.chunks.iter().map(holder).collect::<Option<Vec<_>>>() else { return Ok(None) };
        if self.must_wait(segment.id)? {
            return Ok(None);
        }
        let calls = (0..).zip(holders).map(|(chunk_index, node)| async move {
            let request = wire::RebuildChunkRequest {
                segment: Some(segment.into()),
                chunk_index,
                in_place: true,
                trim: Some(trim.into()),
                trim_step: step.into(),
                ..wire::RebuildChunkRequest::default()
            };
            let kept = self.context.nodes.commands().rebuild(&node, request, 0, &drop).await;
            let kept =
                kept.map_err(|error| failed(format!("cannot trim segment {} on {}: {error}", segment.id, node.name)))?;
            let kept = Chunk { place: None, ..kept.try_into()? };
            let cells = segment.chunks[chunk_index as usize].cells;
            if kept.cells != trim.rows.ranges().map(|rows| rows.end.min(cells) - rows.start.min(cells)).sum::<u64>() {
                return Err(failed(format!("{} counts other cells in the kept rows of {}", node.name, segment.id)));
            }
            Ok(kept)
        });
        match try_join_all(calls).await {
            Err(_) if !State(self.context.ledger.view()?.as_ref()).exists(&keys::segment(segment.id))? => Ok(None),
            chunks => chunks.map(Some),
        }
    }
}

#[async_trait]
impl Job for Trimming {
    fn spec(&self) -> JobSpec {
        JobSpec::new("trimming", RETRY_DELAY)
    }

    async fn work(&mut self) -> Result<Duration, Failure> {
        if self.has_skipped && !self.is_suspended()? {
            self.has_skipped = false;
            self.requests.restart();
        }
        let requests = self.requests.next_batch(SEGMENTS_PER_ROUND).await?.versions();
        if requests.is_empty() {
            return Ok(ROUND_INTERVAL);
        }
        let outcome = self.handle(requests.clone()).await;
        if outcome.is_ok() && matches!(self.is_suspended(), Ok(true)) {
            self.has_skipped = true;
        } else {
            self.requests.retry_unchanged(&requests);
        }
        outcome
    }
}

fn examine(state: &State<'_>, requests: Vec<(Bytes, u64)>) -> Result<Examined, StateError> {
    let mut examined = Examined::default();
    for (key, version) in requests {
        let id = keys::parse_id(keys::TRIM_REQUESTS, &key).map(SegmentId::from_bytes);
        match id.map_or(Ok(None), |id| decide_work(state, id)) {
            Ok(Some(work)) => examined.due.push(work),
            Ok(None) => examined.settled.push((key, version)),
            Err(StateError::Damaged(error)) => {
                tracing::error!(%error, "cannot safely trim a segment; run cairn fsck");
                examined.settled.push((key, version));
            }
            Err(error) => return Err(error),
        }
    }
    Ok(examined)
}

fn failed(why: String) -> Failure {
    Refusal::NodeRefused { why }.into()
}
