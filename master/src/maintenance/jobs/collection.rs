use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_proto::ids::{BlobId, PageId};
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
/// Number of blobs at which a command is full and accepts no further deletion.
const BLOBS_PER_COMMAND: usize = 128;
/// Maximum number of unused extent pages dropped per round.
const PAGES_PER_ROUND: usize = 1024;
/// Maximum number of extent pages dropped by one command. Their garbage records fit even with the widest layout.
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
    deleted_from: Bytes,
    pages_from: Bytes,
    garbage_from: Bytes,
    revocations_from: Bytes,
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
            deleted_from: Bytes::from_static(keys::DELETED),
            pages_from: Bytes::from_static(keys::UNUSED_PAGES),
            garbage_from: Bytes::from_static(keys::GARBAGE),
            revocations_from: Bytes::from_static(keys::REVOCATIONS),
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
            if let Err(error) = self.round().await {
                tracing::warn!(%error, "garbage collection round failed; retrying in the next round");
            }
        }
    }

    /// Runs one bounded batch of each of the three phases. A failed phase does not prevent the others.
    pub(crate) async fn round(&mut self) -> Result<(), Failure> {
        if self.nodes.jobs_are_paused() {
            return Ok(());
        }
        let dropped = self.drop_deleted().await;
        let first = Bytes::from_static(keys::GARBAGE);
        let deleted = delete_chunks(&self.ledger, &self.nodes, &self.garbage_from).await;
        let deleted = deleted.map(|next| self.garbage_from = next.unwrap_or(first));
        let first = Bytes::from_static(keys::REVOCATIONS);
        let revoked = self.revocation.round(&self.ledger, &self.nodes, &self.revocations_from).await;
        let revoked = revoked.map(|next| self.revocations_from = next.unwrap_or(first));
        dropped.and(deleted).and(revoked)
    }

    /// Drops deleted blobs whose grace period has expired and that no live session may still read. Does nothing while
    /// orphans are retained, because an orphan may use the segments of a deleted blob.
    async fn drop_deleted(&mut self) -> Result<(), Failure> {
        if self.nodes.retains_orphans(&State(self.ledger.view()?.as_ref()))? {
            return Ok(());
        }
        let deleted = self.expired_deletions()?;
        let dropping = group_deletions(deleted).into_iter().map(|group| self.drop_group(group));
        let outcomes: Vec<_> = stream::iter(dropping).buffer_unordered(MAX_CONCURRENT_COMMANDS).collect().await;
        let pages = self.drop_unused_pages().await;
        outcomes.into_iter().chain([pages]).collect()
    }

    /// Drops the next batch of extent pages that no blob uses. Pages of one file share segments, so their commands run
    /// one at a time.
    async fn drop_unused_pages(&mut self) -> Result<(), Failure> {
        let marked = State(self.ledger.view()?.as_ref()).page(keys::UNUSED_PAGES, &self.pages_from, PAGES_PER_ROUND)?;
        let last = marked.last().filter(|_| marked.len() == PAGES_PER_ROUND);
        self.pages_from = last.map_or(Bytes::from_static(keys::UNUSED_PAGES), |(key, _)| keys::successor(key));
        let ids = marked.iter().filter_map(|(key, _)| keys::parse_id(keys::UNUSED_PAGES, key));
        let ids: Vec<PageId> = ids.map(PageId::from_bytes).collect();
        for group in ids.chunks(PAGES_PER_COMMAND) {
            if self.drop_pages(group).await?.is_ok() {
                continue;
            }
            for page in group {
                if let Err(error) = self.drop_pages(&[*page]).await? {
                    tracing::error!(%page, %error, "cannot safely drop an unused extent page; keeping it");
                }
            }
        }
        Ok(())
    }

    async fn drop_pages(&self, pages: &[PageId]) -> Result<Result<(), StateError>, Failure> {
        self.try_drop(|session| pages.iter().try_for_each(|page| plan_page_drop(session, *page))).await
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
        let page = State(view.as_ref()).page(keys::DELETED, &self.deleted_from, DELETIONS_PER_ROUND)?;
        let mut deleted = Vec::new();
        let mut next = Bytes::from_static(keys::DELETED);
        for (position, (key, found)) in page.iter().enumerate() {
            let index =
                keys::parse_number(keys::DELETED, key).ok_or_else(|| damaged(key, &"invalid log index in the key"))?;
            if index > past {
                break;
            }
            deleted.push(Deletion { index, blobs: decode_deleted(key, &found.record)? });
            if position + 1 == DELETIONS_PER_ROUND {
                next = keys::successor(key);
            }
        }
        self.deleted_from = next;
        Ok(deleted)
    }

    /// Drops a group of blobs in one command. Blobs that a client may still read, or whose records are inconsistent,
    /// are left for a later round.
    async fn drop_group(&self, group: Vec<Deletion>) -> Result<(), Failure> {
        let Err(error) = self.drop_all(&group).await? else { return Ok(()) };
        let blobs = group.iter().flat_map(|one| one.blobs.iter().map(|blob| (one.index, *blob)));
        let blobs: Vec<(u64, BlobId)> = blobs.collect();
        if let [(_, blob)] = blobs.as_slice() {
            tracing::error!(%blob, %error, "cannot safely drop a deleted blob; keeping it");
            return Ok(());
        }
        for (index, blob) in blobs {
            let alone = Deletion { index, blobs: vec![blob] };
            if let Err(error) = self.drop_all(std::slice::from_ref(&alone)).await? {
                tracing::error!(%blob, %error, "cannot safely drop a deleted blob; keeping it");
            }
        }
        Ok(())
    }

    /// Drops `deletions` in one command.
    async fn drop_all(&self, deletions: &[Deletion]) -> Result<Result<(), StateError>, Failure> {
        let sessions = self.sessions.table();
        let plan = |session: &mut StoreSession| {
            for deletion in deletions {
                plan_drop(session, deletion, |released_at, segments| {
                    !sessions.all_have_released(released_at, segments, self.clock.now())
                })?;
            }
            Ok(())
        };
        self.try_drop(plan).await
    }

    /// Runs one command. The inner error reports unreadable or inconsistent records.
    async fn try_drop(
        &self,
        plan: impl Fn(&mut StoreSession) -> Result<(), StateError>,
    ) -> Result<Result<(), StateError>, Failure> {
        match self.ledger.transact(|session: &mut StoreSession| Ok(plan(session)?)).await {
            Ok(_) => Ok(Ok(())),
            Err(Failure::State(error)) => Ok(Err(error)),
            Err(failure) => Err(failure),
        }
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
