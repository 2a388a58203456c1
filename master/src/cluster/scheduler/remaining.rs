//! Decides which segments a drain recodes instead of moving their chunks.

use std::collections::HashMap;

use cairn_codec::Layout;
use parking_lot::Mutex;

use super::candidate::Candidate;
use super::domains::{depth, shares};
use super::spread::BestPlacement;
use crate::state::totals::Spread;

/// The nodes that remain after all drains, and the default layout.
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

    /// Sets whether recodings may lower the tolerance of segments that have too many chunks.
    pub(crate) fn lowering(self, may_lower: bool) -> Self {
        Self { may_lower, ..self }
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

    /// Returns whether the segments with `spread` must be recoded.
    pub(crate) fn must_recode_spread(&self, spread: &Spread) -> bool {
        self.must_lower(spread.chunks.into())
            || self.decide(spread.chunks.into(), spread.code.into(), |level| spread.tolerance(level) > 0)
    }

    /// Returns whether a segment must be recoded whose chunks with cells are on `holders`.
    pub(crate) fn must_recode(&self, chunks: usize, code: usize, holders: &[&Candidate]) -> bool {
        self.must_lower(chunks) || self.must_recode_safely(chunks, code, holders)
    }

    /// Like [`Self::must_recode`], but only if the recoding keeps the segment's tolerance.
    pub(crate) fn must_recode_safely(&self, chunks: usize, code: usize, holders: &[&Candidate]) -> bool {
        self.decide(chunks, code, |level| {
            shares(holders, level + 1).pop().is_some_and(|shares| Spread::tolerated_domains(shares, code) > 0)
        })
    }

    /// A segment is recoded if its layout has too many chunks, or can no longer survive the loss of a domain that the
    /// segment `survives`. The default layout must have neither fault, and no fewer code chunks.
    fn decide(&self, chunks: usize, code: usize, survives: impl Fn(usize) -> bool) -> bool {
        let default = (self.layout.chunks(), self.layout.code());
        if (chunks, code) == default || default.0 > self.nodes.len() || default.1 < code {
            return false;
        }
        let levels: Vec<usize> = (0..self.depth()).filter(|level| survives(*level)).collect();
        let fits = |(chunks, code): (usize, usize)| {
            chunks <= self.nodes.len() && levels.iter().all(|level| self.is_tolerant(chunks, code, *level))
        };
        !fits((chunks, code)) && fits(default)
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

    use super::{Candidate, Remaining};

    /// Returns a node on the host that each letter names.
    fn nodes(hosts: &str) -> Vec<Candidate> {
        let node = |host: char| Candidate {
            node: NodeId::generate(),
            free_bytes: 1,
            largest_free_bytes: 1,
            limit_bytes: 1,
            locality: vec![("host".to_owned(), host.to_string())],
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
            let (holders, found) = (nodes(holders), Remaining::new(nodes(remaining), default.parse().unwrap()));
            let holders: Vec<_> = holders.iter().collect();
            assert_eq!(found.must_recode(holders.len(), 2, &holders), expected, "{default} on {remaining}");
        }
    }
}
