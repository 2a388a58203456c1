use std::time::Duration;

use cairn_proto::values::field;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Times of everything that waits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct TimingConfig {
    /// How long a lease lasts without an extension.
    #[serde(deserialize_with = "field::duration", serialize_with = "humantime_serde::serialize")]
    #[schemars(with = "String")]
    pub lease_period: Duration,
    /// How often the lease is extended.
    #[serde(deserialize_with = "field::duration", serialize_with = "humantime_serde::serialize")]
    #[schemars(with = "String")]
    pub lease_extension: Duration,
    /// How much longer than the period a contender waits.
    #[serde(deserialize_with = "field::duration", serialize_with = "humantime_serde::serialize")]
    #[schemars(with = "String")]
    pub lease_buffer: Duration,
    /// Time from one heartbeat of a session to the next.
    #[serde(deserialize_with = "field::duration", serialize_with = "humantime_serde::serialize")]
    #[schemars(with = "String")]
    pub session_heartbeat: Duration,
    /// Silence after which a session ends. That of a mount then keeps only its open files, until `open_file_timeout`.
    #[serde(deserialize_with = "field::duration", serialize_with = "humantime_serde::serialize")]
    #[schemars(with = "String")]
    pub session_timeout: Duration,
    /// Silence after which a paused or disconnected mount loses its open files; `session_timeout` if that is longer.
    #[serde(deserialize_with = "field::duration", serialize_with = "humantime_serde::serialize")]
    #[schemars(with = "String")]
    pub open_file_timeout: Duration,
    /// Time from one heartbeat of a node to the next.
    #[serde(deserialize_with = "field::duration", serialize_with = "humantime_serde::serialize")]
    #[schemars(with = "String")]
    pub node_heartbeat: Duration,
    /// Silence after which nothing new is placed on a node.
    #[serde(deserialize_with = "field::duration", serialize_with = "humantime_serde::serialize")]
    #[schemars(with = "String")]
    pub node_suspect: Duration,
    /// Silence after which a node's chunks count as missing.
    #[serde(deserialize_with = "field::duration", serialize_with = "humantime_serde::serialize")]
    #[schemars(with = "String")]
    pub node_dead: Duration,
    /// How long a deleted blob stays, at least. Belongs to the cluster, as the next one.
    #[serde(deserialize_with = "field::duration", serialize_with = "humantime_serde::serialize")]
    #[schemars(with = "Option<String>")]
    pub collection_grace: Option<Duration>,
    /// How long a dead node may be away before its chunks are rebuilt elsewhere.
    #[serde(deserialize_with = "field::duration", serialize_with = "humantime_serde::serialize")]
    #[schemars(with = "Option<String>")]
    pub repair_grace: Option<Duration>,
    /// In which the inventory of every node is looked through for chunks that nothing names.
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
