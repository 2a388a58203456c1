//! Raft timeouts and limits. `DESIGN.md` gives the reasons.

use std::time::Duration;

use cairn_proto::transport::{RESPONSE_TIMEOUT, round_trips};
use openraft::{Config, ConfigError, SnapshotPolicy};

use super::super::LogOptions;

/// Interval between the leader's heartbeats. Each follower has one in flight, so a longer round trip spaces them out.
pub(super) const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(250);
/// Silence after which a follower checks whether its leader still runs.
pub(crate) const PROBE_AFTER: Duration = Duration::from_millis(400);
/// Silence after which a follower gives up on its leader, or a leader on its quorum, on a fast network. An election
/// then still ends before the lease does.
pub(super) const SILENCE_LIMIT: Duration = Duration::from_millis(1500);
/// Bounds of openraft's own election timeout, which is the last resort. A leader accepts commands only for the upper
/// bound after it sent the last request that a quorum has acknowledged, which is up to two round trips ago.
const ELECTION_TIMEOUT_MIN: Duration = RESPONSE_TIMEOUT;
const ELECTION_TIMEOUT_MAX: Duration = round_trips(3);
/// Upper bound for the log purge batch size.
const PURGE_BATCH_ENTRIES: u64 = 4096;
/// Number of purge batches per snapshot interval.
const PURGE_BATCHES_PER_SNAPSHOT: u64 = 10;
/// Maximum number of entries in one replication request.
const REPLICATION_BATCH_ENTRIES: u64 = 300;
/// Maximum number of entries in one log write.
const APPEND_BATCH_ENTRIES: u64 = 4096;
/// Capacity of the Raft core's request queue.
const REQUEST_QUEUE: u64 = 4096;
/// Capacity of the state machine's command queue.
const STATE_MACHINE_QUEUE: u64 = 1024;
/// Backoff between attempts to reach an unresponsive master.
const RETRY_BACKOFF: &str = "50ms 100ms 200ms ..1s";

/// Log compaction limits, in entries. Lower limits cause more frequent snapshots and purges.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogLimits {
    /// Number of entries between snapshots.
    pub snapshot_every: u64,
    /// Number of entries retained before the latest snapshot.
    pub kept_log: u64,
    /// Number of entries purged per batch.
    pub purge_batch: u64,
}

impl From<LogOptions> for LogLimits {
    fn from(options: LogOptions) -> Self {
        let LogOptions { keep_entries, snapshot_every_entries } = options;
        Self {
            snapshot_every: snapshot_every_entries,
            kept_log: keep_entries,
            purge_batch: (snapshot_every_entries / PURGE_BATCHES_PER_SNAPSHOT).clamp(1, PURGE_BATCH_ENTRIES),
        }
    }
}

/// Builds and validates the openraft configuration.
pub(crate) fn config(limits: LogLimits) -> Result<Config, ConfigError> {
    let ms = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    Config {
        cluster_name: "cairn".to_owned(),
        heartbeat_interval: ms(HEARTBEAT_INTERVAL),
        election_timeout_min: ms(ELECTION_TIMEOUT_MIN),
        election_timeout_max: ms(ELECTION_TIMEOUT_MAX),
        enable_pre_vote: Some(true),
        enable_leader_restore: Some(false),
        // A reverted follower must catch up, or a reverted majority would stall the intact leader.
        allow_log_reversion: Some(true),
        snapshot_policy: SnapshotPolicy::LogsSinceLast(limits.snapshot_every),
        max_in_snapshot_log_to_keep: limits.kept_log,
        purge_batch_size: limits.purge_batch,
        max_payload_entries: REPLICATION_BATCH_ENTRIES,
        max_append_entries: Some(APPEND_BATCH_ENTRIES),
        api_channel_size: Some(REQUEST_QUEUE),
        state_machine_channel_size: Some(STATE_MACHINE_QUEUE),
        backoff: Some(RETRY_BACKOFF.to_owned()),
        ..Config::default()
    }
    .validate()
}

#[cfg(test)]
mod tests {
    use super::{LogOptions, config};

    #[test]
    fn default_settings_are_valid() {
        config(LogOptions::default().into()).unwrap();
    }
}
