//! The documented `--json` output of the commands. A missing field fails the test that parses it.

use std::collections::BTreeMap;

use serde::Deserialize;

/// The output of `cairn dev status --json`.
#[derive(Debug, Clone, Deserialize)]
pub struct DevStatus {
    /// Every daemon of the cluster, running or not.
    pub daemons: Vec<DaemonStatus>,
}

/// A daemon of a dev cluster.
#[derive(Debug, Clone, Deserialize)]
pub struct DaemonStatus {
    /// The daemon's name, such as `master-1`, `node-1` or `mount`.
    pub name: String,
    /// The process ID, or `None` if the daemon is not running.
    pub pid: Option<u32>,
    /// The daemon's `host:port`. For a mount, this is the mount point or `None`.
    pub address: Option<String>,
    /// The human-readable state.
    pub state: String,
    /// The `host:port` of the metrics and health endpoints. Empty for older builds without them, which benchmarks
    /// compare with.
    #[serde(default)]
    pub http: String,
}

/// The output of `cairn status --json`.
#[derive(Debug, Clone, Deserialize)]
pub struct ClusterStatus {
    /// The cluster ID.
    pub cluster: String,
    /// The status of every master.
    pub masters: Vec<MasterStatus>,
    /// The status of every node that has joined and has not been removed.
    pub nodes: Vec<NodeStatus>,
    /// Blob counts by the number of further chunk losses that the blobs survive: `"2"`, `"1"`, `"0"` or `"lost"`.
    pub redundancy: BTreeMap<String, u64>,
    /// Keys of blobs that cannot be read.
    pub lost_keys: Vec<String>,
    /// The effect of losing a whole failure domain, for each level.
    pub failure_domains: Vec<DomainStatus>,
    /// The number of segments that await repair.
    pub pending_repairs: u64,
}

/// A level of failure domains.
#[derive(Debug, Clone, Deserialize)]
pub struct DomainStatus {
    /// The label key that defines the level.
    pub level: String,
    /// The number of failure domains at this level.
    pub domains: u64,
    /// The number of blobs that the loss of a single domain would make unreadable.
    pub endangered_blobs: u64,
}

/// The output of `cairn fsck --json`.
#[derive(Debug, Clone, Deserialize)]
pub struct FsckReport {
    /// True if no problem was found.
    pub ok: bool,
    /// The inconsistencies that were found.
    pub problems: Vec<FsckProblem>,
    /// The keys of the files that cannot be read, in order.
    pub lost_keys: Vec<String>,
    /// The number of chunks that were checked.
    pub chunks: u64,
    /// The number of deleted blobs that await garbage collection.
    pub deleted_blobs: u64,
    /// The number of chunks that await deletion.
    pub garbage_chunks: u64,
    /// The number of pending repairs, as `cairn heal status` reports it.
    pub pending_repairs: u64,
    /// The number of blobs that `--deep` read.
    pub read_blobs: u64,
}

/// A problem that `cairn fsck` found.
#[derive(Debug, Clone, Deserialize)]
pub struct FsckProblem {
    /// The kind of problem, such as `missing` or `orphan`.
    pub kind: String,
    /// The affected key, if known.
    pub key: Option<String>,
    /// The affected segment.
    pub segment: Option<String>,
    /// The index of the affected chunk in its segment.
    pub chunk: Option<u32>,
    /// The name of the affected node.
    pub node: Option<String>,
    /// A human-readable description of the problem.
    pub detail: String,
    /// The suggested remedy.
    pub next_step: String,
}

impl FsckReport {
    /// Returns the number of problems of each kind.
    #[must_use]
    pub fn kinds(&self) -> BTreeMap<&str, usize> {
        let mut kinds = BTreeMap::new();
        for problem in &self.problems {
            *kinds.entry(problem.kind.as_str()).or_default() += 1;
        }
        kinds
    }
}

/// The status of a master, as reported by the elected master.
#[derive(Debug, Clone, Deserialize)]
pub struct MasterStatus {
    /// The master's name, such as `master-1`.
    pub name: String,
    /// The master's `host:port`.
    pub address: String,
    /// The human-readable state.
    pub state: String,
    /// True if this master holds the lease.
    pub elected: bool,
    /// True if this master is the Raft leader.
    pub raft_leader: bool,
}

/// The status of a storage node, as reported by the elected master.
#[derive(Debug, Clone, Deserialize)]
pub struct NodeStatus {
    /// The node's name, such as `node-1`.
    pub name: String,
    /// The node's UUID.
    pub id: String,
    /// The node's `host:port`.
    pub address: String,
    /// The node's state, such as `active`, `suspect` or `dead`.
    pub state: String,
    /// The state that an administrator requested for the node.
    pub intended: String,
    /// The number of bytes that the node stores.
    pub used_bytes: u64,
    /// The node's storage limit.
    pub limit_bytes: u64,
    /// The node's locality labels, widest first.
    pub locality: serde_json::Value,
}

/// An entry of `cairn node list --json`.
#[derive(Debug, Clone, Deserialize)]
pub struct ListedNode {
    /// The node's name, such as `node-1`.
    pub name: String,
    /// The node's UUID.
    pub id: String,
    /// The node's state, such as `active`, `drained` or `dead`.
    pub state: String,
    /// The state that an administrator requested for the node.
    pub intended: String,
    /// The number of bytes that the node stores.
    pub used_bytes: u64,
    /// The node's storage limit.
    pub limit_bytes: u64,
    /// The number of chunks that the metadata assigns to the node.
    pub chunks: u64,
    /// The total size of the chunks that the metadata assigns to the node.
    pub chunk_bytes: u64,
    /// The number of chunks that the node itself reports.
    pub stored_chunks: u64,
    /// The number of writes in flight that may still commit on the node.
    pub open_writes: u64,
}

/// The output of `cairn stat KEY --json`.
#[derive(Debug, Clone, Deserialize)]
pub struct KeyStatus {
    /// The key that was queried.
    pub key: String,
    /// The blob's UUID.
    pub uuid: String,
    /// The blob's size in bytes.
    pub size: u64,
    /// The digest of the blob's rows.
    pub digest: String,
    /// The blob's layout, such as `4+2`, with its size parameters.
    pub layout: serde_json::Value,
    /// The blob's extents.
    pub extents: serde_json::Value,
    /// The locations of the blob's chunks.
    pub chunks: Vec<ChunkStatus>,
}

/// One chunk of a blob.
#[derive(Debug, Clone, Deserialize)]
pub struct ChunkStatus {
    /// The index of the chunk in its segment.
    pub index: u32,
    /// The name of the node that stores the chunk, or `None` for a hole.
    pub node: Option<String>,
    /// The human-readable state.
    pub state: String,
}

/// A line of `cairn ls --json`.
#[derive(Debug, Clone, Deserialize)]
pub struct ListedKey {
    /// The listed key.
    pub key: String,
    /// The blob's size in bytes.
    pub size: u64,
    /// The modification time.
    pub mtime: serde_json::Value,
    /// The blob's UUID.
    pub uuid: String,
}

impl ClusterStatus {
    /// Returns the status of the node named `name`.
    ///
    /// # Panics
    /// Panics if no node has that name.
    #[must_use]
    pub fn node(&self, name: &str) -> &NodeStatus {
        self.nodes.iter().find(|node| node.name == name).unwrap_or_else(|| panic!("no {name} in {self:?}"))
    }

    /// Returns the elected master, if there is one.
    #[must_use]
    pub fn elected(&self) -> Option<&MasterStatus> {
        self.masters.iter().find(|master| master.elected)
    }
}
