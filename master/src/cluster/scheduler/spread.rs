use std::collections::HashMap;

use rand::Rng;
use rand::seq::SliceRandom;

use super::candidate::{Candidate, Score};
use super::domains::{Crowding, depth, shares};
use crate::state::totals::Spread;

/// The best placement of a layout on a set of nodes, regardless of their free space.
pub(crate) struct BestPlacement {
    /// For each level, the number of chunks in each domain.
    pub(super) shares: Vec<Vec<usize>>,
    /// The number of chunks that may be lost. A chunk for which there is no node is lost already.
    pub spare: usize,
}

impl BestPlacement {
    pub(crate) fn of(nodes: &[Candidate], chunks: usize, code: usize) -> Self {
        let nodes: Vec<&Candidate> = nodes.iter().collect();
        let chosen = choose(&[], &nodes, chunks, code);
        Self { shares: shares(&chosen, depth(&nodes)), spare: code.saturating_sub(chunks - chosen.len()) }
    }

    /// Returns the number of whole domains that may be lost at `level`. Levels below the labels divide no domain.
    pub(crate) fn tolerance(&self, level: usize) -> usize {
        let shares = self.shares.get(level).or(self.shares.last());
        Spread::tolerated_domains(shares.cloned().unwrap_or_default(), self.spare)
    }
}

/// Returns the candidates in order of preference: fast nodes first, then by score, then randomly.
pub(crate) fn ranked<'a, R: Rng + ?Sized>(
    candidates: impl IntoIterator<Item = &'a Candidate>,
    score: Score,
    random: &mut R,
) -> Vec<&'a Candidate> {
    let mut ranked: Vec<&Candidate> = candidates.into_iter().collect();
    ranked.shuffle(random);
    ranked.sort_by_key(|candidate| (candidate.avoided, score.rank(candidate)));
    ranked
}

/// Chooses up to `count` candidates with the least [`Crowding`] for a segment with `code` code chunks. The `kept` nodes
/// count as already chosen. Earlier candidates win ties.
///
/// A greedy choice is optimal, because domains are nested and a domain's cost grows with each node chosen from it.
pub(crate) fn choose<'a>(
    kept: &[&'a Candidate],
    candidates: &[&'a Candidate],
    count: usize,
    code: usize,
) -> Vec<&'a Candidate> {
    let all: Vec<&Candidate> = kept.iter().chain(candidates).copied().collect();
    let mut all: Vec<(Vec<usize>, &Candidate)> = with_domains(&all, depth(&all));
    let mut left = all.split_off(kept.len());
    let mut taken_from: HashMap<usize, usize> = HashMap::new();
    for domain in all.into_iter().flat_map(|(domains, _)| domains) {
        *taken_from.entry(domain).or_default() += 1;
    }
    let mut chosen = Vec::with_capacity(count);
    while chosen.len() < count && !left.is_empty() {
        let loads = |domains: &[usize]| -> Vec<usize> {
            domains.iter().map(|domain| taken_from.get(domain).copied().unwrap_or(0)).collect()
        };
        let next = (0..left.len())
            .min_by_key(|&index| Crowding::new(loads(&left[index].0), code))
            .expect("the loop condition ensures that a candidate is left");
        let (domains, candidate) = left.remove(next);
        for domain in domains {
            *taken_from.entry(domain).or_default() += 1;
        }
        chosen.push(candidate);
    }
    chosen
}

/// Pairs each candidate with the ids of its failure domains, widest first.
fn with_domains<'a>(candidates: &[&'a Candidate], depth: usize) -> Vec<(Vec<usize>, &'a Candidate)> {
    type Prefix<'a> = &'a [(String, String)];
    let mut numbers: HashMap<(usize, Prefix<'a>), usize> = HashMap::new();
    candidates
        .iter()
        .map(|&candidate| {
            let domains = (0..depth)
                .map(|level| {
                    let next = numbers.len();
                    *numbers.entry((level, candidate.domain(level))).or_insert(next)
                })
                .collect();
            (domains, candidate)
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::{Candidate, Score, choose, ranked};
    use cairn_proto::ids::NodeId;
    use cairn_proto::records::Pool;
    use proptest::prelude::{Strategy, any, prop_assert_eq, proptest};
    use rand::SeedableRng;
    use rand::rngs::StdRng;
    use std::collections::{BTreeMap, HashSet};

    /// Returns, for each level, the sum of the squared node counts of its domains. The most even spread has the lowest
    /// sum.
    fn unevenness(chosen: &[&Candidate], depth: usize) -> Vec<usize> {
        (1..=depth)
            .map(|level| {
                let mut counts: BTreeMap<&[(String, String)], usize> = BTreeMap::new();
                for candidate in chosen {
                    *counts.entry(&candidate.locality[..level]).or_default() += 1;
                }
                counts.values().map(|count| count * count).sum()
            })
            .collect()
    }

    fn every_choice<'a>(candidates: &[&'a Candidate], count: usize) -> Vec<Vec<&'a Candidate>> {
        (0u32..1 << candidates.len())
            .filter(|set| set.count_ones() as usize == count)
            .map(|set| (0..candidates.len()).filter(|bit| set >> bit & 1 == 1).map(|bit| candidates[bit]).collect())
            .collect()
    }

    fn cluster() -> impl Strategy<Value = Vec<Candidate>> {
        proptest::collection::vec((0u8..3, 0u8..3, 0u8..2, 1u64..1000), 1..10).prop_map(|nodes| {
            nodes
                .into_iter()
                .map(|(datacenter, rack, switch, free_bytes)| Candidate {
                    node: NodeId::generate(),
                    pool: Pool::DEFAULT,
                    free_bytes,
                    largest_free_bytes: free_bytes,
                    limit_bytes: 1000,
                    locality: [("datacenter", datacenter), ("rack", rack), ("switch", switch)]
                        .map(|(key, value)| (key.to_owned(), value.to_string()))
                        .to_vec(),
                    avoided: false,
                })
                .collect()
        })
    }

    proptest! {
        #[test]
        fn greedy_spread_is_optimal(nodes in cluster(), wanted in 1usize..7, seed in any::<u64>(), score in 0..3) {
            let candidates: Vec<&Candidate> = nodes.iter().collect();
            let count = wanted.min(candidates.len());
            let score = [Score::BestFit, Score::WorstFit, Score::Hybrid][usize::try_from(score).unwrap()];
            let chosen = choose(&[], &ranked(&nodes, score, &mut StdRng::seed_from_u64(seed)), count, 0);
            let distinct: HashSet<_> = chosen.iter().map(|candidate| candidate.node).collect();
            prop_assert_eq!(distinct.len(), count);
            let best = every_choice(&candidates, count).iter().map(|choice| unevenness(choice, 3)).min().unwrap();
            prop_assert_eq!(unevenness(&chosen, 3), best);
        }

        #[test]
        fn spread_of_additional_chunk_is_optimal(nodes in cluster(), split in 0usize..9, seed in any::<u64>()) {
            let (kept, others) = nodes.split_at(split.min(nodes.len() - 1));
            let (kept, others): (Vec<&Candidate>, Vec<&Candidate>) = (kept.iter().collect(), others.iter().collect());
            let others = ranked(others, Score::Hybrid, &mut StdRng::seed_from_u64(seed));
            let chosen = choose(&kept, &others, 1, 0);
            let with = |other: &[&Candidate]| -> Vec<usize> {
                unevenness(&kept.iter().chain(other).copied().collect::<Vec<_>>(), 3)
            };
            prop_assert_eq!(chosen.len(), 1);
            prop_assert_eq!(with(&chosen), others.iter().map(|other| with(&[other])).min().unwrap());
        }
    }

    #[test]
    fn all_unlabelled_nodes_are_eventually_chosen() {
        let nodes: Vec<Candidate> = (0..8)
            .map(|_| Candidate {
                node: NodeId::generate(),
                pool: Pool::DEFAULT,
                free_bytes: 9,
                largest_free_bytes: 9,
                limit_bytes: 10,
                locality: Vec::new(),
                avoided: false,
            })
            .collect();
        let mut random = StdRng::seed_from_u64(7);
        let used: HashSet<NodeId> = (0..64)
            .flat_map(|_| choose(&[], &ranked(&nodes, Score::Hybrid, &mut random), 3, 1))
            .map(|candidate| candidate.node)
            .collect();
        assert_eq!(used.len(), 8);
    }
}
