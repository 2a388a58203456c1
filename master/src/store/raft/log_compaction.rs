//! Early log compaction for a nearly full disk.

use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;

use super::super::MemberState;
use super::group::Group;

/// Timeout for taking a snapshot, which flushes memtables and hard-links files.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(30);
/// Timeout for a purge. Entries that are still in use are purged later.
const PURGE_TIMEOUT: Duration = Duration::from_secs(5);

impl Group {
    /// Takes a snapshot and purges the log up to the last entry that every active master has. An inactive master that
    /// falls behind this point will need a snapshot.
    pub(crate) async fn compact_log(&self, active_window: Duration) -> Result<(), String> {
        let applied = self.raft.metrics().borrow_watched().last_applied;
        self.raft.trigger().snapshot().await.map_err(|error| error.to_string())?;
        let taken = self.raft.wait(Some(SNAPSHOT_TIMEOUT));
        let taken = taken.metrics(|metrics| metrics.snapshot >= applied, "snapshot for log compaction").await;
        let snapshot = taken.map_err(|error| error.to_string())?.snapshot.map_or(0, |log_id| log_id.index);
        let members = self.members(active_window);
        let active_members = members.iter().filter(|member| member.state == MemberState::Active);
        let upto = active_members.filter_map(|member| member.applied_index).fold(snapshot, u64::min);
        if upto <= self.log_size().purged_index {
            return Ok(());
        }
        self.raft.trigger().purge_log(upto).await.map_err(|error| error.to_string())?;
        let removed = self.raft.wait(Some(PURGE_TIMEOUT));
        let removed = removed.metrics(|metrics| metrics.purged.is_some_and(|purged| purged.index >= upto), "log purge");
        removed.await.map(drop).map_err(|error| error.to_string())
    }
}
