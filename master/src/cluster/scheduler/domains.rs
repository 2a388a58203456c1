use std::collections::BTreeMap;

use super::candidate::Candidate;
use crate::state::totals::Spread;

/// Counts the nodes in each failure domain, for each level.
pub(super) fn shares(nodes: &[&Candidate], depth: usize) -> Vec<Vec<usize>> {
    let of_level = |level: usize| {
        let mut shares: BTreeMap<&[(String, String)], usize> = BTreeMap::new();
        for node in nodes {
            *shares.entry(node.domain(level)).or_default() += 1;
        }
        shares.into_values().collect()
    };
    (0..depth).map(of_level).collect()
}

/// Returns the number of levels of failure domains.
pub(super) fn depth(nodes: &[&Candidate]) -> usize {
    nodes.iter().map(|node| node.locality.len()).max().unwrap_or(0)
}

/// The number of whole domains that a segment can lose, for each level.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Tolerance(Vec<usize>);

impl Tolerance {
    /// Computes the tolerance of a segment with `code` code chunks and one chunk on each of `holders`.
    pub(super) fn of(holders: &[&Candidate], depth: usize, code: usize) -> Self {
        let of_level = |shares| Spread::tolerated_domains(shares, code);
        Self(shares(holders, depth).into_iter().map(of_level).collect())
    }

    /// Returns the tolerance of the segments with `spread`.
    pub(super) fn of_spread(spread: &Spread, depth: usize) -> Self {
        Self((0..depth).map(|level| spread.tolerance(level)).collect())
    }

    /// Returns true if this tolerance is at least `goal` at every level.
    pub(super) fn reaches(&self, goal: &Self) -> bool {
        self.0.iter().zip(&goal.0).all(|(own, goal)| own >= goal)
    }
}

/// The cost of adding a chunk of a segment to a node. Lower is better.
///
/// Surviving the loss of a domain comes before evenness. Otherwise two racks would each get half of the chunks, even if
/// that overloads the only host of one rack.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Crowding {
    /// For each level, whether the node's domain would hold more chunks than the segment can lose.
    overloads: Vec<bool>,
    /// For each level, the segment's other chunks in the node's domain.
    loads: Vec<usize>,
}

impl Crowding {
    pub(super) fn new(loads: Vec<usize>, code: usize) -> Self {
        Self { overloads: loads.iter().map(|load| *load >= code).collect(), loads }
    }

    /// Computes the cost of `node` for a segment whose other chunks are on `others`.
    pub(super) fn of(node: &Candidate, others: &[&Candidate], depth: usize, code: usize) -> Self {
        let load = |level| others.iter().filter(|other| other.domain(level) == node.domain(level)).count();
        Self::new((0..depth).map(load).collect(), code)
    }
}

/// Returns the widest level at which losing one domain costs at most `spare` chunks with the nodes `before`, but more
/// with the nodes `after`.
pub(crate) fn first_level_at_risk(before: &[&Candidate], after: &[&Candidate], spare: usize) -> Option<usize> {
    let largest = |nodes: &[&Candidate]| -> Vec<usize> {
        shares(nodes, depth(nodes)).into_iter().map(|shares| shares.into_iter().max().unwrap_or(0)).collect()
    };
    let (before, after) = (largest(before), largest(after));
    before.iter().zip(&after).position(|(before, after)| *before <= spare && *after > spare)
}

/// Returns whether a segment on the nodes `before` survives the loss of a domain that its recoding on `after` does not.
pub(crate) fn is_less_tolerant(before: &[&Candidate], old_code: usize, after: &[&Candidate], new_code: usize) -> bool {
    let depth = depth(before).min(depth(after));
    let (old, new) = (Tolerance::of(before, depth, old_code), Tolerance::of(after, depth, new_code));
    old.0.iter().zip(&new.0).any(|(old, new)| *old > 0 && *new == 0)
}

/// Returns true if the nodes `after` are spread at least as evenly as the nodes `before` at every failure domain level.
pub(crate) fn preserves_spread(before: &[&Candidate], after: &[&Candidate]) -> bool {
    let depth = depth(before).max(depth(after));
    let unevenness = |nodes: &[&Candidate]| -> Vec<usize> {
        shares(nodes, depth).iter().map(|shares| shares.iter().map(|share| share * share).sum()).collect()
    };
    unevenness(before).iter().zip(unevenness(after)).all(|(before, after)| after <= *before)
}

#[cfg(test)]
mod tests {
    use cairn_proto::ids::NodeId;
    use cairn_proto::records::Pool;

    use super::{Candidate, first_level_at_risk, preserves_spread};

    fn at(datacenter: &str, rack: &str) -> Candidate {
        let label = |key: &str, value: &str| (key.to_owned(), value.to_owned());
        let locality = vec![label("dc", datacenter), label("rack", rack)];
        Candidate {
            node: NodeId::generate(),
            pool: Pool::DEFAULT,
            free_bytes: 0,
            largest_free_bytes: 0,
            limit_bytes: 0,
            locality,
            avoided: false,
        }
    }

    #[test]
    fn spread_is_preserved_if_no_level_gets_less_even() {
        let [one, two, three, four] = [at("a", "1"), at("b", "1"), at("a", "2"), at("a", "1")];
        assert!(preserves_spread(&[&one, &three], &[&one, &two]));
        assert!(!preserves_spread(&[&one, &two], &[&one, &three]));
        assert!(!preserves_spread(&[&one, &three], &[&one, &four]));
        assert!(preserves_spread(&[&one, &three], &[&four, &three]));
    }

    #[test]
    fn level_is_at_risk_only_if_it_was_safe_before() {
        let [one, two, three] = [at("a", "1"), at("b", "1"), at("a", "2")];
        assert_eq!(first_level_at_risk(&[&one, &two], &[&one, &three], 1), Some(0));
        assert_eq!(first_level_at_risk(&[&one, &three], &[&one, &one], 1), Some(1));
        assert_eq!(first_level_at_risk(&[&one, &two], &[&one, &three], 2), None);
    }
}
