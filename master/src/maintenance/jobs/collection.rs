use std::collections::{HashMap, HashSet};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_proto::ids::{PageId, SegmentId};
use cairn_proto::records::ChunkPlace;
use cairn_proto::wire;
use futures_util::StreamExt;
use futures_util::stream;
use tokio::time::Instant;
use tonic::async_trait;

use super::blob_drop::{Deletion, plan_drop, plan_page_drop};
use super::chunk_deletion::{GarbagePage, MAX_CONCURRENT_COMMANDS, is_away};
use super::grace::GraceTracker;
use crate::clock::Clock;
use crate::cluster::context::Context;
use crate::cluster::sessions::Sessions;
use crate::maintenance::countdown::Countdown;
use crate::state::backlog::{Backlog, RETRIES_PER_BATCH};
use crate::state::failure::{Failure, StateError};
use crate::state::history::Horizon;
use crate::state::job::{Job, JobSpec};
use crate::state::keys;
use crate::state::ledger::Ledger;
use crate::state::totals::Counter;
use crate::state::{State, damaged, decode_deleted};
use crate::store::StoreSession;

/// Interval between garbage collection rounds without a backlog.
const ROUND_INTERVAL: Duration = Duration::from_millis(500);
/// Number of records that a phase must finish for the next round to start early.
const BUSY_RECORDS: usize = RETRIES_PER_BATCH / 2;
/// Number of blobs, and of garbage records, per round and node, and the bounds on their number per round.
const BATCH_PER_NODE: usize = 128;
const BATCH_BOUNDS: RangeInclusive<usize> = 1024..=8192;
/// Maximum number of blobs dropped by one command.
const BLOBS_PER_COMMAND: usize = 128;
/// Number of extents at which a command accepts no further blob. The master serves nothing else while it plans.
const EXTENTS_PER_COMMAND: usize = 256;
/// Maximum number of unused extent pages dropped per round.
const PAGES_PER_ROUND: usize = 1024;
/// Maximum number of extent pages dropped by one command.
const PAGES_PER_COMMAND: usize = 4;
/// Maximum number of waiting garbage records that are remembered for a node. With more, its return starts a pass.
const AWAITED_PER_NODE: usize = 4096;

/// The garbage collection job. It turns deleted blobs into garbage records, and deletes garbage chunks from nodes.
pub(crate) struct GarbageCollection {
    context: Context,
    sessions: Arc<Sessions>,
    countdown: Arc<Countdown>,
    grace: GraceTracker,
    deleted: Phase,
    pages: Phase,
    garbage: Phase,
    /// The mean number of blobs in the last round's deletion records.
    blobs_per_record: usize,
    /// Whether deletions were skipped because orphans are retained.
    has_skipped: bool,
    /// The skipped garbage records, by the places for which they wait.
    awaited: HashMap<ChunkPlace, HashSet<SegmentId>>,
}

/// A part of the job that works off the records under one prefix, a batch in each round.
struct Phase {
    name: &'static str,
    backlog: Backlog,
    has_failed: bool,
    /// The number of records that the last round has finished or set aside.
    finished: usize,
}

impl Phase {
    fn new(name: &'static str, backlog: Backlog) -> Self {
        Self { name, backlog, has_failed: false, finished: 0 }
    }

    /// Ends a batch of `records`, and retries the `attempted` ones that it has not changed.
    fn finish(&mut self, records: usize, attempted: &[(Bytes, u64)]) {
        self.finished = records - self.backlog.retry_unchanged(attempted);
    }

    /// Reports the result of a round. Only a whole pass counts as a success, or good pages would hide a failing one.
    fn report(&mut self, ledger: &Ledger, result: &Result<(), Failure>) {
        let is_complete = !self.backlog.is_passing();
        if result.is_err() || (is_complete && !self.has_failed) {
            ledger.jobs().record(self.name, result);
        }
        self.has_failed = !is_complete && (self.has_failed || result.is_err());
    }
}

impl GarbageCollection {
    /// Creates the job for a newly elected master.
    pub(crate) fn new(context: Context, sessions: Arc<Sessions>, countdown: Arc<Countdown>) -> Self {
        Self {
            grace: GraceTracker::default(),
            deleted: Phase::new("garbage collection", Backlog::in_order(&context.ledger, keys::DELETED)),
            pages: Phase::new("collection of extent pages", Backlog::new(&context.ledger, keys::UNUSED_PAGES)),
            garbage: Phase::new("chunk deletion", Backlog::new(&context.ledger, keys::GARBAGE)),
            blobs_per_record: 1,
            has_skipped: false,
            awaited: HashMap::new(),
            sessions,
            countdown,
            context,
        }
    }

    /// Returns the backlog, and records it in the job's `countdown`. Returns `None` while the totals are being built.
    pub(crate) fn progress(
        ledger: &Ledger,
        countdown: &Countdown,
        now: Instant,
    ) -> Result<Option<wire::CollectionProgress>, StateError> {
        Ok(State(ledger.view()?.as_ref()).totals()?.map(|totals| {
            let (deletions, segments) = (totals.get(Counter::Deletions), totals.get(Counter::Garbage));
            wire::CollectionProgress { deletions, segments, eta_s: countdown.record(now, deletions + segments) }
        }))
    }

    /// Runs one round of the phases and of revocation.
    #[cfg(test)]
    pub(crate) async fn round(&mut self) -> Result<(), Failure> {
        self.collect().await.and(super::Revocation::new(self.context.clone()).round().await)
    }

    fn is_busy(&self) -> bool {
        (self.deleted.finished * self.blobs_per_record).max(self.pages.finished).max(self.garbage.finished)
            >= BUSY_RECORDS
    }

    /// Runs one bounded batch of each phase, and reports the results. A failed deletion of chunks is only reported.
    /// A failed phase does not prevent the others.
    async fn collect(&mut self) -> Result<(), Failure> {
        (self.deleted.finished, self.pages.finished, self.garbage.finished) = (0, 0, 0);
        if self.context.nodes.jobs_are_paused() {
            return Ok(());
        }
        let limit =
            (self.context.nodes.table().len() * BATCH_PER_NODE).clamp(*BATCH_BOUNDS.start(), *BATCH_BOUNDS.end());
        let dropped = self.drop_deleted(limit).await;
        self.deleted.report(&self.context.ledger, &dropped);
        let pages = self.drop_unused_pages().await;
        self.pages.report(&self.context.ledger, &pages);
        let deleted = self.delete_chunks(limit).await;
        self.garbage.report(&self.context.ledger, &deleted);
        if self.is_busy() {
            Self::progress(&self.context.ledger, &self.countdown, self.context.clock.now())?;
        }
        dropped.and(pages)
    }

    /// Returns whether nothing may be dropped, because a retained orphan may use the segments of a deleted blob.
    fn retains_orphans(&self) -> Result<bool, StateError> {
        self.context.nodes.retains_orphans(&State(self.context.ledger.view()?.as_ref()))
    }

    /// Drops about `limit` deleted blobs whose grace period has expired and that no live session may still read.
    async fn drop_deleted(&mut self, limit: usize) -> Result<(), Failure> {
        if self.has_skipped && !self.retains_orphans()? {
            self.has_skipped = false;
            self.deleted.backlog.restart();
        }
        let end = keys::deleted(self.expired_index()? + 1);
        self.deleted.backlog.extend_to(end);
        let batch = self.deleted.backlog.next_batch(limit.div_ceil(self.blobs_per_record)).await?;
        let (attempted, mut groups, mut outcomes) = (batch.versions(), Vec::<Vec<Deletion>>::new(), Vec::new());
        // The blobs of one record stay in one group, because their commands conflict.
        for (key, found) in &batch.records {
            match (decode_deletions(key, &found.record), groups.last_mut()) {
                (Ok(blobs), Some(group)) if group.len() < BLOBS_PER_COMMAND => group.extend(blobs),
                (Ok(blobs), _) => groups.push(blobs),
                (Err(error), _) => outcomes.push(Err(error.into())),
            }
        }
        drop(batch);
        self.blobs_per_record = (groups.iter().map(Vec::len).sum::<usize>() / attempted.len().max(1)).max(1);
        if let Some(last) = groups.last().and_then(|group| group.last()) {
            self.context.nodes.commands().reclaim().begin_collection(last.index).await;
            let retains_orphans = self.retains_orphans();
            if !matches!(retains_orphans, Ok(false)) {
                self.has_skipped = true;
                return Ok(retains_orphans.map(drop)?);
            }
        }
        let dropping = groups.into_iter().map(|group| self.drop_group(group));
        outcomes.extend(stream::iter(dropping).buffer_unordered(MAX_CONCURRENT_COMMANDS).collect::<Vec<_>>().await);
        self.deleted.finish(attempted.len(), &attempted);
        outcomes.into_iter().collect()
    }

    /// Drops the next batch of extent pages that no blob uses. Pages of one file share segments, so their commands run
    /// one at a time.
    async fn drop_unused_pages(&mut self) -> Result<(), Failure> {
        if self.retains_orphans()? {
            return Ok(());
        }
        let marked = self.pages.backlog.next_batch(PAGES_PER_ROUND).await?.versions();
        let ids = marked.iter().filter_map(|(key, _)| keys::parse_id(keys::UNUSED_PAGES, key));
        let ids: Vec<PageId> = ids.map(PageId::from_bytes).collect();
        let plan = |session: &mut StoreSession, page| plan_page_drop(session, page).map(|()| 0);
        let outcome = self.drop_each(&ids, PAGES_PER_COMMAND, plan).await;
        self.pages.finish(marked.len(), &marked);
        outcome
    }

    /// Deletes the chunks of the next garbage records. Those that wait for a node are read again when it returns.
    async fn delete_chunks(&mut self, limit: usize) -> Result<(), Failure> {
        for (_, segments) in self.awaited.extract_if(|place, _| !is_away(&self.context.nodes, place)) {
            if segments.len() == AWAITED_PER_NODE {
                self.garbage.backlog.restart();
            }
            for segment in segments {
                self.garbage.backlog.retry(&keys::garbage(segment));
            }
        }
        let batch = self.garbage.backlog.next_batch(limit).await?;
        let records = batch.records.len();
        let mut page = GarbagePage::read(batch, Arc::clone(&self.context.nodes)).await?;
        let outcome = page.delete_chunks(&self.context.ledger, &self.context.nodes).await;
        self.garbage.finish(records, &page.attempted);
        for (place, segment) in page.awaited {
            let segments = self.awaited.entry(place).or_default();
            if segments.len() < AWAITED_PER_NODE {
                segments.insert(segment);
            }
        }
        outcome
    }

    /// Returns the highest log index whose grace period has expired.
    fn expired_index(&mut self) -> Result<u64, StateError> {
        let view = self.context.ledger.view()?;
        let period = State(view.as_ref()).cluster_settings()?.collection_grace;
        // An election restarts the tracker, but must not delay the space that the history has given up for a writer.
        let horizon = Horizon::read(&State(view.as_ref()))?;
        if self.context.clock.read(&State(view.as_ref()))?.age(horizon.index, horizon.at_ms) >= period {
            self.grace.expire_through(horizon.index);
        }
        Ok(self.grace.advance(self.context.clock.now(), view.applied_index(), period))
    }

    /// Drops a group of blobs. Blobs that a client may still read are left for a later round.
    async fn drop_group(&self, group: Vec<Deletion>) -> Result<(), Failure> {
        let plan = |session: &mut StoreSession, deletion| {
            plan_drop(session, deletion, |released_at, segments| {
                !self.sessions.table().all_have_released(released_at, segments, self.context.clock.now())
            })
        };
        self.drop_each(&group, BLOBS_PER_COMMAND, plan).await
    }

    /// Runs the idempotent `plan` for all `items`, up to `limit` in a command. An item with unreadable or inconsistent
    /// records is kept, and its error is returned after the other items have been dropped.
    async fn drop_each<T: Copy>(
        &self,
        mut items: &[T],
        mut limit: usize,
        plan: impl Fn(&mut StoreSession, T) -> Result<usize, StateError>,
    ) -> Result<(), Failure> {
        let mut outcome = Ok(());
        while !items.is_empty() {
            let some = |session: &mut StoreSession, count: usize| {
                Ok(plan_fitting(items[..count].iter().map(|item| plan(session, *item)))?)
            };
            match self.context.ledger.transact_bounded(limit.min(items.len()), some).await {
                Ok(done) => items = &items[done.result..],
                Err(Failure::State(_)) if limit > 1 => limit = 1,
                Err(Failure::State(error)) => {
                    tracing::error!(%error, "cannot safely drop deleted data; keeping it");
                    (items, outcome) = (&items[1..], Err(error.into()));
                }
                Err(failure) => return Err(failure),
            }
            tokio::task::yield_now().await;
        }
        outcome
    }
}

#[async_trait]
impl Job for GarbageCollection {
    fn spec(&self) -> JobSpec {
        JobSpec::new("phases of garbage collection", ROUND_INTERVAL)
    }

    async fn work(&mut self) -> Result<Duration, Failure> {
        let start = self.context.clock.now();
        // Each phase reports its own failures, which must not slow down the other phases.
        let _reported = self.collect().await;
        let took = self.context.clock.now().duration_since(start);
        let rest = ROUND_INTERVAL.saturating_sub(took);
        // A pause as long as the round leaves time for requests.
        Ok(if self.is_busy() { took.min(rest) } else { rest })
    }
}

fn decode_deletions(key: &[u8], value: &[u8]) -> Result<Vec<Deletion>, StateError> {
    let index = keys::parse_number(keys::DELETED, key).ok_or_else(|| damaged(key, &"invalid log index in the key"))?;
    Ok(decode_deleted(key, value)?.into_iter().map(|blob| Deletion { index, blob }).collect())
}

/// Runs `plans`, which return their numbers of extents, until a command is full. Returns how many have run.
fn plan_fitting(mut plans: impl Iterator<Item = Result<usize, StateError>>) -> Result<usize, StateError> {
    let (mut count, mut total) = (0, 0);
    while total < EXTENTS_PER_COMMAND
        && let Some(extents) = plans.next()
    {
        (count, total) = (count + 1, total + extents?);
    }
    Ok(count)
}

#[cfg(test)]
mod tests {
    use super::plan_fitting;

    #[test]
    fn command_is_limited_by_extents() {
        let counts = [0, 1, 64, 1000].map(|extents| plan_fitting((0..128).map(|_| Ok(extents))).unwrap());
        assert_eq!(counts, [128, 128, 4, 1]);
    }
}
