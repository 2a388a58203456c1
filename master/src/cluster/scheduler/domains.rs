use std::collections::BTreeMap;

use super::candidate::Candidate;

/// Counts the nodes in each failure domain, for each level. Nodes that lack a level's label share one domain.
fn shares(nodes: &[&Candidate], depth: usize) -> Vec<Vec<usize>> {
    let of_level = |level: usize| {
        let mut shares: BTreeMap<&[(String, String)], usize> = BTreeMap::new();
        for node in nodes {
            *shares.entry(&node.locality[..level.min(node.locality.len())]).or_default() += 1;
        }
        shares.into_values().collect()
    };
    (1..=depth).map(of_level).collect()
}

fn depth(nodes: &[&Candidate]) -> usize {
    nodes.iter().map(|node| node.locality.len()).max().unwrap_or(0)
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

    use super::{Candidate, first_level_at_risk, preserves_spread};

    fn at(datacenter: &str, rack: &str) -> Candidate {
        let label = |key: &str, value: &str| (key.to_owned(), value.to_owned());
        let locality = vec![label("dc", datacenter), label("rack", rack)];
        Candidate { node: NodeId::generate(), free_bytes: 0, largest_free_bytes: 0, limit_bytes: 0, locality }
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
