use std::collections::HashMap;

use cairn_proto::ids::{IncarnationId, NodeId};
use cairn_proto::records::{ChunkPlace, Segment};
use cairn_proto::wire;

use crate::state::host::Locality;

/// The failure domains of the nodes whose chunks are available.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Domains {
    nodes: HashMap<NodeId, (IncarnationId, Vec<usize>)>,
    levels: Vec<Level>,
}

/// One level of failure domains.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Level {
    /// The label key that defines this level, such as `rack`.
    pub label: String,
    /// Number of domains at this level.
    pub domains: usize,
}

impl Domains {
    /// Builds the domains from each node's current place and locality. A domain is a prefix of the labels.
    pub(crate) fn of(nodes: impl IntoIterator<Item = (ChunkPlace, Locality)>) -> Self {
        let mut nodes: Vec<(ChunkPlace, Locality)> = nodes.into_iter().collect();
        nodes.sort_unstable_by_key(|(place, _)| place.node);
        let depth = nodes.iter().map(|(_, locality)| locality.len()).max().unwrap_or(0);
        let mut known: Vec<HashMap<&[(String, String)], usize>> = vec![HashMap::new(); depth];
        let mut places = HashMap::new();
        for (place, locality) in &nodes {
            let domain = |(level, known): (usize, &mut HashMap<_, usize>)| {
                let prefix = &locality[..locality.len().min(level + 1)];
                let next = known.len();
                *known.entry(prefix).or_insert(next)
            };
            let domains = known.iter_mut().enumerate().map(domain).collect();
            places.insert(place.node, (place.incarnation, domains));
        }
        let label =
            |level: usize| nodes.iter().find_map(|(_, locality)| locality.get(level)).map(|(key, _)| key.clone());
        let level = |(level, known): (usize, &HashMap<_, _>)| Level {
            label: label(level).unwrap_or_default(),
            domains: known.len(),
        };
        let levels = known.iter().enumerate().map(level).collect();
        Self { nodes: places, levels }
    }

    /// Drops the innermost level if it is `label` and divides no domain of the level above.
    pub(crate) fn drop_redundant_level(&mut self, label: &str) {
        if let [.., above, last] = self.levels.as_slice()
            && last.label == label
            && last.domains == above.domains
        {
            self.levels.pop();
        }
    }

    /// Returns the levels that have several domains, with their positions, widest first.
    pub(crate) fn divided_levels(&self) -> impl Iterator<Item = (usize, &Level)> {
        self.levels.iter().enumerate().filter(|(_, level)| level.domains > 1)
    }

    /// Describes the divided levels, given the `endangered` blobs of each.
    pub(crate) fn report(&self, endangered: &[u64]) -> Vec<wire::DomainLevel> {
        let line = |((_, level), &endangered_blobs): ((_, &Level), _)| wire::DomainLevel {
            label: level.label.clone(),
            domains: level.domains as u64,
            endangered_blobs,
        };
        self.divided_levels().zip(endangered).map(line).collect()
    }

    /// Returns true if `place` is the current incarnation of an available node.
    pub(crate) fn has(&self, place: &ChunkPlace) -> bool {
        self.nodes.get(&place.node).is_some_and(|(incarnation, _)| *incarnation == place.incarnation)
    }

    /// Returns, for each level, the largest number of the segment's chunks in a single domain.
    pub(crate) fn max_chunks_per_domain(&self, segment: &Segment) -> Vec<usize> {
        let mut counts: Vec<HashMap<usize, usize>> = vec![HashMap::new(); self.levels.len()];
        let places = segment.chunks.iter().filter(|chunk| chunk.cells > 0).filter_map(|chunk| chunk.place);
        for place in places.filter(|place| self.has(place)) {
            let (_, domains) = &self.nodes[&place.node];
            for (counts, domain) in counts.iter_mut().zip(domains) {
                *counts.entry(*domain).or_default() += 1;
            }
        }
        counts.iter().map(|counts| counts.values().copied().max().unwrap_or(0)).collect()
    }
}
