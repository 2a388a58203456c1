use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_proto::ids::PageId;
use futures_util::StreamExt;
use futures_util::stream;
use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;

use super::blob_drop::{Deletion, plan_drop, plan_page_drop};
use super::chunk_deletion::delete_chunks;
use super::grace::GraceTracker;
use super::revocation::Revocation;
use crate::clock::Clock;
use crate::cluster::nodes::Nodes;
use crate::cluster::sessions::Sessions;
use crate::state::failure::{Failure, StateError};
use crate::state::history::Horizon;
use crate::state::keys;
use crate::state::ledger::Ledger;
use crate::state::settings_record::whole_ms;
use crate::state::{State, damaged, decode_deleted};
use crate::store::StoreSession;

/// Interval between garbage collection rounds.
const ROUND_INTERVAL: Duration = Duration::from_millis(500);
/// Maximum number of deletion records examined per round.
const DELETIONS_PER_ROUND: usize = 1024;
/// Maximum number of blobs dropped by one command.
const BLOBS_PER_COMMAND: usize = 128;
/// Maximum number of extents whose segments one command reads. The master serves nothing else while it plans.
const EXTENTS_PER_COMMAND: usize = 256;
/// Maximum number of unused extent pages dropped per round.
const PAGES_PER_ROUND: usize = 1024;
/// Maximum number of extent pages dropped by one command.
const PAGES_PER_COMMAND: usize = 4;
/// Maximum number of commands in flight.
const MAX_CONCURRENT_COMMANDS: usize = 16;

/// The garbage collection job. It turns deleted blobs into garbage records, deletes garbage chunks from nodes, and
/// cleans up after ended sessions.
pub(crate) struct GarbageCollection {
    ledger: Ledger,
    clock: Arc<dyn Clock>,
    sessions: Arc<Sessions>,
    nodes: Arc<Nodes>,
    grace: GraceTracker,
    revocation: Revocation,
    deleted: Phase,
    pages: Phase,
    garbage: Phase,
    revocations: Phase,
}

/// A part of the job that passes over the records under one prefix, a page in each round.
struct Phase {
    name: &'static str,
    prefix: &'static [u8],
    /// The start of the next page.
    from: Bytes,
    has_failed: bool,
}

impl Phase {
    fn new(name: &'static str, prefix: &'static [u8]) -> Self {
        Self { name, prefix, from: Bytes::from_static(prefix), has_failed: false }
    }

    /// Continues at `next`, or starts a new pass.
    fn advance(&mut self, next: Option<Bytes>) {
        self.from = next.unwrap_or(Bytes::from_static(self.prefix));
    }

    /// Reports the result of a round. Only a whole pass counts as a success, or good pages would hide a failing one.
    fn report(&mut self, ledger: &Ledger, result: &Result<(), Failure>) {
        let is_complete = self.from == self.prefix;
        if result.is_err() || (is_complete && !self.has_failed) {
            ledger.jobs().record(self.name, result);
        }
        self.has_failed = !is_complete && (self.has_failed || result.is_err());
    }
}

impl GarbageCollection {
    /// Creates the job for a newly elected master.
    pub(crate) fn new(ledger: Ledger, clock: Arc<dyn Clock>, sessions: Arc<Sessions>, nodes: Arc<Nodes>) -> Self {
        Self {
            ledger,
            clock,
            sessions,
            nodes,
            grace: GraceTracker::default(),
            revocation: Revocation::default(),
            deleted: Phase::new("garbage collection", keys::DELETED),
            pages: Phase::new("collection of extent pages", keys::UNUSED_PAGES),
            garbage: Phase::new("chunk deletion", keys::GARBAGE),
            revocations: Phase::new("session revocation", keys::REVOCATIONS),
        }
    }

    /// Runs the job until `stop` is cancelled.
    pub(crate) async fn run(mut self, stop: CancellationToken) {
        let mut ticks = tokio::time::interval(ROUND_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                () = stop.cancelled() => return,
                _ = ticks.tick() => {}
            }
            let _reported = self.round().await;
        }
    }

    /// Runs one bounded batch of each phase, and reports the results. A failed deletion of chunks is only reported.
    /// A failed phase does not prevent the others.
    pub(crate) async fn round(&mut self) -> Result<(), Failure> {
        if self.nodes.jobs_are_paused() {
            return Ok(());
        }
        let dropped = self.drop_deleted().await;
        self.deleted.report(&self.ledger, &dropped);
        let pages = self.drop_unused_pages().await;
        self.pages.report(&self.ledger, &pages);
        let deleted = delete_chunks(&self.ledger, &self.nodes, &self.garbage.from).await;
        let deleted = deleted.and_then(|(next, sent)| {
            self.garbage.advance(next);
            sent
        });
        self.garbage.report(&self.ledger, &deleted);
        let revoked = self.revocation.round(&self.ledger, &self.nodes, &self.revocations.from).await;
        let revoked = revoked.map(|next| self.revocations.advance(next));
        self.revocations.report(&self.ledger, &revoked);
        dropped.and(pages).and(revoked)
    }

    /// Returns whether nothing may be dropped, because a retained orphan may use the segments of a deleted blob.
    fn retains_orphans(&self) -> Result<bool, StateError> {
        self.nodes.retains_orphans(&State(self.ledger.view()?.as_ref()))
    }

    /// Drops deleted blobs whose grace period has expired and that no live session may still read.
    async fn drop_deleted(&mut self) -> Result<(), Failure> {
        let deleted = self.expired_deletions()?;
        if let Some(last) = deleted.last() {
            self.nodes.commands().reclaim().begin_collection(last.index).await;
        }
        if self.retains_orphans()? {
            return Ok(());
        }
        let dropping = group_deletions(deleted).into_iter().map(|group| self.drop_group(group));
        let outcomes: Vec<_> = stream::iter(dropping).buffer_unordered(MAX_CONCURRENT_COMMANDS).collect().await;
        outcomes.into_iter().collect()
    }

    /// Drops the next batch of extent pages that no blob uses. Pages of one file share segments, so their commands run
    /// one at a time.
    async fn drop_unused_pages(&mut self) -> Result<(), Failure> {
        if self.retains_orphans()? {
            return Ok(());
        }
        let marked = State(self.ledger.view()?.as_ref()).page(keys::UNUSED_PAGES, &self.pages.from, PAGES_PER_ROUND)?;
        self.pages.advance(marked.get(PAGES_PER_ROUND - 1).map(|(key, _)| keys::successor(key)));
        let ids = marked.iter().filter_map(|(key, _)| keys::parse_id(keys::UNUSED_PAGES, key));
        let ids: Vec<PageId> = ids.map(PageId::from_bytes).collect();
        self.drop_each(&ids, PAGES_PER_COMMAND, |session, page| plan_page_drop(session, *page)).await
    }

    /// Returns the next batch of deletions whose grace period has expired.
    fn expired_deletions(&mut self) -> Result<Vec<Deletion>, StateError> {
        let view = self.ledger.view()?;
        let period = State(view.as_ref()).cluster_settings()?.collection_grace;
        // An election restarts the tracker, but must not delay the space that the history has given up for a writer.
        let horizon = Horizon::read(&State(view.as_ref()))?;
        if horizon.at_ms.saturating_add(whole_ms(period)) <= self.clock.unix_ms() {
            self.grace.expire_through(horizon.index);
        }
        let past = self.grace.advance(self.clock.now(), view.applied_index(), period);
        let page = State(view.as_ref()).page(keys::DELETED, &self.deleted.from, DELETIONS_PER_ROUND)?;
        let mut deleted = Vec::new();
        let mut next = None;
        for (position, (key, found)) in page.iter().enumerate() {
            let index =
                keys::parse_number(keys::DELETED, key).ok_or_else(|| damaged(key, &"invalid log index in the key"))?;
            if index > past {
                break;
            }
            deleted.push(Deletion { index, blobs: decode_deleted(key, &found.record)? });
            if position + 1 == DELETIONS_PER_ROUND {
                next = Some(keys::successor(key));
            }
        }
        self.deleted.advance(next);
        Ok(deleted)
    }

    /// Drops a group of blobs. Blobs that a client may still read are left for a later round.
    async fn drop_group(&self, group: Vec<Deletion>) -> Result<(), Failure> {
        let mut singles = Vec::new();
        for Deletion { index, blobs } in group {
            singles.extend(blobs.into_iter().map(|blob| Deletion { index, blobs: vec![blob] }));
        }
        let plan = |session: &mut StoreSession, deletion: &Deletion| {
            plan_drop(session, deletion, |released_at, segments| {
                !self.sessions.table().all_have_released(released_at, segments, self.clock.now())
            })
        };
        let (mut rest, mut outcome) = (singles.as_slice(), Ok(()));
        while !rest.is_empty() && matches!(outcome, Ok(()) | Err(Failure::State(_))) {
            let (batch, later) = rest.split_at(self.batch_length(rest)?);
            outcome = self.drop_each(batch, BLOBS_PER_COMMAND, plan).await.and(outcome);
            rest = later;
            tokio::task::yield_now().await;
        }
        outcome
    }

    /// Returns how many of the deletions of single blobs fit into one command.
    fn batch_length(&self, singles: &[Deletion]) -> Result<usize, StateError> {
        let view = self.ledger.view()?;
        // The plan reports an unreadable record.
        let blobs = singles.iter().map(|single| State(view.as_ref()).blob(single.blobs[0]).ok().flatten());
        Ok(fitting_blobs(blobs.map(|found| found.map_or(0, |found| found.record.blob.extents.len()))))
    }

    /// Runs the idempotent `plan` for all `items`, up to `limit` in a command. An item with unreadable or inconsistent
    /// records is kept, and its error is returned after the other items have been dropped.
    async fn drop_each<T>(
        &self,
        items: &[T],
        limit: usize,
        plan: impl Fn(&mut StoreSession, &T) -> Result<(), StateError>,
    ) -> Result<(), Failure> {
        let all =
            |session: &mut StoreSession, batch: &[T]| Ok(batch.iter().try_for_each(|item| plan(session, item))?);
        let outcome = self.ledger.transact_batches(items, limit, all).await;
        if matches!(outcome, Err(Failure::State(_))) {
            for item in items {
                match self.ledger.transact(|session| Ok(plan(session, item)?)).await {
                    Ok(_) => {}
                    Err(Failure::State(error)) => {
                        tracing::error!(%error, "cannot safely drop deleted data; keeping it");
                    }
                    Err(failure) => return Err(failure),
                }
            }
        }
        outcome.map(drop)
    }
}

/// Splits `deletions` into groups of about `BLOBS_PER_COMMAND` blobs.
fn group_deletions(deletions: Vec<Deletion>) -> Vec<Vec<Deletion>> {
    let mut groups: Vec<Vec<Deletion>> = Vec::new();
    let mut capacity = 0;
    for deletion in deletions {
        if capacity == 0 {
            groups.push(Vec::new());
            capacity = BLOBS_PER_COMMAND;
        }
        capacity = capacity.saturating_sub(deletion.blobs.len());
        groups.last_mut().expect("the list of groups is not empty").push(deletion);
    }
    groups
}

/// Returns how many blobs with these numbers of extents one command drops, which is at least one.
fn fitting_blobs(extents: impl Iterator<Item = usize>) -> usize {
    let mut total = 0;
    let fits = |count: &usize| {
        total += count;
        total <= EXTENTS_PER_COMMAND
    };
    extents.take(BLOBS_PER_COMMAND).take_while(fits).count().max(1)
}

#[cfg(test)]
mod tests {
    use super::fitting_blobs;

    #[test]
    fn command_is_limited_by_blobs_and_by_extents() {
        assert_eq!([0, 1, 64, 1000].map(|extents| fitting_blobs(std::iter::repeat(extents))), [128, 128, 4, 1]);
    }
}
