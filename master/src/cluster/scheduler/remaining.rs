//! Decides which segments a drain recodes instead of moving their chunks.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use cairn_codec::Layout;
use cairn_proto::records::Pool;
use parking_lot::Mutex;

use super::candidate::Candidate;
use super::chunk_counts::layout_of_pool;
use super::domains::{depth, shares};
use super::spread::BestPlacement;
use crate::state::totals::Spread;

/// The nodes of all pools that remain after all drains.
pub(crate) struct RemainingPools {
    default: Remaining,
    /// The named pools that are large enough for a layout.
    named: BTreeMap<Pool, Remaining>,
    /// The pools that no drain takes data out of.
    confining: BTreeSet<Pool>,
}

/// The recoding of a segment by a drain.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Conversion {
    pub pool: Pool,
    pub layout: Layout,
    /// Whether the segment survives the same failures afterwards.
    pub is_safe: bool,
}

impl RemainingPools {
    /// Divides the `staying` nodes into `pools`. `layout` is that of the default pool.
    pub(crate) fn new(
        staying: &[Candidate],
        pools: BTreeSet<Pool>,
        layout: Layout,
        confining: &BTreeSet<Pool>,
    ) -> Self {
        let nodes_of = |pool| staying.iter().filter(|node| node.pool == pool).cloned().collect::<Vec<_>>();
        let named = pools.into_iter().filter(|pool| !pool.is_default()).filter_map(|pool| {
            let nodes = nodes_of(pool);
            layout_of_pool(&nodes, &layout).map(|layout| (pool, Remaining::new(nodes, layout)))
        });
        let default = Remaining::new(nodes_of(Pool::DEFAULT), layout);
        Self { default, named: named.collect(), confining: confining.clone() }
    }

    /// Lets recodings to the layouts that are `allowed` lower the tolerance of segments that have too many chunks.
    pub(crate) fn lowering(mut self, allowed: impl Fn(&Layout) -> bool) -> Self {
        for pool in self.named.values_mut().chain([&mut self.default]) {
            pool.may_lower = allowed(&pool.layout);
        }
        self
    }

    /// Returns the default pool.
    pub(crate) fn default(&self) -> &Remaining {
        &self.default
    }

    /// Returns `None` for a pool that is too small for any redundancy.
    pub(crate) fn of(&self, pool: Pool) -> Option<&Remaining> {
        if pool.is_default() { Some(&self.default) } else { self.named.get(&pool) }
    }

    /// Returns the recoding of the segments with `spread`, or `None` if their chunks move.
    pub(crate) fn conversion_of_spread(&self, spread: &Spread) -> Option<Conversion> {
        self.decide(spread.pool, (spread.chunks.into(), spread.code.into()), &|level| spread.tolerance(level) > 0)
    }

    /// Returns the recoding of a segment whose chunks with cells are on `holders`, or `None` if its chunks move.
    pub(crate) fn conversion(&self, chunks: usize, code: usize, holders: &[&Candidate]) -> Option<Conversion> {
        let pool = holders.first().map_or_default(|holder| holder.pool);
        self.decide(pool, (chunks, code), &|level| survives(holders, code, level))
    }

    /// Returns the recoding of a segment whose pool lacks space for it, or `None` if it must stay there.
    pub(crate) fn spill(&self, code: usize, holders: &[&Candidate]) -> Option<Conversion> {
        self.spill_from(holders.first()?.pool, code, &|level| survives(holders, code, level))
    }

    /// Returns whether a drain may take data from `pool` to the default pool.
    pub(crate) fn may_spill(&self, pool: Pool) -> bool {
        !pool.is_default() && !self.confining.contains(&pool)
    }

    fn spill_from(&self, pool: Pool, code: usize, survives: &dyn Fn(usize) -> bool) -> Option<Conversion> {
        let default = &self.default;
        let is_safe = default.keeps(code, survives);
        let is_possible = is_safe || (default.may_lower && default.layout.chunks() <= default.nodes.len());
        (self.may_spill(pool) && is_possible).then_some(Conversion {
            pool: Pool::DEFAULT,
            layout: default.layout,
            is_safe,
        })
    }

    /// A segment is recoded if its layout has too many chunks, or can no longer survive the loss of a domain that the
    /// segment `survives`. The new layout must have neither fault, and no fewer code chunks. The segment's own pool
    /// comes first, and an accepted loss of tolerance last.
    fn decide(
        &self,
        pool: Pool,
        (chunks, code): (usize, usize),
        survives: &dyn Fn(usize) -> bool,
    ) -> Option<Conversion> {
        let Some(own) = self.of(pool) else { return self.spill_from(pool, code, survives) };
        if own.fits(chunks, code, survives) {
            return None;
        }
        let within = |is_safe| Conversion { pool, layout: own.layout, is_safe };
        if own.keeps(code, survives) {
            return Some(within(true));
        }
        let spill = self.spill_from(pool, code, survives).filter(|spill| spill.is_safe);
        spill.or_else(|| own.must_lower(chunks).then(|| within(false)))
    }
}

fn survives(holders: &[&Candidate], code: usize, level: usize) -> bool {
    shares(holders, level + 1).pop().is_some_and(|shares| Spread::tolerated_domains(shares, code) > 0)
}

/// The nodes of one pool that remain after all drains, and its layout.
pub(crate) struct Remaining {
    nodes: Vec<Candidate>,
    layout: Layout,
    /// Whether a segment with too many chunks is recoded even if it then survives fewer failures.
    may_lower: bool,
    /// By the numbers of chunks and code chunks, the levels at which the best placement survives the loss of a domain.
    tolerant_levels: Mutex<HashMap<(usize, usize), Vec<usize>>>,
}

impl Remaining {
    pub(crate) fn new(nodes: Vec<Candidate>, layout: Layout) -> Self {
        Self { nodes, layout, may_lower: false, tolerant_levels: Mutex::default() }
    }

    /// Returns whether the layout can survive the loss of a domain at `level`.
    pub(crate) fn layout_survives(&self, level: usize) -> bool {
        self.is_tolerant(self.layout.chunks(), self.layout.code(), level)
    }

    /// Returns the label of the widest level at which the layout of `before` survives the loss of a domain, and this
    /// one does not.
    pub(crate) fn level_lost_since(&self, before: &Self) -> Option<&str> {
        let level = (0..self.depth()).find(|level| before.layout_survives(*level) && !self.layout_survives(*level))?;
        self.nodes.iter().find_map(|node| node.locality.get(level)).map(|(label, _)| label.as_str())
    }

    /// Returns the layout that recoded segments get.
    pub(crate) fn layout(&self) -> &Layout {
        &self.layout
    }

    /// Returns whether the layout fits, and has the `code` chunks of a segment.
    fn keeps(&self, code: usize, survives: &dyn Fn(usize) -> bool) -> bool {
        self.layout.code() >= code && self.fits(self.layout.chunks(), self.layout.code(), survives)
    }

    /// Returns whether these chunks have a node each, and can survive the loss of the domains that a segment `survives`.
    fn fits(&self, chunks: usize, code: usize, survives: &dyn Fn(usize) -> bool) -> bool {
        chunks <= self.nodes.len()
            && (0..self.depth()).all(|level| !survives(level) || self.is_tolerant(chunks, code, level))
    }

    fn must_lower(&self, chunks: usize) -> bool {
        self.may_lower && chunks > self.nodes.len() && self.layout.chunks() <= self.nodes.len()
    }

    fn depth(&self) -> usize {
        depth(&self.nodes.iter().collect::<Vec<_>>())
    }

    fn is_tolerant(&self, chunks: usize, code: usize, level: usize) -> bool {
        let find = || {
            let best = BestPlacement::of(&self.nodes, chunks, code);
            (0..self.depth()).filter(|level| best.tolerance(*level) > 0).collect()
        };
        self.tolerant_levels.lock().entry((chunks, code)).or_insert_with(find).contains(&level)
    }
}

#[cfg(test)]
mod tests {
    use cairn_proto::ids::NodeId;
    use cairn_proto::records::Pool;

    use super::{Candidate, RemainingPools};

    /// Returns a node on the host that each letter names. A capital letter is in the pool `fast`.
    fn nodes(hosts: &str) -> Vec<Candidate> {
        let node = |host: char| Candidate {
            node: NodeId::generate(),
            pool: if host.is_uppercase() { "fast".parse().unwrap() } else { Pool::DEFAULT },
            free_bytes: 1,
            largest_free_bytes: 1,
            limit_bytes: 1,
            locality: vec![("host".to_owned(), host.to_lowercase().to_string())],
            avoided: false,
        };
        hosts.chars().map(node).collect()
    }

    #[test]
    fn segment_is_recoded_only_if_it_must_be_and_loses_no_redundancy() {
        for (holders, remaining, default, expected) in [
            ("abcd", "bcd", "1+2", true),
            ("abcd", "bcd", "2+1", false),
            ("abcd", "bcde", "1+2", false),
            ("abcd", "bb", "1+2", false),
            ("abcd", "bbb", "1+2", false),
            ("aabbcd", "bbbcddd", "1+2", true),
            ("aaaaaa", "bbbcddd", "1+2", false),
        ] {
            assert_eq!(
                !conversion(holders, remaining, default, false).is_empty(),
                expected,
                "{default} on {remaining}"
            );
        }
    }

    /// Returns the new pool and layout of a segment with two code chunks.
    fn conversion(holders: &str, remaining: &str, default: &str, is_confining: bool) -> String {
        let pools = ["fast".parse().unwrap()].into();
        let confining = if is_confining { Clone::clone(&pools) } else { [].into() };
        let found = RemainingPools::new(&nodes(remaining), pools, default.parse().unwrap(), &confining);
        let holders = nodes(holders);
        let found = found.conversion(holders.len(), 2, &holders.iter().collect::<Vec<_>>());
        found.map_or_default(|found| format!("{} {}", found.pool, found.layout))
    }

    #[test]
    fn segment_leaves_its_pool_only_if_it_must_and_may() {
        for (holders, remaining, is_confining, expected) in [
            ("ABC", "BCDabcd", false, ""),
            ("ABCD", "BCDabcd", false, "fast 1+2"),
            ("ABC", "BCabcd", false, "default 2+2"),
            ("ABC", "abcd", false, "default 2+2"),
            ("ABC", "BCabcd", true, ""),
            ("abcd", "ABCDbcd", false, ""),
        ] {
            assert_eq!(conversion(holders, remaining, "2+2", is_confining), expected, "{holders} on {remaining}");
        }
    }
}
