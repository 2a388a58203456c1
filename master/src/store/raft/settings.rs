//! Raft timeouts and limits. `DESIGN.md` gives the reasons.

use std::time::Duration;

use cairn_proto::transport::SUPPORTED_ROUND_TRIP;
use openraft::{Config, ConfigError, SnapshotPolicy};

use super::super::LogOptions;

/// openraft's `heartbeat_interval`, which only limits the duration of a heartbeat, because the pacer sends them. It
/// must exceed the round trip to a distant master.
const HEARTBEAT_LIMIT_MS: u64 = 250;
/// Timeout for a request without entries. It ends just before openraft's, so that the failure is recorded.
pub(super) const HEARTBEAT_TIMEOUT: Duration = Duration::from_millis(HEARTBEAT_LIMIT_MS - 10);
/// The round trip between masters above which the status reports their link, because heartbeats are about to fail.
pub(crate) const ROUND_TRIP_LIMIT: Duration = SUPPORTED_ROUND_TRIP.saturating_add(Duration::from_millis(50));
const _: () = assert!(ROUND_TRIP_LIMIT.as_millis() < HEARTBEAT_TIMEOUT.as_millis());
/// Bounds of the election timeout. They add to the failover time, because the new leader may apply the old leader's
/// last lease extension only after the election, and must then wait for it to expire.
pub(crate) const ELECTION_TIMEOUT_MIN_MS: u64 = 400;
pub(super) const ELECTION_TIMEOUT_MAX_MS: u64 = 800;
/// Time for which a leader without a quorum stops sending, so that the others can elect a new one. Covers the
/// followers' leader lease, the longest election timeout, and the same again for voting.
pub(super) const QUORUM_LOSS_PROBE_INTERVAL_MS: u64 = 3 * ELECTION_TIMEOUT_MAX_MS;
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
    Config {
        cluster_name: "cairn".to_owned(),
        heartbeat_interval: HEARTBEAT_LIMIT_MS,
        election_timeout_min: ELECTION_TIMEOUT_MIN_MS,
        election_timeout_max: ELECTION_TIMEOUT_MAX_MS,
        quorum_loss_probe_interval: Some(QUORUM_LOSS_PROBE_INTERVAL_MS),
        enable_tick: false,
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
