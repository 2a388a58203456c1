//! Key watches. Each watcher receives the changes of the keys that match its pattern, in log order.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_proto::records::Pattern;
use cairn_proto::wire::ChangeKind;
use cairn_proto::{MESSAGE_LIMIT_BYTES, Refusal, wire};
use prost::Message;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::{Instant, sleep_until};

use crate::clock::Clock;
use crate::cluster::context::Context;
use crate::state::failure::{Failure, StateError};
use crate::state::pending_rename::PendingRename;
use crate::state::{decode_entry, decode_key, keys};
use crate::store::{Change, ChangeHistory, ChangePage, HistoryLost, LeaderStatus};

#[cfg(test)]
mod tests;

/// Interval between progress messages while no watched key changes.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of changes scanned for one message.
const PAGE_CHANGES: usize = 512;
/// Number of changes in each part of a response that exceeds the message limit.
const PART_CHANGES: usize = 2048;
/// Minimum interval between messages with changes, so that frequent changes are batched.
const BATCH_INTERVAL: Duration = Duration::from_millis(10);

/// A cursor into the change history for one watch.
///
/// A watcher reads on demand and buffers at most one response. So a slow watcher delays no other request, but fails
/// with `HistoryLost` once the history at its position is dropped.
pub(crate) struct Watcher {
    context: Context,
    history: Arc<ChangeHistory>,
    noticed: watch::Receiver<u64>,
    leader_status: watch::Receiver<LeaderStatus>,
    pattern: Pattern,
    joins_parts: bool,
    /// Signals the recalls of the client's tree leases, if it takes any.
    recalls: Option<Arc<Notify>>,
    /// The unsent parts of the current response.
    parts: VecDeque<wire::WatchResponse>,
    /// The log index up to which all changes were scanned.
    position: u64,
    progress_at: Instant,
    next_read_at: Instant,
    _permit: OwnedSemaphorePermit,
}

impl Watcher {
    fn new(context: Context, request: WatchRequest, permit: OwnedSemaphorePermit) -> Self {
        let history = context.ledger.changes();
        let now = Instant::now();
        Self {
            position: request.after.unwrap_or_else(|| history.applied()),
            noticed: history.noticed(),
            leader_status: context.ledger.leader_status(),
            history,
            pattern: request.pattern,
            joins_parts: request.joins_parts,
            recalls: (request.holder != 0).then(|| context.ledger.subscribe_to_recalls(request.holder)),
            parts: VecDeque::new(),
            progress_at: now,
            next_read_at: now,
            _permit: permit,
            context,
        }
    }

    /// Waits for the next message, which contains changes, a recall or only progress. Fails if this master is no longer
    /// elected, or if unread changes were dropped from the history.
    pub(crate) async fn next(&mut self) -> Result<wire::WatchResponse, Failure> {
        let Some(recalls) = self.recalls.clone() else { return self.next_changes().await };
        // A recall would end a response that is sent in parts.
        let (applied_index, is_between_responses) = (self.position, self.parts.is_empty());
        let message = tokio::select! {
            biased;
            () = recalls.notified(), if is_between_responses => {
                wire::WatchResponse { applied_index, recalls_leases: true, ..Default::default() }
            }
            message = self.next_changes() => message?,
        };
        Ok(wire::WatchResponse { offers_leases: true, ..message })
    }

    /// Waits for changes or progress. The call is cancel safe.
    async fn next_changes(&mut self) -> Result<wire::WatchResponse, Failure> {
        loop {
            if let Some(part) = self.parts.pop_front() {
                return Ok(part);
            }
            sleep_until(self.next_read_at).await;
            self.noticed.mark_unchanged();
            let page = self.history.after(self.position, PAGE_CHANGES).map_err(lost)?;
            // Check the lease after reading: if it is still valid, no other master can have committed a change.
            self.context.ledger.require_leader(self.context.clock.now())?;
            match self.message(&page)? {
                Some(message) if message.encoded_len() <= MESSAGE_LIMIT_BYTES => return Ok(message),
                Some(message) if self.joins_parts => self.parts = split(&message),
                Some(message) => return Err(lost(HistoryLost { lost: message.applied_index }).into()),
                None if page.is_cut => tokio::task::yield_now().await,
                None => self.wait_for_change().await,
            }
        }
    }

    fn message(&mut self, page: &ChangePage) -> Result<Option<wire::WatchResponse>, Failure> {
        for change in &page.changes {
            // No message can hold all changes of such a rename. A new listing waits for its last batch.
            if PendingRename::takes_effect_in(change, self.pattern.literal_prefix())? {
                return Err(lost(HistoryLost { lost: change.index }).into());
            }
        }
        // The watcher may have reached a higher index on the previous elected master.
        let moves = page.through >= self.position;
        self.position = self.position.max(page.through);
        let changes = page.changes.iter().filter(|change| change.key.starts_with(keys::KEYS));
        let changes = changes.filter_map(|change| key_change(change, &self.pattern).transpose());
        let changes = changes.collect::<Result<Vec<_>, _>>()?;
        let now = Instant::now();
        if changes.is_empty() && (page.is_cut || !moves || now < self.progress_at) {
            return Ok(None);
        }
        self.progress_at = now + PROGRESS_INTERVAL;
        if !changes.is_empty() && !page.is_cut {
            self.next_read_at = now + BATCH_INTERVAL;
        }
        Ok(Some(wire::WatchResponse { changes, applied_index: self.position, ..Default::default() }))
    }

    /// Waits until any key changes, the election status changes, or a progress message is due.
    async fn wait_for_change(&mut self) {
        let due = self.progress_at.max(Instant::now() + BATCH_INTERVAL);
        // A closed channel means that this master is stopping, which the next lease check reports.
        tokio::select! {
            _ = self.noticed.changed() => {}
            _ = self.leader_status.changed() => {}
            () = sleep_until(due) => {}
        }
    }
}

/// Splits a response into parts that fit the message limit. The last part has only the log index.
fn split(message: &wire::WatchResponse) -> VecDeque<wire::WatchResponse> {
    let part = |changes: &[_]| wire::WatchResponse { changes: changes.to_vec(), continues: true, ..Default::default() };
    let last = wire::WatchResponse { applied_index: message.applied_index, ..Default::default() };
    message.changes.chunks(PART_CHANGES).map(part).chain([last]).collect()
}

fn lost(lost: HistoryLost) -> Refusal {
    Refusal::HistoryLost { lost: lost.lost.to_string() }
}

/// Converts a record change into a watch event. Returns `None` if the key does not match `pattern`.
fn key_change(change: &Change, pattern: &Pattern) -> Result<Option<wire::KeyChange>, StateError> {
    let key = decode_key(&change.key)?;
    if !pattern.matches(key) {
        return Ok(None);
    }
    let entry = |value: &Option<Bytes>| value.as_ref().map(|value| decode_entry(&change.key, value)).transpose();
    let (before, after) = (entry(&change.before)?, entry(&change.after)?);
    let kind = match (&before, &after) {
        (_, None) => ChangeKind::Removed,
        (None, Some(_)) => ChangeKind::Created,
        (Some(before), Some(after)) if before.blob == after.blob => ChangeKind::Attributes,
        (Some(_), Some(_)) => ChangeKind::Replaced,
    };
    Ok(Some(wire::KeyChange { index: change.index, key: key.to_owned(), kind: kind.into(), entry: after }))
}

/// A request to watch keys.
#[derive(Debug, Clone)]
pub(crate) struct WatchRequest {
    /// The pattern that selects the keys to watch.
    pub pattern: Pattern,
    /// The log index after which to report changes. `None` starts at the current index.
    pub after: Option<u64>,
    /// Whether the client joins a response that is sent in parts.
    pub joins_parts: bool,
    /// The number under which the client takes tree leases, or 0.
    pub holder: u64,
}

impl TryFrom<wire::WatchRequest> for WatchRequest {
    type Error = Refusal;

    fn try_from(request: wire::WatchRequest) -> Result<Self, Refusal> {
        let invalid = |error| Refusal::invalid(format!("invalid pattern: {error}"));
        Ok(Self {
            pattern: Pattern::new(&request.pattern).map_err(invalid)?,
            after: request.after_index,
            joins_parts: request.joins_parts,
            holder: request.holder,
        })
    }
}

/// Maximum number of concurrent watchers.
const WATCHERS_LIMIT: usize = 1024;

/// Creates watchers, up to a limit.
pub(crate) struct Watchers {
    context: Context,
    permits: Arc<Semaphore>,
}

impl Watchers {
    /// Creates the watcher manager for one election.
    pub(crate) fn new(context: Context) -> Self {
        Self { context, permits: Arc::new(Semaphore::new(WATCHERS_LIMIT)) }
    }

    /// Creates a watcher, or fails with `TooManyWatchers`. The watcher counts against the limit until it is dropped.
    pub(crate) fn admit(&self, request: WatchRequest) -> Result<Watcher, Refusal> {
        let permit = Arc::clone(&self.permits).try_acquire_owned();
        let permit = permit.map_err(|_| Refusal::TooManyWatchers { limit: WATCHERS_LIMIT.to_string() })?;
        Ok(Watcher::new(self.context.clone(), request, permit))
    }
}
