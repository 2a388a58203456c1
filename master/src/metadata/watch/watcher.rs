use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use cairn_proto::{MESSAGE_LIMIT_BYTES, Refusal, wire};
use prost::Message;
use tokio::sync::{OwnedSemaphorePermit, watch};
use tokio::time::{Instant, sleep_until};

use super::WatchRequest;
use super::key_change::key_change;
use crate::clock::Clock;
use crate::metadata::blobs::Pattern;
use crate::state::failure::Failure;
use crate::state::ledger::Ledger;
use crate::store::{ChangeHistory, ChangePage, HistoryLost, LeaderStatus};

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
    ledger: Ledger,
    clock: Arc<dyn Clock>,
    history: Arc<ChangeHistory>,
    noticed: watch::Receiver<u64>,
    leader_status: watch::Receiver<LeaderStatus>,
    pattern: Pattern,
    joins_parts: bool,
    /// The unsent parts of the current response.
    parts: VecDeque<wire::WatchResponse>,
    /// The log index up to which all changes were scanned.
    position: u64,
    progress_at: Instant,
    next_read_at: Instant,
    _permit: OwnedSemaphorePermit,
}

impl Watcher {
    pub(super) fn new(
        ledger: Ledger,
        clock: Arc<dyn Clock>,
        request: WatchRequest,
        permit: OwnedSemaphorePermit,
    ) -> Self {
        let history = ledger.changes();
        let now = Instant::now();
        Self {
            position: request.after.unwrap_or_else(|| history.applied()),
            noticed: history.noticed(),
            leader_status: ledger.leader_status(),
            history,
            ledger,
            clock,
            pattern: request.pattern,
            joins_parts: request.joins_parts,
            parts: VecDeque::new(),
            progress_at: now,
            next_read_at: now,
            _permit: permit,
        }
    }

    /// Waits for the next message, which contains changes or only progress. Fails if this master is no longer elected,
    /// or if unread changes were dropped from the history.
    pub(crate) async fn next(&mut self) -> Result<wire::WatchResponse, Failure> {
        loop {
            if let Some(part) = self.parts.pop_front() {
                return Ok(part);
            }
            sleep_until(self.next_read_at).await;
            self.noticed.mark_unchanged();
            let page = self.history.after(self.position, PAGE_CHANGES).map_err(lost)?;
            // Check the lease after reading: if it is still valid, no other master can have committed a change.
            self.ledger.require_leader(self.clock.now())?;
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
        // The watcher may have reached a higher index on the previous elected master.
        let moves = page.through >= self.position;
        self.position = self.position.max(page.through);
        let changes = page.changes.iter().filter_map(|change| key_change(change, &self.pattern).transpose());
        let changes = changes.collect::<Result<Vec<_>, _>>()?;
        let now = Instant::now();
        if changes.is_empty() && (page.is_cut || !moves || now < self.progress_at) {
            return Ok(None);
        }
        self.progress_at = now + PROGRESS_INTERVAL;
        if !changes.is_empty() && !page.is_cut {
            self.next_read_at = now + BATCH_INTERVAL;
        }
        Ok(Some(wire::WatchResponse { changes, applied_index: self.position, continues: false }))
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
    let part = |changes: &[_]| wire::WatchResponse { changes: changes.to_vec(), applied_index: 0, continues: true };
    let last = wire::WatchResponse { applied_index: message.applied_index, ..Default::default() };
    message.changes.chunks(PART_CHANGES).map(part).chain([last]).collect()
}

fn lost(lost: HistoryLost) -> Refusal {
    Refusal::HistoryLost { lost: lost.lost.to_string() }
}
