//! Finds the changes that a mount's watch must report before the mount may use a lock. Without this, the mount would
//! wait up to a second for the watch's next progress message.

use cairn_proto::wire::WatchPosition;

use crate::state::keys;
use crate::store::ChangeHistory;

/// Maximum number of changes that one lock request scans.
const SCANNED_CHANGES_LIMIT: usize = 4096;
/// Maximum number of log indexes in one response.
const INDEXES_LIMIT: usize = 64;

/// Returns the latest commands up to `granted_at` that changed watched keys after the watch's position. Also returns
/// the log index up to which further such commands may exist, or 0.
pub(super) fn unreported_changes(history: &ChangeHistory, watch: &WatchPosition, granted_at: u64) -> (Vec<u64>, u64) {
    let page = match history.after(watch.index, SCANNED_CHANGES_LIMIT) {
        Ok(page) if !page.is_cut => page,
        Ok(_) | Err(_) => return (Vec::new(), granted_at),
    };
    let prefix = [keys::KEYS, watch.prefix.as_bytes()].concat();
    let watched = page.changes.iter().filter(|change| change.index <= granted_at && change.key.starts_with(&prefix));
    let mut indexes: Vec<u64> = watched.map(|change| change.index).collect();
    indexes.dedup();
    let latest = indexes.split_off(indexes.len().saturating_sub(INDEXES_LIMIT));
    (latest, indexes.last().copied().unwrap_or(0))
}
