//! The label that the server stores on each disk.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::host_list::HostList;
use crate::layout::ChunkCounts;

/// Version of the label. Increase it whenever an earlier release could misread the contents.
pub(super) const FORMAT: u32 = 1;

/// The contents of `cairn-disk.toml`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct DiskLabel {
    pub(super) format: u32,
    /// The disk's number on its host, from 1. It determines the node's name and ports.
    pub(super) number: u16,
    pub(super) host: HostRecord,
}

/// The persistent state of a host. Every disk has a copy, so that any one disk reveals which others are missing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct HostRecord {
    /// Incremented with each change. The copy with the highest version is current.
    pub(super) version: u64,
    /// Random, and absent if version 0.4.0 wrote the record. See [`Self::id`].
    pub(super) id: Option<String>,
    /// The host's entry in `hosts` at its last start. Both are only addresses.
    pub(super) name: String,
    pub(super) hosts: HostList,
    pub(super) base_port: u16,
    /// Whether the host required credentials of its peers at its last start.
    #[serde(default)]
    pub(super) secured: bool,
    /// The start of the nodes' names. It is unique in the cluster, and stays if the host is renamed.
    pub(super) node_prefix: String,
    /// The cluster's id, once the cluster exists.
    pub(super) cluster: Option<String>,
    /// The layout that the server has chosen, unless the operator chose one or this host joined later.
    pub(super) chosen_layout: Option<ChunkCounts>,
    /// The highest disk number ever used.
    pub(super) last_number: u16,
    pub(super) disks: Vec<KnownDisk>,
}

/// A disk of the host, and the path at which it was last expected.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct KnownDisk {
    pub(super) number: u16,
    pub(super) path: PathBuf,
}

impl HostRecord {
    /// Returns the host's permanent id. The fallback is equal on all its disks, even those that missed the upgrade.
    pub(super) fn id(&self) -> &str {
        self.id.as_ref().unwrap_or(&self.node_prefix)
    }

    pub(super) fn node_name(&self, disk: u16) -> String {
        format!("{}{disk}", self.node_prefix)
    }

    pub(super) fn label(&self, number: u16) -> DiskLabel {
        DiskLabel { format: FORMAT, number, host: self.clone() }
    }
}
