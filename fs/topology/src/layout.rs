//! The choice of a layout for the hosts and disks. An argument `disks` has the number of disks of every host.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;

use cairn_codec::{InvalidLayout, Layout};
use cairn_proto::wire;
use serde::{Deserialize, Serialize};

/// The numbers of data and code chunks to choose from, best first. Two code chunks take precedence over usable space.
const CANDIDATES: [(usize, usize); 5] = [(4, 2), (3, 2), (2, 2), (1, 2), (1, 1)];

/// Returns the number of disks of each host, without those that are being drained.
pub fn disks_by_host(status: &wire::GetStatusResponse) -> BTreeMap<&str, usize> {
    let staying = status.nodes.iter().filter(|node| node.intended_state() != wire::NodeState::Draining);
    // A replaced node has the address of its successor.
    let nodes: BTreeSet<_> = staying.map(|node| (host_of(node), &node.address)).collect();
    let mut disks = BTreeMap::new();
    for (host, _) in nodes {
        *disks.entry(host).or_default() += 1;
    }
    disks
}

/// Returns the host part of a node's address, which is its server's entry in the list.
pub fn host_of(node: &wire::NodeInfo) -> &str {
    host_in(&node.address)
}

/// Returns the host part of a daemon's address.
pub fn host_in(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host)
}

/// The N+M of a layout.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct ChunkCounts {
    pub data: usize,
    pub code: usize,
}

impl ChunkCounts {
    /// Returns the best layout that can be read and written without any one host, or else one that can be read. On a
    /// single host, each disk counts as a host.
    pub fn fitting(disks: &[usize]) -> Self {
        let domains = if let [only] = disks { vec![1; *only] } else { disks.to_vec() };
        let candidates = CANDIDATES.into_iter().map(|(data, code)| Self { data, code });
        let mut readable = candidates.filter(|layout| layout.is_readable_without_a_host(&domains));
        let writable = readable.clone().find(|layout| layout.is_writable_without_a_host(&domains));
        writable.or_else(|| readable.next()).unwrap_or(Self { data: 1, code: 0 })
    }

    /// Returns the layout that fits the registered disks.
    pub fn fitting_cluster(status: &wire::GetStatusResponse) -> Self {
        Self::fitting(&disks_by_host(status).into_values().collect::<Vec<_>>())
    }

    /// Returns the change of the settings that makes this the default layout, without marking it as a user's choice.
    pub fn automatic_setting(self) -> wire::ClusterSettings {
        let (data, code) = (self.data.try_into().ok(), self.code.try_into().ok());
        wire::ClusterSettings { data, code, automatic_layout: Some(true), ..wire::ClusterSettings::default() }
    }

    /// Returns true if the chunks can be placed so that no host has more than may be lost.
    fn is_readable_without_a_host(self, disks: &[usize]) -> bool {
        disks.iter().map(|count| self.code.min(*count)).sum::<usize>() >= self.data + self.code
    }

    /// Returns true if the N+1 nodes that a write needs remain without the largest host.
    pub fn is_writable_without_a_host(self, disks: &[usize]) -> bool {
        disks.iter().sum::<usize>() - disks.iter().max().unwrap_or(&0) > self.data
    }
}

impl From<wire::Layout> for ChunkCounts {
    fn from(layout: wire::Layout) -> Self {
        Self { data: layout.data as usize, code: layout.code as usize }
    }
}

impl FromStr for ChunkCounts {
    type Err = InvalidLayout;

    fn from_str(text: &str) -> Result<Self, InvalidLayout> {
        text.parse().map(|layout: Layout| Self { data: layout.data(), code: layout.code() })
    }
}

impl TryFrom<String> for ChunkCounts {
    type Error = InvalidLayout;

    fn try_from(text: String) -> Result<Self, InvalidLayout> {
        text.parse()
    }
}

impl From<ChunkCounts> for String {
    fn from(counts: ChunkCounts) -> Self {
        counts.to_string()
    }
}

impl fmt::Display for ChunkCounts {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}+{}", self.data, self.code)
    }
}

/// Returns the number of active nodes, and the number that the default layout needs (one node per chunk).
pub fn active_and_needed_nodes(status: &wire::GetStatusResponse) -> (usize, usize) {
    let needed = status.default_layout.map_or(1, |layout| layout.data + layout.code) as usize;
    (status.nodes.iter().filter(|node| node.state() == wire::NodeState::Active).count(), needed)
}

#[cfg(test)]
mod tests {
    use super::ChunkCounts;

    #[test]
    fn layouts_are_those_of_the_operating_guide() {
        let table = ["1+0 1+1 1+2 2+2 4+2", "1+1 1+2 2+2 2+2 2+2", "1+2 3+2 4+2 4+2 4+2", "2+2 4+2 4+2 4+2 4+2"];
        for (row, hosts) in table.into_iter().zip(1..) {
            let chosen = [1, 2, 3, 4, 6].map(|disks| ChunkCounts::fitting(&vec![disks; hosts]).to_string());
            assert_eq!(chosen.join(" "), row, "{hosts} hosts");
        }
    }

    proptest::proptest! {
        #[test]
        fn any_of_three_or_more_unequal_hosts_may_fail(disks in proptest::collection::vec(1..9_usize, 3..9)) {
            let layout = ChunkCounts::fitting(&disks);
            assert!(layout.code == 2 && layout.is_readable_without_a_host(&disks));
            assert!(disks.iter().all(|lost| disks.iter().sum::<usize>() - lost > layout.data));
        }
    }
}
