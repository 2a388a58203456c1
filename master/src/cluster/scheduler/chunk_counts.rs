//! The choice of a layout for the hosts and disks. An argument `disks` has the number of disks of every host.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use cairn_codec::{InvalidLayout, Layout};
use cairn_proto::records::{checked_layout, wire_layout};
use cairn_proto::wire;
use serde::{Deserialize, Serialize};

use super::candidate::Candidate;
use crate::state::host::HOST_LABEL;

/// The numbers of data and code chunks to choose from, best first. Two code chunks take precedence over usable space.
const CANDIDATES: [(usize, usize); 5] = [(4, 2), (3, 2), (2, 2), (1, 2), (1, 1)];

/// Returns the layout of a named pool with `nodes`, or `None` if they are too few for any redundancy. It is `default`
/// if that fits. It never has more chunks, so that a file can continue in the default pool.
pub(crate) fn layout_of_pool(nodes: &[Candidate], default: &Layout) -> Option<Layout> {
    if nodes.len() < 2 {
        return None;
    }
    let (disks, own) = (failure_domains(nodes), ChunkCounts::from(wire_layout(default)));
    let domains = as_hosts(&disks);
    let is_tolerant = own.is_readable_without_a_host(&domains) && own.is_writable_without_a_host(&domains);
    if is_tolerant || (own.code == 0 && own.data <= nodes.len()) {
        return Some(*default);
    }
    let counts = ChunkCounts::fitting_within(&disks, default.chunks()).automatic_setting();
    checked_layout(&wire::Layout { data: counts.data(), code: counts.code(), ..wire_layout(default) }).ok()
}

/// Returns the number of `nodes` on each host, or on each drive if one host has all of them.
fn failure_domains(nodes: &[Candidate]) -> Vec<usize> {
    let count = |depth: usize| {
        let mut domains = BTreeMap::<_, usize>::new();
        for node in nodes {
            let mut labels = node.locality.iter().skip_while(|(key, _)| key != HOST_LABEL);
            // A node without a label at this depth is a domain of its own.
            *domains.entry(labels.nth(depth).ok_or(node.node)).or_default() += 1;
        }
        domains.into_values().collect::<Vec<_>>()
    };
    Some(count(0)).filter(|hosts| hosts.len() > 1).unwrap_or_else(|| count(1))
}

/// On a single host, each disk counts as a host.
fn as_hosts(disks: &[usize]) -> Vec<usize> {
    if let [only] = disks { vec![1; *only] } else { disks.to_vec() }
}

/// The N+M of a layout.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct ChunkCounts {
    /// The number of data chunks.
    pub data: usize,
    /// The number of code chunks.
    pub code: usize,
}

impl ChunkCounts {
    /// Returns the best layout that can be read and written without any one host, or else one that can be read. On a
    /// single host, each disk counts as a host.
    pub fn fitting(disks: &[usize]) -> Self {
        Self::fitting_within(disks, usize::MAX)
    }

    fn fitting_within(disks: &[usize], chunks_limit: usize) -> Self {
        let domains = as_hosts(disks);
        let candidates = CANDIDATES.into_iter().filter(|(data, code)| data + code <= chunks_limit);
        let candidates = candidates.map(|(data, code)| Self { data, code });
        let mut readable = candidates.filter(|layout| layout.is_readable_without_a_host(&domains));
        let writable = readable.clone().find(|layout| layout.is_writable_without_a_host(&domains));
        writable.or_else(|| readable.next()).unwrap_or(Self { data: 1, code: 0 })
    }

    /// Returns the change of the settings that makes this the default layout, without marking it as a user's choice.
    pub fn automatic_setting(self) -> wire::ClusterSettings {
        let (data, code) = (self.data.try_into().ok(), self.code.try_into().ok());
        wire::ClusterSettings { data, code, automatic_layout: Some(true), ..wire::ClusterSettings::default() }
    }

    /// Returns true if the chunks can be placed so that no host has more than may be lost.
    pub(crate) fn is_readable_without_a_host(self, disks: &[usize]) -> bool {
        disks.iter().map(|count| self.code.min(*count)).sum::<usize>() >= self.data + self.code
    }

    /// Returns true if the N+1 nodes that a write needs remain without the largest host.
    pub(crate) fn is_writable_without_a_host(self, disks: &[usize]) -> bool {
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

#[cfg(test)]
mod tests {
    use cairn_proto::ids::NodeId;
    use cairn_proto::records::Pool;

    use super::{Candidate, layout_of_pool};

    #[test]
    fn pool_gets_the_default_layout_or_the_best_one_with_no_more_chunks() {
        let node = |word: &str| Candidate {
            node: NodeId::generate(),
            pool: Pool::DEFAULT,
            free_bytes: 0,
            largest_free_bytes: 0,
            limit_bytes: 0,
            locality: ["host", "drive"].map(String::from).into_iter().zip(word.chars().map(String::from)).collect(),
            avoided: false,
        };
        for (nodes, default, expected) in [
            ("a b c", "4+2", "1+2"),
            ("a a b b c c", "4+2", "3+2"),
            ("a a a b b b c c c", "4+2", "4+2"),
            ("a a a b b b c c c", "1+2", "1+2"),
            ("a b c d e f g h", "5+3", "5+3"),
            ("a b", "4+2", "1+1"),
            ("a a a", "4+2", "1+2"),
            ("a1 a1 a1 a2 a3 a4", "4+2", "2+2"),
            ("a", "4+2", ""),
        ] {
            let found = layout_of_pool(&nodes.split(' ').map(node).collect::<Vec<_>>(), &default.parse().unwrap());
            assert_eq!(found.map_or_default(|layout| layout.to_string()), expected, "{nodes} beside {default}");
        }
    }
}
