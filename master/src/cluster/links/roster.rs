use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use cairn_proto::wire::{LinkTarget, MasterState, MasterStatus, NodeInfo};

use crate::state::host::host_of_address;

/// A master or node at one end of a link.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Daemon {
    pub(super) host: String,
    pub(super) address: String,
    pub(super) is_master: bool,
    pub(crate) is_elected: bool,
    /// The boot id of a node or the release of a master. A result does not outlast a change of it.
    process: Bytes,
}

impl Daemon {
    fn new(address: &str, process: Bytes) -> Self {
        let (host, address) = (host_of_address(address), address.to_owned());
        Self { host, address, is_master: false, is_elected: false, process }
    }

    pub(crate) fn target(&self) -> LinkTarget {
        LinkTarget { address: self.address.clone(), is_master: self.is_master }
    }
}

/// The daemons that respond to the elected master. It is empty if they are all on one host.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Roster {
    /// The first daemon of each host, then the second of each, and so on. A host's masters precede its nodes.
    in_turn: Vec<Daemon>,
    hosts: usize,
    all: BTreeSet<Daemon>,
}

impl Roster {
    pub(crate) fn of(masters: &[MasterStatus], nodes: &[NodeInfo]) -> Self {
        let masters = masters.iter().filter(|master| master.state() == MasterState::Active).map(|master| Daemon {
            is_master: true,
            is_elected: master.elected,
            ..Daemon::new(&master.address, master.program.clone().into())
        });
        let nodes = nodes.iter().filter(|node| node.is_responding());
        let all: BTreeSet<Daemon> =
            masters.chain(nodes.map(|node| Daemon::new(&node.address, node.boot.clone()))).collect();
        let mut in_turn: Vec<Daemon> = all.iter().cloned().collect();
        in_turn.sort_by_key(|daemon| (!daemon.is_elected, !daemon.is_master));
        let mut counts = BTreeMap::<String, usize>::new();
        let with_rank = |daemon: Daemon| {
            let count = counts.entry(daemon.host.clone()).or_default();
            *count += 1;
            (*count, daemon)
        };
        let mut ranked: Vec<(usize, Daemon)> = in_turn.into_iter().map(with_rank).collect();
        ranked.sort_unstable();
        if counts.len() < 2 {
            return Self::default();
        }
        Self { in_turn: ranked.into_iter().map(|(_, daemon)| daemon).collect(), hosts: counts.len(), all }
    }

    /// Returns the daemon of each host that probes its links.
    pub(super) fn sources(&self) -> impl Iterator<Item = &Daemon> {
        self.in_turn.iter().take(self.hosts)
    }

    pub(super) fn masters(&self) -> impl Iterator<Item = &Daemon> {
        self.in_turn.iter().filter(|daemon| daemon.is_master)
    }

    /// Returns all daemons, starting at `position` and wrapping around.
    pub(super) fn starting_at(&self, position: usize) -> impl Iterator<Item = &Daemon> {
        let (before, after) = self.in_turn.split_at(position % self.in_turn.len().max(1));
        after.iter().chain(before)
    }

    pub(super) fn contains(&self, daemon: &Daemon) -> bool {
        self.all.contains(daemon)
    }

    pub(super) fn is_subset(&self, other: &Self) -> bool {
        self.all.is_subset(&other.all)
    }
}
