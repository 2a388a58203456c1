//! The state of a queue, as commands and pages show it.

use cairn_proto::wire;
use serde::Serialize;

/// The counts of a queue. The status omits the pattern, the key and the problem for an access key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct QueueLine {
    pub name: String,
    /// `None` for the queue of a webhook, and where it is omitted.
    pub pattern: Option<String>,
    /// Includes the running files.
    pub waiting: u64,
    pub running: u64,
    pub failed: u64,
    /// The removals that were not recorded because too many were waiting.
    pub dropped: u64,
    /// The oldest of the next waiting files, and the time since it first became due.
    pub oldest_key: Option<String>,
    pub oldest_age_s: Option<u64>,
    pub workers: u32,
    pub adding_existing: bool,
    /// Why a worker cannot finish any file.
    pub problem: Option<String>,
}

impl From<wire::QueueStatus> for QueueLine {
    fn from(status: wire::QueueStatus) -> Self {
        let queue = status.queue.unwrap_or_default();
        let unless_empty = |text: String| Some(text).filter(|text| !text.is_empty());
        // A definition without attempts is one of which the master has sent only the name.
        let has_pattern = queue.attempts > 0 && queue.webhook_target().is_none();
        Self {
            name: queue.name,
            pattern: has_pattern.then_some(queue.pattern),
            waiting: status.waiting,
            running: status.running,
            failed: status.failed,
            dropped: status.dropped,
            oldest_key: unless_empty(status.oldest_key),
            oldest_age_s: (status.waiting > 0).then_some(status.oldest_age_ms / 1000),
            workers: status.workers,
            adding_existing: status.adds_existing,
            problem: unless_empty(status.problem),
        }
    }
}
