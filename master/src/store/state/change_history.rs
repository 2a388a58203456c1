use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::write_watch::WriteWatches;
use crate::store::apply::{AppliedState, Write};
use crate::store::{PENDING_RENAME_KEY, ReadError, WATCHED_PREFIX};

/// Maximum number of retained changes. The oldest are evicted first.
const CHANGES_LIMIT: usize = 65_536;
/// Maximum total size of the retained changes.
const CHANGES_LIMIT_BYTES: usize = 32 << 20;
/// Estimated memory overhead per change.
const CHANGE_OVERHEAD_BYTES: usize = 256;

/// A bounded in-memory history of changes to watched records. It starts empty at process start and after a snapshot
/// installation.
///
/// Readers pull from it and never block the writer, so a slow reader may miss evicted changes.
#[derive(Debug)]
pub struct ChangeHistory {
    ring: Mutex<Ring>,
    noticed: watch::Sender<u64>,
    /// The subscriptions of background jobs, to records of any kind.
    pub(crate) watches: WriteWatches,
}

// Part of the released interface, which the shared state of `watches` would otherwise remove.
impl std::panic::UnwindSafe for ChangeHistory {}

#[derive(Debug, Default)]
struct Ring {
    /// The changes, ordered by log index.
    changes: VecDeque<Arc<Change>>,
    size_bytes: usize,
    /// The history is complete after this index.
    lost: u64,
    /// Last applied log index.
    applied: u64,
}

/// A page of consecutive changes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChangePage {
    /// The changes. A page never splits the changes of one command.
    pub changes: Vec<Arc<Change>>,
    /// Log index up to which the page is complete.
    pub through: u64,
    /// Whether more changes follow.
    pub is_cut: bool,
}

/// Error for a request for changes that are no longer retained.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("changes up to index {lost} are no longer retained")]
pub struct HistoryLost {
    /// Changes up to this index may be missing.
    pub lost: u64,
}

impl Default for ChangeHistory {
    fn default() -> Self {
        Self { ring: Mutex::default(), noticed: watch::Sender::new(0), watches: WriteWatches::default() }
    }
}

impl ChangeHistory {
    /// Clears the history and restarts it at log index `applied`.
    pub(crate) fn begin(&self, applied: u64) {
        *self.ring.lock() = Ring { lost: applied, applied, ..Ring::default() };
        self.noticed.send_replace(applied);
    }

    /// Appends the changes of the commands up to `applied`.
    pub(crate) fn record(&self, changes: Vec<Change>, applied: u64) {
        let has_changes = !changes.is_empty();
        let mut ring = self.ring.lock();
        for change in changes {
            ring.push(change);
        }
        ring.applied = applied;
        drop(ring);
        if has_changes {
            self.noticed.send_replace(applied);
        }
    }

    /// Returns up to `limit` changes after `index`, plus any remaining changes of the last command.
    pub fn after(&self, index: u64, limit: usize) -> Result<ChangePage, HistoryLost> {
        self.ring.lock().after(index, limit)
    }

    /// Returns the last log index that the history covers.
    pub fn applied(&self) -> u64 {
        self.ring.lock().applied
    }

    /// Returns a channel that is notified when changes are added or the history is cleared.
    pub fn noticed(&self) -> watch::Receiver<u64> {
        self.noticed.subscribe()
    }
}

impl Ring {
    fn push(&mut self, change: Change) {
        self.size_bytes += weight_bytes(&change);
        self.changes.push_back(Arc::new(change));
        while self.changes.len() > CHANGES_LIMIT || self.size_bytes > CHANGES_LIMIT_BYTES {
            let Some(oldest) = self.changes.pop_front() else { return };
            self.size_bytes -= weight_bytes(&oldest);
            self.lost = oldest.index;
        }
    }

    fn after(&self, index: u64, limit: usize) -> Result<ChangePage, HistoryLost> {
        if index < self.lost {
            return Err(HistoryLost { lost: self.lost });
        }
        let start = self.changes.partition_point(|change| change.index <= index);
        let mut end = self.changes.len().min(start + limit);
        while end > start && self.changes.get(end).is_some_and(|next| next.index == self.changes[end - 1].index) {
            end += 1;
        }
        let changes: Vec<Arc<Change>> = self.changes.range(start..end).cloned().collect();
        let is_cut = end < self.changes.len();
        let through = changes.last().filter(|_| is_cut).map_or(self.applied, |last| last.index);
        Ok(ChangePage { changes, through, is_cut })
    }
}

fn weight_bytes(change: &Change) -> usize {
    change.size_bytes() + CHANGE_OVERHEAD_BYTES
}

/// A change to one watched record by one command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    /// Log index of the command.
    pub index: u64,
    /// The record's key.
    pub key: Bytes,
    /// The old value, or `None` if the record did not exist.
    pub before: Option<Bytes>,
    /// The new value, or `None` if the record was deleted.
    pub after: Option<Bytes>,
}

impl Change {
    /// Returns the changes that `writes` make to the watched records in `state`. Copies the bytes, so that a small
    /// value does not keep a large message buffer alive.
    pub(crate) fn of(state: &dyn AppliedState, writes: &[Write], index: u64) -> Result<Vec<Self>, ReadError> {
        let mut changes = Vec::new();
        let is_batch = writes.iter().any(|(key, _)| key == PENDING_RENAME_KEY);
        let watched = if is_batch { PENDING_RENAME_KEY } else { WATCHED_PREFIX };
        for (key, written) in writes.iter().filter(|(key, _)| key.starts_with(watched)) {
            let before = state.get(key)?.map(|stored| Bytes::copy_from_slice(&stored.value));
            let after = written.as_ref().map(|written| Bytes::copy_from_slice(&written.value));
            if before.is_some() || after.is_some() {
                changes.push(Self { index, key: Bytes::copy_from_slice(key), before, after });
            }
        }
        Ok(changes)
    }

    /// Returns the combined size of the key and both values.
    pub(super) fn size_bytes(&self) -> usize {
        let length = |value: &Option<Bytes>| value.as_ref().map_or(0, Bytes::len);
        self.key.len() + length(&self.before) + length(&self.after)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::{CHANGES_LIMIT, CHANGES_LIMIT_BYTES, ChangeHistory, HistoryLost};
    use crate::store::Change;

    fn change(index: u64, key: &str) -> Change {
        Change { index, key: Bytes::copy_from_slice(key.as_bytes()), before: None, after: None }
    }

    fn indexes(history: &ChangeHistory, after: u64, limit: usize) -> (Vec<u64>, u64, bool) {
        let page = history.after(after, limit).unwrap();
        (page.changes.iter().map(|change| change.index).collect(), page.through, page.is_cut)
    }

    #[test]
    fn page_does_not_split_a_command() {
        let history = ChangeHistory::default();
        history.record(vec![change(2, "a"), change(4, "b"), change(4, "c"), change(7, "d")], 9);
        assert_eq!(indexes(&history, 0, 10), (vec![2, 4, 4, 7], 9, false));
        assert_eq!(indexes(&history, 0, 2), (vec![2, 4, 4], 4, true));
        assert_eq!(indexes(&history, 4, 1), (vec![7], 9, false));
        assert_eq!(indexes(&history, 2, 1), (vec![4, 4], 4, true));
        assert_eq!(indexes(&history, 7, 1), (vec![], 9, false));
    }

    #[test]
    fn progress_without_changes_does_not_notify() {
        let history = ChangeHistory::default();
        let mut noticed = history.noticed();
        history.record(Vec::new(), 5);
        assert_eq!(indexes(&history, 5, 1), (vec![], 5, false));
        assert_eq!(history.applied(), 5);
        assert!(!noticed.has_changed().unwrap());
        history.record(vec![change(6, "a")], 6);
        assert!(noticed.has_changed().unwrap());
        assert_eq!(*noticed.borrow_and_update(), 6);
    }

    #[test]
    fn reading_evicted_changes_fails() {
        let history = ChangeHistory::default();
        let changes = (1..=CHANGES_LIMIT as u64 + 3).map(|index| change(index, "k"));
        history.record(changes.collect(), CHANGES_LIMIT as u64 + 3);
        assert_eq!(history.after(2, 1), Err(HistoryLost { lost: 3 }));
        assert_eq!(indexes(&history, 3, 2), (vec![4, 5], 5, true));
    }

    #[test]
    fn history_is_bounded_by_size() {
        let history = ChangeHistory::default();
        let changes = (1..=40_000).map(|index| change(index, &"k".repeat(1024)));
        history.record(changes.collect(), 40_000);
        let HistoryLost { lost } = history.after(0, 1).unwrap_err();
        let kept = history.after(lost, usize::MAX / 2).unwrap().changes;
        assert_eq!(kept.first().unwrap().index, lost + 1);
        let size_bytes: usize = kept.iter().map(|change| change.size_bytes()).sum();
        assert!((CHANGES_LIMIT_BYTES / 2..CHANGES_LIMIT_BYTES).contains(&size_bytes), "{size_bytes}");
    }

    #[test]
    fn reset_clears_history_and_notifies() {
        let history = ChangeHistory::default();
        history.record(vec![change(2, "a")], 2);
        let mut noticed = history.noticed();
        noticed.mark_unchanged();
        history.begin(50);
        assert!(noticed.has_changed().unwrap(), "watchers must be notified");
        assert_eq!(history.after(2, 10), Err(HistoryLost { lost: 50 }));
        assert_eq!(indexes(&history, 50, 10), (vec![], 50, false));
    }
}
