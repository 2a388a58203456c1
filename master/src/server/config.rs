//! The master's configuration file.

mod backup_config;
mod config_file;
mod memory_budget;
mod timing_config;

use std::net::{SocketAddr, ToSocketAddrs};
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

use bytesize::ByteSize;
use cairn_codec::{InvalidLayout, Layout};
use cairn_proto::security::{CredentialsError, Peer, Protection};
use cairn_proto::transport::LocalAdmission;
use cairn_proto::values::field;
use cairn_proto::wire;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use backup_config::BackupConfig;
pub use config_file::ConfigFile;
pub use memory_budget::MemoryBudget;
pub use timing_config::TimingConfig;

use crate::cluster::nodes::NodeTiming;
use crate::cluster::scheduler::Score;
use crate::maintenance::jobs::RepairSettings;
use crate::server::leader_state::Settings;
use crate::state::overwrite::Overwrite;
use crate::state::settings_record::whole_ms;
use crate::store::LogOptions;

/// Valid range of `snapshot_every_entries`. Each snapshot flushes the state, and a restart replays up to this many
/// entries.
const SNAPSHOT_EVERY_ENTRIES: RangeInclusive<u64> = 100..=1_000_000;
/// Maximum value of `keep_entries`.
const KEEP_ENTRIES_LIMIT: u64 = 10_000_000;

/// The settings of a master, except for the further fields of its [`ConfigFile`].
///
/// `layout`, `cell_size`, `stripe_size`, `overwrite`, `history`, `collection_grace` and `repair_grace` are cluster
/// settings. The first elected master initializes them from its configuration; after that, use `cairn settings set`.
#[derive(Debug, Clone, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Config {
    /// Raft id of this master, starting at 1. An id is tied to one data directory and can never be reused.
    pub id: u64,
    /// Name of this master, shown in the status and in logs.
    pub name: String,
    /// Data directory for the Raft log and the metadata.
    pub dir: PathBuf,
    /// `host:port` to listen on for clients, nodes and other masters.
    #[serde(deserialize_with = "field::listen_address")]
    pub listen: String,
    /// `host:port` for the HTTP server with metrics, health checks and the status page. If omitted, HTTP is disabled.
    #[serde(default, deserialize_with = "field::listen_address")]
    pub http: Option<String>,
    /// Allow `http` to listen on a non-loopback address. HTTP is never encrypted.
    #[serde(default)]
    pub public_http: bool,
    /// Serve every local user without `credentials`, and allow a non-loopback address. Anyone who can reach the port
    /// can then read and delete all data. Implies `public_http`.
    #[serde(default)]
    pub insecure: bool,
    /// Path of the masters' credentials file from `cairn security init`. If set, connections use TLS and clients need
    /// an access key.
    #[serde(default)]
    pub credentials: Option<PathBuf>,
    /// Also accept unencrypted, unauthenticated connections. Use this only while migrating a running cluster to TLS.
    #[serde(default)]
    pub plaintext: bool,
    /// Default layout of new files, as the numbers of data and code chunks (default: `4+2`). Initializes the cluster
    /// setting; change it later with `cairn settings set`.
    #[serde(default)]
    pub layout: Option<String>,
    /// Default cell size of new files (default: `64KiB`). Initializes the cluster setting; change it later with `cairn
    /// settings set`.
    #[serde(default, deserialize_with = "field::block_size")]
    #[schemars(with = "Option<String>")]
    pub cell_size: Option<ByteSize>,
    /// Default stripe size of new files (default: `64MiB`). Initializes the cluster setting; change it later with
    /// `cairn settings set`.
    #[serde(default, deserialize_with = "field::block_size")]
    #[schemars(with = "Option<String>")]
    pub stripe_size: Option<ByteSize>,
    /// Policy for choosing among nodes that spread a segment equally well over failure domains. `best-fit` prefers the
    /// fullest node, `worst-fit` the emptiest, and `hybrid` a random node among the emptier ones.
    #[serde(default, deserialize_with = "field::choice")]
    pub placement: Score,
    /// Node label keys that identify a datacenter. For replicated layouts (one data chunk), the writer sends one copy
    /// to each remote datacenter, where a node forwards it to the others. If empty, the writer sends every copy.
    #[serde(default = "default_datacenter_labels", deserialize_with = "field::label_keys")]
    pub datacenter_labels: Vec<String>,
    /// Maximum total rate, in bytes per second, at which repairs read from nodes. If 0 or omitted, only the nodes'
    /// `background_bandwidth` limits repairs.
    #[serde(default, deserialize_with = "field::bandwidth")]
    #[schemars(with = "Option<String>")]
    pub repair_bandwidth: Option<ByteSize>,
    /// Policy for writing a file under an existing key: `replace` (default) overwrites the file, and `worm` refuses the
    /// write. `worm` allows deletion, so `cp -f` still replaces a file; for object lock, see `cairn versioning`.
    /// Initializes the cluster setting; change it later with `cairn settings set`.
    #[serde(default, deserialize_with = "field::optional_choice")]
    pub overwrite: Option<Overwrite>,
    /// Time for which deleted and overwritten files can be restored, or `off` (default: `1d` in a new cluster, and
    /// `off` in an upgraded one). Initializes the cluster setting; change it later with `cairn settings set`.
    #[serde(default, deserialize_with = "field::retention")]
    #[schemars(with = "Option<String>")]
    pub history: Option<Duration>,
    /// Initial masters of a new Raft group, including this master. The list must be the same on all of them. Omit it
    /// and set `join` to add this master to an existing group. An entry looks like
    /// `{ id = 1, name = "m1", address = "10.0.0.1:7001" }`.
    #[serde(default)]
    pub members: Vec<MemberConfig>,
    /// Addresses (`host:port`) of masters in the existing group that this master will join. A DNS name expands to all
    /// its addresses. After starting, the master waits for `cairn master add`.
    #[serde(default, deserialize_with = "field::addresses")]
    pub join: Vec<String>,
    /// `host:port` at which masters, nodes and clients reach this master (default: `listen`). Valid only with `join`.
    #[serde(default, deserialize_with = "field::address")]
    pub address: Option<String>,
    /// Timeouts and intervals.
    #[serde(default)]
    pub timing: TimingConfig,
    /// Retention of the Raft log.
    #[serde(default)]
    pub log: LogConfig,
    /// Rotating backups.
    #[serde(default)]
    pub backup: BackupConfig,
    /// Minimum free space on the disk of `dir`. Below it, requests that grow the metadata are refused. The default is
    /// 5% of the disk, clamped to between 64 MiB and 512 MiB, and at most a quarter of the disk.
    #[serde(default, deserialize_with = "field::capacity")]
    #[schemars(with = "Option<String>")]
    pub min_free_space: Option<ByteSize>,
}

/// Retention settings of the Raft log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct LogConfig {
    /// Number of log entries to keep after a snapshot covers them, so that a briefly offline master can catch up from
    /// the log. At most 10,000,000.
    pub keep_entries: u64,
    /// Number of log entries between two snapshots, from 100 to 1,000,000. Must not exceed `keep_entries`.
    pub snapshot_every_entries: u64,
}

impl Default for LogConfig {
    fn default() -> Self {
        let LogOptions { keep_entries, snapshot_every_entries } = LogOptions::default();
        Self { keep_entries, snapshot_every_entries }
    }
}

/// One master of the initial group.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct MemberConfig {
    /// Raft id of the member.
    pub id: u64,
    /// Name of the member.
    pub name: String,
    /// `host:port` at which masters, nodes and clients reach the member.
    #[serde(deserialize_with = "field::address")]
    pub address: String,
}

fn default_datacenter_labels() -> Vec<String> {
    ["datacenter", "dc", "site"].map(str::to_owned).to_vec()
}

impl Config {
    /// Validates the configuration without opening any file or socket.
    pub fn check(&self) -> Result<(), InvalidConfig> {
        self.listen_address()?;
        self.own_member()?;
        self.log_options()?;
        self.settings()?;
        self.backup.check(&self.dir)
    }

    /// Resolves the listen address. Fails for a non-loopback address unless TLS is required or `insecure` is set.
    pub fn listen_address(&self) -> Result<SocketAddr, InvalidConfig> {
        let invalid = |why: String| InvalidConfig::Listen { listen: self.listen.clone(), why };
        let addresses: Vec<SocketAddr> =
            self.listen.to_socket_addrs().map_err(|error| invalid(error.to_string()))?.collect();
        let first = *addresses.first().ok_or_else(|| invalid("no such host".to_owned()))?;
        let is_encrypted = self.credentials.is_some() && !self.plaintext;
        if !self.insecure && !is_encrypted && addresses.iter().any(|address| !address.ip().is_loopback()) {
            return Err(InvalidConfig::NotLoopback { listen: self.listen.clone() });
        }
        Ok(first)
    }

    /// Loads the TLS credentials. Returns `None` if none are configured.
    pub fn protection(&self) -> Result<Option<Protection>, CredentialsError> {
        Protection::of_daemon(self.credentials.as_deref(), Peer::Master, self.plaintext)
    }

    /// Returns the rule for connections without credentials, unless the listener admits all or none of them.
    pub fn local_admission(&self) -> Option<LocalAdmission> {
        LocalAdmission::of_daemon(self.credentials.is_some(), self.plaintext, self.insecure)
    }

    /// Validates and returns the cluster settings that the configuration specifies.
    fn cluster_settings(&self) -> Result<wire::ClusterSettings, InvalidConfig> {
        let named: Option<Layout> = self.layout.as_deref().map(str::parse).transpose()?;
        let cell_size_bytes = self.cell_size.map(|size| u32::try_from(size.as_u64()).unwrap_or(u32::MAX));
        let stripe_size_bytes = self.stripe_size.map(|size| size.as_u64());
        let layout = named.unwrap_or_default();
        Layout::new(
            to_u32(layout.data()),
            to_u32(layout.code()),
            cell_size_bytes.unwrap_or_else(|| to_u32(layout.cell_size_bytes())),
            stripe_size_bytes.unwrap_or_else(|| layout.stripe_size_bytes()),
        )?;
        Ok(wire::ClusterSettings {
            data: named.map(|layout| to_u32(layout.data())),
            code: named.map(|layout| to_u32(layout.code())),
            cell_size_bytes,
            stripe_size_bytes,
            overwrite: self.overwrite.map(|overwrite| wire::OverwritePolicy::from(overwrite).into()),
            collection_grace_ms: self.timing.collection_grace.map(whole_ms),
            repair_grace_ms: self.timing.repair_grace.map(whole_ms),
            log_deletions: None,
            public_access: None,
            requires_encryption: None,
            automatic_layout: None,
            history_ms: self.history.map(whole_ms),
        })
    }

    /// Validates the group configuration and returns this master's own member entry.
    pub fn own_member(&self) -> Result<MemberConfig, InvalidConfig> {
        let invalid = |why: String| InvalidConfig::Members(why);
        if self.id == 0 || self.members.iter().any(|member| member.id == 0) {
            return Err(invalid("id 0 is invalid; ids start at 1".to_owned()));
        }
        if self.members.is_empty() == self.join.is_empty() {
            return Err(invalid(
                "set exactly one of members (to create a group) and join (to join an existing group)".to_owned(),
            ));
        }
        for (index, member) in self.members.iter().enumerate() {
            if self.members[..index].iter().any(|other| other.id == member.id || other.address == member.address) {
                return Err(invalid(format!(
                    "duplicate id {} or address {}; each member needs its own",
                    member.id, member.address
                )));
            }
        }
        if self.members.is_empty() {
            let address = self.address.clone().unwrap_or_else(|| self.listen.clone());
            return Ok(MemberConfig { id: self.id, name: self.name.clone(), address });
        }
        if self.address.is_some() {
            return Err(invalid(
                "address is valid only with join; remove it and set the address in this master's members entry"
                    .to_owned(),
            ));
        }
        let own = self.members.iter().find(|member| member.id == self.id).cloned();
        own.ok_or_else(|| invalid(format!("this master's id {} is not in the list; add an entry for it", self.id)))
    }

    /// Validates and returns the retention settings of the Raft log.
    pub fn log_options(&self) -> Result<LogOptions, InvalidConfig> {
        let LogConfig { keep_entries, snapshot_every_entries } = self.log;
        let is_valid = SNAPSHOT_EVERY_ENTRIES.contains(&snapshot_every_entries)
            && (snapshot_every_entries..=KEEP_ENTRIES_LIMIT).contains(&keep_entries);
        if is_valid { Ok(LogOptions { keep_entries, snapshot_every_entries }) } else { Err(InvalidConfig::Log) }
    }

    /// Validates and returns the settings for the elected master's components.
    pub fn settings(&self) -> Result<Settings, InvalidConfig> {
        let timing = &self.timing;
        if timing.lease_extension.is_zero() || timing.lease_extension > timing.lease_period / 2 {
            let why = "lease_extension must be above 0 and at most half of lease_period; a quarter is typical";
            return Err(InvalidConfig::Timing(why));
        }
        if timing.lease_buffer.is_zero() {
            return Err(InvalidConfig::Timing("lease_buffer must be above 0; the default is 300ms"));
        }
        if timing.session_heartbeat >= timing.session_timeout || timing.session_heartbeat.is_zero() {
            return Err(InvalidConfig::Timing("session_heartbeat must be above 0 and shorter than session_timeout"));
        }
        let rising = timing.node_heartbeat < timing.node_suspect && timing.node_suspect < timing.node_dead;
        if !rising || timing.node_heartbeat.is_zero() {
            return Err(InvalidConfig::Timing("the values must satisfy 0 < node_heartbeat < node_suspect < node_dead"));
        }
        Ok(Settings {
            cluster: self.cluster_settings()?,
            score: self.placement,
            datacenter_labels: self.datacenter_labels.clone(),
            session_heartbeat: timing.session_heartbeat,
            session_timeout: timing.session_timeout,
            open_file_timeout: timing.open_file_timeout,
            nodes: NodeTiming {
                heartbeat: timing.node_heartbeat,
                suspect: timing.node_suspect,
                dead: timing.node_dead,
            },
            repair: RepairSettings {
                bytes_per_second: self.repair_bandwidth.map_or(0, |limit| limit.as_u64()),
                score: self.placement,
            },
            orphan_sweep_period: timing.orphan_sweep_period,
            nodes_require_tokens: self.credentials.is_some(),
            file_system: None,
        })
    }
}

fn to_u32(number: usize) -> u32 {
    u32::try_from(number).expect("layout values fit in 32 bits")
}

/// An error in a master's configuration.
#[derive(Debug, thiserror::Error)]
pub enum InvalidConfig {
    /// The layout, cell size or stripe size is invalid.
    #[error("layout: {0}")]
    Layout(#[from] InvalidLayout),
    /// The listen address cannot be resolved.
    #[error("listen = {listen:?}: {why}")]
    Listen {
        /// The configured address.
        listen: String,
        /// The resolver's error message.
        why: String,
    },
    /// The listen address is not a loopback address, and neither TLS nor `insecure` is enabled.
    #[error(
        "listen = {listen:?} is reachable from other machines, and without credentials anyone who reaches the \
         port can read and delete all data. Create credentials with cairn security init, listen on 127.0.0.1, or \
         set insecure = true (--insecure) on a trusted network"
    )]
    NotLoopback {
        /// The configured address.
        listen: String,
    },
    /// The `members`, `join` or `address` settings are inconsistent.
    #[error("members: {0}")]
    Members(String),
    /// The `[log]` settings are out of range.
    #[error(
        "log: snapshot_every_entries must be between {} and {}, and keep_entries between \
         snapshot_every_entries and {KEEP_ENTRIES_LIMIT}",
        SNAPSHOT_EVERY_ENTRIES.start(), SNAPSHOT_EVERY_ENTRIES.end()
    )]
    Log,
    /// The `[timing]` settings are inconsistent.
    #[error("timing: {0}")]
    Timing(&'static str),
    /// The `[backup]` settings are invalid.
    #[error("backup: {0}")]
    Backup(&'static str),
}

#[cfg(test)]
mod tests;
