//! The disks of `cairn server` in a cluster's status, and the masters on them.
//!
//! This is the only place that derives facts from the names of daemons.

use std::collections::{BTreeMap, BTreeSet};

use cairn_proto::wire::{GetStatusResponse, Label, MasterStatus, NodeInfo, NodeState};

/// The key of the locality label that is equal for a host's directories on one physical disk. Its value is `disk<N>`.
pub const DRIVE_LABEL: &str = "drive";

/// Returns the number of disks of each host, without those that are being drained.
pub fn disks_by_host(status: &GetStatusResponse) -> BTreeMap<&str, usize> {
    let staying = status.nodes.iter().filter(|node| node.intended_state() != NodeState::Draining);
    // A replaced node has the address of its successor.
    let nodes: BTreeSet<_> = staying.map(|node| (host_of(node), &node.address)).collect();
    let mut disks = BTreeMap::new();
    for (host, _) in nodes {
        *disks.entry(host).or_default() += 1;
    }
    disks
}

/// Returns the host part of a node's address, which is its server's entry in the list.
pub fn host_of(node: &NodeInfo) -> &str {
    host_in(&node.address)
}

/// Returns the host part of a daemon's address.
pub fn host_in(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host)
}

/// A directory that a server lists as a disk.
#[derive(Debug, Clone, Copy)]
pub struct ServerDisk<'a> {
    pub node: &'a NodeInfo,
    pub host: &'a str,
    pub number: u16,
    /// Equal for the host's directories on one physical disk.
    pub drive: u16,
}

impl<'a> ServerDisk<'a> {
    /// Returns all disks. A replaced disk is represented by its new node.
    pub fn all(status: &'a GetStatusResponse) -> Vec<Self> {
        let mut disks: Vec<Self> = status.nodes.iter().filter_map(Self::of).collect();
        disks.sort_by_key(|disk| (disk.node.state() != NodeState::Dead, disk.node.state() != NodeState::Suspect));
        disks.into_iter().map(|disk| (&disk.node.name, disk)).collect::<BTreeMap<_, _>>().into_values().collect()
    }

    /// Returns `None` for a separately run node.
    pub fn of(node: &'a NodeInfo) -> Option<Self> {
        if let Some(disk) = &node.disk {
            let (number, drive) = (disk.number.try_into().ok()?, disk.drive.try_into().ok()?);
            return Some(Self { node, host: host_of(node), number, drive });
        }
        // A server reports a disk only after its node has registered.
        let label = |key| node.locality.iter().find(|label| label.key == key);
        let number = label("host").and(number_in(&node.name))?;
        let drive = label(DRIVE_LABEL).and_then(|label| number_in(&label.value)).unwrap_or(number);
        Some(Self { node, host: host_of(node), number, drive })
    }

    /// Returns the operator's locality labels, widest first. The server appends those of the host and the drive.
    pub(super) fn site(&self) -> &'a [Label] {
        self.node.locality.split(|label| label.key == "host").next().unwrap_or_default()
    }

    pub fn holds(&self, master: &MasterStatus) -> bool {
        master.name == master_name(self.host, self.number, &self.node.name)
    }

    /// Returns true if the operator wants the masters on other disks of this host.
    pub(super) fn avoids_master(&self) -> bool {
        self.node.disk.as_ref().is_some_and(|disk| disk.avoids_master)
    }

    pub fn is_leaving(&self) -> bool {
        self.node.intended_state() == NodeState::Draining
    }

    /// Returns true if the disk leaves the cluster, and not only its pool.
    pub(super) fn is_retiring(&self) -> bool {
        self.is_leaving() && self.node.next_pool.is_none()
    }

    pub fn is_working(&self) -> bool {
        self.node.state() == NodeState::Active && self.node.offline_devices.is_empty()
    }

    /// Returns true if the disk or its host is down, other than for a planned stop.
    pub(super) fn has_failed(&self) -> bool {
        (self.node.state() == NodeState::Dead || !self.node.offline_devices.is_empty())
            && self.node.intended_state() != NodeState::Maintenance
    }
}

/// Returns the name of the master on a host's disk `number`, whose node is named `node`.
pub fn master_name<'a>(host: &'a str, number: u16, node: &'a str) -> &'a str {
    if number == 1 { host } else { node }
}

/// Returns false for a separately run master.
pub(super) fn is_server_master(master: &MasterStatus) -> bool {
    master.name == host_in(&master.address) || number_in(&master.name).is_some()
}

fn number_in(name: &str) -> Option<u16> {
    name.rsplit_once("disk")?.1.parse().ok()
}
