//! The jobs that recode what a drain cannot move, and that give up the segments of interrupted recodings.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use bytes::Bytes;
use cairn_proto::Refusal;
use cairn_proto::ids::{BlobId, NodeId, SegmentId};
use cairn_proto::records::{Key, Pool, Segment};
use cairn_proto::wire::NodeState;
use futures_util::{StreamExt, stream};
use tonic::async_trait;

use super::recoder::Recoder;
use super::target::{Order, Origin};
use crate::cluster::context::Context;
use crate::cluster::nodes::Member;
use crate::cluster::scheduler::{Conversion, RemainingPools};
use crate::state::backlog::FirstRecord;
use crate::state::failure::Failure;
use crate::state::job::{Job, JobSpec};
use crate::state::recoding::abandon_segment;
use crate::state::totals::{SegmentSet, Spread, Totals};
use crate::state::{State, keys};
use crate::store::StoreSession;

/// The name under which the status reports that a drain cannot recode some data.
pub const DRAIN_RECODING_JOB: &str = "recoding for a drain";
/// Interval between checks for work.
const ROUND_INTERVAL: Duration = Duration::from_secs(1);
/// Pause after a failed round.
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// Number of segments that are read at once.
const SEGMENTS_PER_PAGE: usize = 256;
/// Maximum number of blobs that a drain recodes at once.
const CONCURRENT_BLOBS: u8 = 4;

/// Recodes the segments on draining nodes that do not fit the remaining ones of their pool.
pub(crate) struct DrainRecoding {
    recoder: Arc<Recoder>,
    /// The limit of repairs, or 0.
    bytes_per_second: u64,
}

/// The blobs of a page of segments with their keys and recodings, and the id after which the next page starts.
type Page = (BTreeMap<BlobId, (Key, Conversion)>, Option<SegmentId>);

impl DrainRecoding {
    pub(crate) fn new(recoder: Arc<Recoder>, bytes_per_second: u64) -> Self {
        Self { recoder, bytes_per_second }
    }

    /// Recodes the blobs of the segments with `spread`. Continues after a blob has failed, and returns its error.
    async fn pass(&self, spread: Spread) -> Result<(), Failure> {
        let (mut after, mut outcome) = (None, Ok(()));
        loop {
            let (context, spread) = (self.recoder.context.clone(), spread.clone());
            let read = self.recoder.context.ledger.scan(0, move |state| read_page(&context, *state, &spread, after));
            let Some((blobs, next)) = read.await? else { return outcome };
            let bytes_per_second = self.bytes_per_second.div_ceil(CONCURRENT_BLOBS.into());
            let recode = |(id, (key, conversion)): (BlobId, (Key, Conversion))| async move {
                let (pool, layout) = (Some(conversion.pool), conversion.layout);
                let order = Order { pool, layout, prefers_pool_layout: false, origin: Origin::Drain, bytes_per_second };
                self.recoder.recode(id, &order, &AtomicU64::new(0)).await.map_err(|error| naming(&key, error))
            };
            let recodings: Vec<_> = blobs.into_iter().map(recode).collect();
            let results: Vec<_> = stream::iter(recodings).buffer_unordered(CONCURRENT_BLOBS.into()).collect().await;
            outcome = outcome.and(results.into_iter().try_for_each(|result| result.map(drop)));
            after = next;
            if after.is_none() {
                return outcome;
            }
        }
    }

    /// Returns the spreads of the segments that may need a recoding.
    fn unfit_spreads(&self) -> Result<Vec<Spread>, Failure> {
        let context = &self.recoder.context;
        if context.nodes.jobs_are_paused() || draining_nodes(context).is_empty() {
            return Ok(Vec::new());
        }
        let view = context.ledger.view()?;
        let state = State(view.as_ref());
        let remaining = context.nodes.remaining(state)?;
        let Some(totals) = state.totals()? else { return Ok(Vec::new()) };
        let mut spreads = totals.spreads().unwrap_or_default();
        spreads.retain(|spread| may_need_recoding(context, &remaining, &totals, spread));
        Ok(spreads)
    }
}

/// Returns false if a drain can move all segments with `spread`.
fn may_need_recoding(context: &Context, remaining: &RemainingPools, totals: &Totals, spread: &Spread) -> bool {
    let leaving: Vec<u64> = context.nodes.table().filter_map(|member| {
        let is_leaving = member.node.pool == spread.pool && member.node.intended_state == NodeState::Draining;
        is_leaving.then(|| totals.at(member.place()).bytes)
    });
    let Some(most_bytes) = leaving.into_iter().max() else { return false };
    remaining.conversion_of_spread(spread).is_some()
        || (remaining.may_spill(spread.pool)
            && free_space(context, spread.pool).values().any(|free| *free < most_bytes))
}

/// Returns the size of the largest chunk that fits on each staying node of `pool`. One that has not reported is awaited.
fn free_space(context: &Context, pool: Pool) -> BTreeMap<NodeId, u64> {
    let free = |member: &Member| member.health.stats().map(|_| member.largest_free_bytes());
    let staying = context.nodes.staying_in(pool, &[]).into_iter().map(|node| node.node);
    staying.map(|id| (id, context.nodes.table().look(id, free).flatten().unwrap_or(u64::MAX))).collect()
}

/// Adds the key to an error that concerns only its data.
fn naming(key: &Key, error: Failure) -> Failure {
    match error {
        Failure::Refused(Refusal::NodeRefused { why }) => {
            Refusal::NodeRefused { why: format!("{:?} or a version of it: {why}", key.as_str()) }.into()
        }
        other => other,
    }
}

fn draining_nodes(context: &Context) -> HashSet<NodeId> {
    let members = context.nodes.members_with_state().into_iter().map(|(member, _)| member.node);
    members.filter(|node| node.intended_state == NodeState::Draining).map(|node| node.id).collect()
}

/// Returns the next blobs to recode, or `None` if the segments with `spread` fit by now.
fn read_page(
    context: &Context,
    state: State<'_>,
    spread: &Spread,
    after: Option<SegmentId>,
) -> Result<Option<Page>, Failure> {
    let remaining = context.nodes.remaining(state)?;
    // Without the index, the pages would have all segments.
    let totals = state.totals()?.filter(|totals| totals.spreads().is_some());
    if !totals.is_some_and(|totals| may_need_recoding(context, &remaining, &totals, spread)) {
        return Ok(None);
    }
    let page = state.segments_in(&SegmentSet::Spread(spread.clone()), after, SEGMENTS_PER_PAGE)?;
    let (draining, free) = (draining_nodes(context), free_space(context, spread.pool));
    let conversion = |segment: &Segment| {
        let stored = segment.chunks.iter().filter(|chunk| chunk.cells > 0);
        let stored: BTreeMap<_, _> = stored.filter_map(|chunk| Some((chunk.place?.node, chunk.length_bytes))).collect();
        let bytes = stored.iter().filter(|(node, _)| draining.contains(node)).map(|(_, bytes)| *bytes).max()?;
        let is_named =
            |node: &NodeId| segment.chunks.iter().any(|chunk| chunk.place.is_some_and(|it| it.node == *node));
        let has_room = free.iter().any(|(node, free)| *free >= bytes && !is_named(node));
        let spill = || {
            let holders = context.nodes.existing_holders(stored.keys().copied());
            remaining.spill(spread.code.into(), &holders.iter().collect::<Vec<_>>())
        };
        remaining.conversion_of_spread(spread).or_else(|| if has_room { None } else { spill() })
    };
    let mut blobs = BTreeMap::new();
    for (segment, conversion) in page.segments.iter().filter_map(|segment| Some((segment, conversion(segment)?))) {
        for id in state.blobs_using(segment.id)? {
            if let Some(found) = state.blob(id)?.filter(|found| found.record.is_retained()) {
                blobs.insert(id, (state.reported_key_of_blob(&found.record)?, conversion));
            }
        }
    }
    Ok(Some((blobs, page.next)))
}

#[async_trait]
impl Job for DrainRecoding {
    fn spec(&self) -> JobSpec {
        JobSpec::new(DRAIN_RECODING_JOB, RETRY_DELAY)
    }

    async fn work(&mut self) -> Result<Duration, Failure> {
        let mut outcome = Ok(ROUND_INTERVAL);
        for spread in self.unfit_spreads()? {
            outcome = self.pass(spread).await.and(outcome);
        }
        outcome
    }
}

/// Gives up the staged segments that no recoding of this election is writing.
pub(crate) struct StagingCleanup {
    recoder: Arc<Recoder>,
    first: FirstRecord,
    /// The key at which the next round starts.
    next: Bytes,
}

impl StagingCleanup {
    pub(crate) fn new(recoder: Arc<Recoder>) -> Self {
        Self { first: FirstRecord::new(&recoder.context.ledger, keys::STAGED_SEGMENTS), recoder, next: Bytes::new() }
    }
}

#[async_trait]
impl Job for StagingCleanup {
    fn spec(&self) -> JobSpec {
        JobSpec::new("cleanup of recodings", RETRY_DELAY).delayed(ROUND_INTERVAL)
    }

    async fn work(&mut self) -> Result<Duration, Failure> {
        if !self.first.exists()? {
            return Ok(ROUND_INTERVAL);
        }
        let (recoder, start) = (Arc::clone(&self.recoder), std::mem::take(&mut self.next));
        let list = move |state: &State<'_>| {
            let nodes = &recoder.context.nodes;
            // After a restore, a staged segment may have been committed since, and be the only copy of its data.
            if nodes.jobs_are_paused() || nodes.retains_orphans(state)? {
                return Ok(Vec::new());
            }
            Ok(state.page(keys::STAGED_SEGMENTS, &start, SEGMENTS_PER_PAGE)?)
        };
        let page = self.recoder.context.ledger.scan(0, list).await?;
        self.next = page.get(SEGMENTS_PER_PAGE - 1).map_or_default(|(last, _)| keys::successor(last));
        let ids =
            page.iter().filter_map(|(at, _)| keys::parse_id(keys::STAGED_SEGMENTS, at)).map(SegmentId::from_bytes);
        let abandoned: Vec<SegmentId> = ids.filter(|id| !self.recoder.claims.contains(*id)).collect();
        let plan =
            |session: &mut StoreSession| Ok(abandoned.iter().try_for_each(|id| abandon_segment(session, *id))?);
        self.recoder.context.ledger.transact(plan).await?;
        Ok(ROUND_INTERVAL)
    }
}
