//! The label that the server stores on each disk.

use std::path::PathBuf;

use cairn_master::plan::ChunkCounts;
use serde::{Deserialize, Serialize};

use crate::host_list::HostList;
use crate::members::Members;

/// Version of the label. Increase it whenever an earlier release could misread the contents.
pub(crate) const FORMAT: u32 = 1;

/// The contents of `cairn-disk.toml`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DiskLabel {
    pub(crate) format: u32,
    /// The disk's number on its host, from 1. It determines the node's name and ports.
    pub(crate) number: u16,
    pub(crate) host: HostRecord,
}

/// The persistent state of a host. Every disk has a copy, so that any one disk reveals which others are missing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HostRecord {
    /// Incremented with each change. The copy with the highest version is current.
    pub(crate) version: u64,
    /// Random, and absent if version 0.4.0 wrote the record. See [`Self::id`].
    pub(crate) id: Option<String>,
    /// The host's entry in `hosts` at its last start. Both are only addresses.
    pub(crate) name: String,
    pub(crate) hosts: HostList,
    #[serde(default)]
    pub(crate) members: Members,
    pub(crate) base_port: u16,
    /// Whether the host required credentials of its peers at its last start.
    #[serde(default)]
    pub(crate) secured: bool,
    /// The start of the nodes' names. It is unique in the cluster, and stays if the host is renamed.
    pub(crate) node_prefix: String,
    /// The cluster's id, once the cluster exists.
    pub(crate) cluster: Option<String>,
    /// The layout that the server has chosen, unless the operator chose one or this host joined later.
    pub(crate) chosen_layout: Option<ChunkCounts>,
    /// The highest disk number ever used.
    pub(crate) last_number: u16,
    pub(crate) disks: Vec<KnownDisk>,
}

/// A disk of the host, and the path at which it was last expected.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KnownDisk {
    pub(crate) number: u16,
    pub(crate) path: PathBuf,
}

impl HostRecord {
    /// Returns the host's permanent id. The fallback is equal on all its disks, even those that missed the upgrade.
    pub(crate) fn id(&self) -> &str {
        self.id.as_ref().unwrap_or(&self.node_prefix)
    }

    /// Returns the hosts of the cluster, as far as this host knows them.
    pub(crate) fn current_hosts(&self) -> HostList {
        self.members.hosts(&self.hosts, &self.name)
    }

    pub(crate) fn node_name(&self, disk: u16) -> String {
        format!("{}{disk}", self.node_prefix)
    }

    pub(crate) fn label(&self, number: u16) -> DiskLabel {
        DiskLabel { format: FORMAT, number, host: self.clone() }
    }
}
