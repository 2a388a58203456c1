use openraft::async_runtime::watch::WatchReceiver;

use super::Group;

/// A master's Raft term and log position.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RaftProgress {
    /// The current Raft term.
    pub term: u64,
    /// Index of the last log entry, or 0 if the log is empty.
    pub last_index: u64,
    /// Index of the last applied entry.
    pub applied_index: u64,
}

impl Group {
    /// Returns this master's term and log position.
    pub(crate) fn progress(&self) -> RaftProgress {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        RaftProgress {
            term: metrics.current_term,
            last_index: metrics.last_log_index.unwrap_or(0),
            applied_index: metrics.last_applied.map_or(0, |log_id| log_id.index),
        }
    }
}
