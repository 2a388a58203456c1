use std::time::Duration;

use cairn_proto::values::field;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Timeouts and intervals of a master.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct TimingConfig {
    /// Time for which the elected master's lease stays valid without renewal. Slow links and disks lengthen it.
    #[serde(deserialize_with = "field::duration", serialize_with = "humantime_serde::serialize")]
    #[schemars(with = "String")]
    pub lease_period: Duration,
    /// Interval at which the elected master renews its lease. At most half of `lease_period`.
    #[serde(deserialize_with = "field::duration", serialize_with = "humantime_serde::serialize")]
    #[schemars(with = "String")]
    pub lease_extension: Duration,
    /// Extra time that another master waits after `lease_period` before it takes over the lease. Allows for clock
    /// drift.
    #[serde(deserialize_with = "field::duration", serialize_with = "humantime_serde::serialize")]
    #[schemars(with = "String")]
    pub lease_buffer: Duration,
    /// Interval between a client's session heartbeats.
    #[serde(deserialize_with = "field::duration", serialize_with = "humantime_serde::serialize")]
    #[schemars(with = "String")]
    pub session_heartbeat: Duration,
    /// Time without a heartbeat after which a client's session expires. A mount keeps its open files until
    /// `open_file_timeout`.
    #[serde(deserialize_with = "field::duration", serialize_with = "humantime_serde::serialize")]
    #[schemars(with = "String")]
    pub session_timeout: Duration,
    /// Time without a heartbeat after which a paused or disconnected mount loses its open files. A value below
    /// `session_timeout` is raised to it.
    #[serde(deserialize_with = "field::duration", serialize_with = "humantime_serde::serialize")]
    #[schemars(with = "String")]
    pub open_file_timeout: Duration,
    /// Interval at which the elected master polls each node.
    #[serde(deserialize_with = "field::duration", serialize_with = "humantime_serde::serialize")]
    #[schemars(with = "String")]
    pub node_heartbeat: Duration,
    /// Time without a response after which a node is suspect and receives no new chunks. A slow link lengthens it.
    #[serde(deserialize_with = "field::duration", serialize_with = "humantime_serde::serialize")]
    #[schemars(with = "String")]
    pub node_suspect: Duration,
    /// Time without a response after which a node is dead and its chunks are considered missing. A slow link lengthens it.
    #[serde(deserialize_with = "field::duration", serialize_with = "humantime_serde::serialize")]
    #[schemars(with = "String")]
    pub node_dead: Duration,
    /// Minimum time that a deleted file's data is kept (default: `30s`). Initializes the cluster setting; change it
    /// later with `cairn settings set`.
    #[serde(deserialize_with = "field::duration", serialize_with = "humantime_serde::serialize")]
    #[schemars(with = "Option<String>")]
    pub collection_grace: Option<Duration>,
    /// Time to wait for a dead node to return before its chunks are rebuilt on other nodes (default: `10m`).
    /// Initializes the cluster setting; change it later with `cairn settings set`.
    #[serde(deserialize_with = "field::duration", serialize_with = "humantime_serde::serialize")]
    #[schemars(with = "Option<String>")]
    pub repair_grace: Option<Duration>,
    /// Interval at which each node is scanned for orphans, which are chunks that no metadata refers to.
    #[serde(deserialize_with = "field::period", serialize_with = "humantime_serde::serialize")]
    #[schemars(with = "String")]
    pub orphan_sweep_period: Duration,
}

impl Default for TimingConfig {
    fn default() -> Self {
        Self {
            lease_period: Duration::from_secs(2),
            lease_extension: Duration::from_millis(500),
            lease_buffer: Duration::from_millis(300),
            session_heartbeat: Duration::from_secs(1),
            session_timeout: Duration::from_secs(30),
            open_file_timeout: Duration::from_mins(10),
            node_heartbeat: Duration::from_millis(500),
            node_suspect: Duration::from_secs(2),
            node_dead: Duration::from_secs(5),
            collection_grace: None,
            repair_grace: None,
            orphan_sweep_period: Duration::from_hours(24),
        }
    }
}
