//! Helpers that wait for Raft log purges and snapshot installations.

use std::time::Duration;

use cairn_tests::store_group::{StoreGroup, WAIT_TIMEOUT};
use tokio::time::{sleep, timeout};

/// Polling interval for conditions that have no notification.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Timeout for a log to be purged after a snapshot.
const PURGE_TIMEOUT: Duration = Duration::from_secs(10);

async fn until(holds: impl Fn() -> bool) {
    while !holds() {
        sleep(POLL_INTERVAL).await;
    }
}

/// Waits until the log of every master in `ids` has at most `limit_entries` entries.
pub(crate) async fn wait_for_short_logs(group: &StoreGroup, ids: &[u64], limit_entries: u64) {
    let entries = |id: &u64| group.store(*id).unwrap().log_size().entries();
    let shrinking = timeout(PURGE_TIMEOUT, until(|| ids.iter().all(|id| entries(id) <= limit_entries)));
    let short = shrinking.await.is_ok();
    assert!(short, "{limit_entries} entries allowed, logs have {:?}", ids.iter().map(entries).collect::<Vec<_>>());
}

/// Waits until every running master has purged its log beyond `index`.
pub(crate) async fn wait_for_purge(group: &StoreGroup, index: u64) {
    let purged = || group.ids().into_iter().filter_map(|id| group.store(id)).map(|store| store.log_size().purged_index);
    let all_purged = timeout(WAIT_TIMEOUT, until(|| purged().all(|purged| purged > index)));
    let begin_after = all_purged.await.is_ok();
    assert!(
        begin_after,
        "inconclusive: the logs must be purged beyond index {index}, but are purged up to {:?}",
        purged().collect::<Vec<_>>()
    );
}

/// Waits until a master has installed more snapshots than `before`.
pub(crate) async fn wait_for_snapshot_install(group: &StoreGroup, id: u64, before: u64) {
    let installing = timeout(WAIT_TIMEOUT, until(|| group.snapshots_installed(id) > before));
    installing.await.unwrap_or_else(|_| panic!("master {id} caught up without a snapshot"));
}
