//! The jobs that recode what a drain cannot move, and that give up the segments of interrupted recodings.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use bytes::Bytes;
use cairn_codec::Layout;
use cairn_proto::Refusal;
use cairn_proto::ids::{BlobId, NodeId, SegmentId};
use cairn_proto::records::{Key, Segment};
use cairn_proto::wire::NodeState;
use futures_util::{StreamExt, TryFutureExt, stream};
use tonic::async_trait;

use super::old_blob::Origin;
use super::recoder::{Order, Recoder};
use crate::cluster::context::Context;
use crate::state::backlog::FirstRecord;
use crate::state::failure::Failure;
use crate::state::job::{Job, JobSpec};
use crate::state::recoding::abandon_segment;
use crate::state::totals::{SegmentSet, Spread};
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

/// Recodes the segments on draining nodes that do not fit the remaining ones.
pub(crate) struct DrainRecoding {
    recoder: Arc<Recoder>,
    /// The limit of repairs, or 0.
    bytes_per_second: u64,
}

/// The blobs of a page of segments with their keys, their new layout, and the id after which the next page starts.
type Page = (BTreeMap<BlobId, Key>, Layout, Option<SegmentId>);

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
            let Some((blobs, layout, next)) = read.await? else { return outcome };
            let bytes_per_second = self.bytes_per_second.div_ceil(CONCURRENT_BLOBS.into());
            let (order, worked_bytes) = (Order { layout, origin: Origin::Drain, bytes_per_second }, AtomicU64::new(0));
            let recode =
                |(id, key)| self.recoder.recode(id, &order, &worked_bytes).map_err(move |error| naming(&key, error));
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
        let mut spreads = state.totals()?.and_then(|totals| totals.spreads()).unwrap_or_default();
        spreads.retain(|spread| remaining.must_recode_spread(spread));
        Ok(spreads)
    }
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
    let is_indexed = state.totals()?.and_then(|totals| totals.spreads()).is_some();
    if !is_indexed || !remaining.must_recode_spread(spread) {
        return Ok(None);
    }
    let (page, draining) =
        (state.segments_in(&SegmentSet::Spread(spread.clone()), after, SEGMENTS_PER_PAGE)?, draining_nodes(context));
    let is_leaving = |segment: &&Segment| {
        let places = segment.chunks.iter().filter(|chunk| chunk.cells > 0).filter_map(|chunk| chunk.place);
        places.map(|place| place.node).any(|node| draining.contains(&node))
    };
    let mut blobs = BTreeMap::new();
    for segment in page.segments.iter().filter(is_leaving) {
        for id in state.blobs_using(segment.id)? {
            if let Some(found) = state.blob(id)?.filter(|found| found.record.is_retained()) {
                blobs.insert(id, state.reported_key_of_blob(&found.record)?);
            }
        }
    }
    Ok(Some((blobs, *remaining.layout(), page.next)))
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
