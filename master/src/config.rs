//! What a master is started with.

mod backup_config;
mod invalid_config;
mod timing_config;

use std::net::{SocketAddr, ToSocketAddrs};
use std::ops::RangeInclusive;
use std::path::PathBuf;

use bytesize::ByteSize;
use cairn_codec::Layout;
use cairn_proto::security::{CredentialsError, Peer, Protection};
use cairn_proto::values::field;
use cairn_proto::wire;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use backup_config::BackupConfig;
pub use invalid_config::InvalidConfig;
pub use timing_config::TimingConfig;

use crate::blobs::Overwrite;
use crate::cluster_settings::whole_ms;
use crate::jobs::RepairSettings;
use crate::leader_state::Settings;
use crate::nodes::NodeTiming;
use crate::scheduler::Score;
use crate::store::LogOptions;

/// Entries between two snapshots that make sense: each writes the state's changes out, and a restart reads so many.
const SNAPSHOT_EVERY_ENTRIES: RangeInclusive<u64> = 100..=1_000_000;
/// Entries that may be kept.
const KEEP_ENTRIES_LIMIT: u64 = 10_000_000;

/// The configuration file of a master (TOML).
///
/// Layout, cell and stripe size, overwriting and the two graces belong to the cluster. They count where the cluster has
/// them from no other master yet, and are changed by `cairn settings set`.
#[derive(Debug, Clone, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Config {
    /// Its Raft id, from 1. Never given to another disk.
    pub id: u64,
    /// Its name, for people.
    pub name: String,
    /// Where it keeps its log and state.
    pub dir: PathBuf,
    /// `host:port` to listen at.
    #[serde(deserialize_with = "field::listen_address")]
    pub listen: String,
    /// `host:port` to serve metrics, health and the status page at, by HTTP. Nowhere without.
    #[serde(default, deserialize_with = "field::listen_address")]
    pub http: Option<String>,
    /// Allows `http` outside loopback. HTTP is never encrypted.
    #[serde(default)]
    pub public_http: bool,
    /// Allows listening outside loopback without `credentials`: anybody who reaches the port can read and delete everything.
    /// Implies `public_http`.
    #[serde(default)]
    pub insecure: bool,
    /// File that `cairn security init` wrote for masters. Connections are encrypted then, and whoever comes in needs an
    /// access key.
    #[serde(default)]
    pub credentials: Option<PathBuf>,
    /// Takes connections without encryption as well, while a cluster changes over.
    #[serde(default)]
    pub plaintext: bool,
    /// Default layout of new segments: `data+code`.
    #[serde(default)]
    pub layout: Option<String>,
    /// Default cell size.
    #[serde(default, deserialize_with = "field::block_size")]
    #[schemars(with = "Option<String>")]
    pub cell_size: Option<ByteSize>,
    /// Default stripe size.
    #[serde(default, deserialize_with = "field::block_size")]
    #[schemars(with = "Option<String>")]
    pub stripe_size: Option<ByteSize>,
    /// Which of equally spread nodes new segments go to.
    #[serde(default, deserialize_with = "field::choice")]
    pub placement: Score,
    /// Labels that name a datacenter. Copies (layouts of one data chunk) are sent once into each but the writer's, and
    /// passed on there by the node they reach. Empty: all are sent by the writer.
    #[serde(default = "default_datacenter_labels", deserialize_with = "field::label_keys")]
    pub datacenter_labels: Vec<String>,
    /// Bytes per second that all repairs together may read from nodes. If it is 0 or omitted, only the `background_bandwidth`
    /// of the nodes limits them.
    #[serde(default, deserialize_with = "field::bandwidth")]
    #[schemars(with = "Option<String>")]
    pub repair_bandwidth: Option<ByteSize>,
    /// What becomes of a key that exists when a file is written under it.
    #[serde(default, deserialize_with = "field::optional_choice")]
    pub overwrite: Option<Overwrite>,
    /// The masters that a new group starts with, this one among them; the same on all. Empty: this one is to be added
    /// to a group, by `join`.
    #[serde(default)]
    pub members: Vec<MemberConfig>,
    /// Masters of the group that this one is to be added to (`host:port`; a DNS name stands for all its addresses). It
    /// then waits for `cairn master add`.
    #[serde(default, deserialize_with = "field::addresses")]
    pub join: Vec<String>,
    /// With `join`: `host:port` that masters, nodes and clients reach this one at; `listen` if left out.
    #[serde(default, deserialize_with = "field::address")]
    pub address: Option<String>,
    /// Times.
    #[serde(default)]
    pub timing: TimingConfig,
    /// Bounds of the Raft log.
    #[serde(default)]
    pub log: LogConfig,
    /// Rotating backups.
    #[serde(default)]
    pub backup: BackupConfig,
    /// Free space on the disk of `dir` below which nothing is taken that makes the masters' data grow; a twentieth of the
    /// disk, between 64 MiB and 512 MiB, where none is named.
    #[serde(default, deserialize_with = "field::capacity")]
    #[schemars(with = "Option<String>")]
    pub min_free_space: Option<ByteSize>,
}

/// How much of the Raft log is kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct LogConfig {
    /// Entries kept behind a snapshot, so that a master that was away for a moment goes on from the log.
    pub keep_entries: u64,
    /// Entries after which a snapshot is taken; not more than are kept.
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
    /// Its Raft id.
    pub id: u64,
    /// Its name.
    pub name: String,
    /// `host:port` that masters, nodes and clients reach it at.
    #[serde(deserialize_with = "field::address")]
    pub address: String,
}

fn default_datacenter_labels() -> Vec<String> {
    ["datacenter", "dc"].map(str::to_owned).to_vec()
}

impl Config {
    /// Refuses what cannot work, before anything is opened.
    pub fn check(&self) -> Result<(), InvalidConfig> {
        self.listen_address()?;
        self.own_member()?;
        self.log_options()?;
        self.settings()?;
        self.backup.check(&self.dir)
    }

    /// The address to listen at, checked: loopback, unless other machines may come in.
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

    /// What connections are encrypted with, if they are.
    pub fn protection(&self) -> Result<Option<Protection>, CredentialsError> {
        Protection::of_daemon(self.credentials.as_deref(), Peer::Master, self.plaintext)
    }

    /// What the file names of the settings that belong to the cluster, checked.
    fn cluster_settings(&self) -> Result<wire::ClusterSettings, InvalidConfig> {
        let named: Option<Layout> = self.layout.as_deref().map(str::parse).transpose()?;
        let cell_size_bytes = self.cell_size.map(|size| u32::try_from(size.as_u64()).unwrap_or(u32::MAX));
        let stripe_size_bytes = self.stripe_size.map(|size| size.as_u64());
        let layout = named.unwrap_or_default();
        Layout::new(
            narrow(layout.data()),
            narrow(layout.code()),
            cell_size_bytes.unwrap_or_else(|| narrow(layout.cell_size_bytes())),
            stripe_size_bytes.unwrap_or_else(|| layout.stripe_size_bytes()),
        )?;
        Ok(wire::ClusterSettings {
            data: named.map(|layout| narrow(layout.data())),
            code: named.map(|layout| narrow(layout.code())),
            cell_size_bytes,
            stripe_size_bytes,
            overwrite: self.overwrite.map(|overwrite| wire::OverwritePolicy::from(overwrite).into()),
            collection_grace_ms: self.timing.collection_grace.map(whole_ms),
            repair_grace_ms: self.timing.repair_grace.map(whole_ms),
            log_deletions: None,
        })
    }

    /// This master as others see it, after checking all of the group's configuration.
    pub fn own_member(&self) -> Result<MemberConfig, InvalidConfig> {
        let invalid = |why: String| InvalidConfig::Members(why);
        if self.id == 0 || self.members.iter().any(|member| member.id == 0) {
            return Err(invalid("ids start at 1".to_owned()));
        }
        if self.members.is_empty() == self.join.is_empty() {
            return Err(invalid("give either members (a new group) or join (an existing one)".to_owned()));
        }
        for (index, member) in self.members.iter().enumerate() {
            if self.members[..index].iter().any(|other| other.id == member.id || other.address == member.address) {
                return Err(invalid(format!("id {} or address {} is there twice", member.id, member.address)));
            }
        }
        if self.members.is_empty() {
            let address = self.address.clone().unwrap_or_else(|| self.listen.clone());
            return Ok(MemberConfig { id: self.id, name: self.name.clone(), address });
        }
        if self.address.is_some() {
            return Err(invalid("address goes with join; with members it stands there".to_owned()));
        }
        let own = self.members.iter().find(|member| member.id == self.id).cloned();
        own.ok_or_else(|| invalid(format!("this master's id {} is not among them", self.id)))
    }

    /// The bounds of the log, checked.
    pub fn log_options(&self) -> Result<LogOptions, InvalidConfig> {
        let LogConfig { keep_entries, snapshot_every_entries } = self.log;
        let sound = SNAPSHOT_EVERY_ENTRIES.contains(&snapshot_every_entries)
            && (snapshot_every_entries..=KEEP_ENTRIES_LIMIT).contains(&keep_entries);
        if sound { Ok(LogOptions { keep_entries, snapshot_every_entries }) } else { Err(InvalidConfig::Log) }
    }

    /// What the managers are set up with, checked.
    pub fn settings(&self) -> Result<Settings, InvalidConfig> {
        let timing = &self.timing;
        if timing.lease_extension.is_zero() || timing.lease_extension > timing.lease_period / 2 {
            let why = "lease_extension must be above 0 and at most half of lease_period; a quarter of it is usual";
            return Err(InvalidConfig::Timing(why));
        }
        if timing.lease_buffer.is_zero() {
            return Err(InvalidConfig::Timing("lease_buffer must be above 0; 300ms is usual"));
        }
        if timing.session_heartbeat >= timing.session_timeout || timing.session_heartbeat.is_zero() {
            return Err(InvalidConfig::Timing("session_heartbeat must be shorter than session_timeout"));
        }
        let rising = timing.node_heartbeat < timing.node_suspect && timing.node_suspect < timing.node_dead;
        if !rising || timing.node_heartbeat.is_zero() {
            return Err(InvalidConfig::Timing("node_heartbeat, node_suspect and node_dead must rise"));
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
            nodes_ask_for_tokens: self.credentials.is_some(),
        })
    }
}

fn narrow(number: usize) -> u32 {
    u32::try_from(number).expect("a layout is made of 32-bit numbers")
}

#[cfg(test)]
mod tests;
