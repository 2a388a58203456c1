//! Decides whether a segment could survive the loss of more failure domains, and which chunk must move for that.

use std::collections::HashMap;

use cairn_proto::ids::NodeId;
use cairn_proto::records::{Pool, Segment};
use parking_lot::Mutex;

use super::candidate::Candidate;
use super::domains::{Crowding, Tolerance, depth};
use super::spread::choose;
use crate::state::totals::{SegmentSet, Spread, Totals};

/// The failure domains of a set of nodes. A segment is judged by those of its pool.
#[derive(Debug, Default)]
pub(crate) struct Topology {
    nodes: HashMap<NodeId, Candidate>,
    depths: HashMap<Pool, usize>,
    /// The tolerance of the best placement, by the pool and the layout's numbers of chunks and code chunks.
    goals: Mutex<HashMap<(Pool, usize, usize), Tolerance>>,
}

impl Topology {
    pub(crate) fn new(nodes: &[Candidate]) -> Self {
        let mut depths = HashMap::new();
        for node in nodes {
            let deepest = depths.entry(node.pool).or_default();
            *deepest = depth(&[node]).max(*deepest);
        }
        Self { nodes: nodes.iter().map(|node| (node.node, node.clone())).collect(), depths, goals: Mutex::default() }
    }

    /// Returns the chunk to move next if the segment tolerates fewer lost domains than the best placement of its
    /// layout. Returns `None` if a chunk is not on one of the nodes, because it must return or be rebuilt first.
    pub(crate) fn crowded_chunk(&self, segment: &Segment) -> Option<usize> {
        let stored = || segment.chunks.iter().enumerate().filter(|(_, chunk)| chunk.cells > 0);
        let holders: Option<Vec<&Candidate>> = stored().map(|(_, chunk)| self.nodes.get(&chunk.place?.node)).collect();
        let (holders, code) = (holders.filter(|holders| !holders.is_empty())?, segment.layout.code as usize);
        let (pool, depth) = (holders[0].pool, self.depth(holders[0].pool));
        if Tolerance::of(&holders, depth, code).reaches(&self.goal(pool, segment.chunks.len(), code)) {
            return None;
        }
        let named: Vec<NodeId> = segment.chunks.iter().filter_map(|chunk| Some(chunk.place?.node)).collect();
        let free: Vec<&Candidate> = self.nodes_in(pool).filter(|node| !named.contains(&node.node)).collect();
        stored().nth(holder_to_move(&holders, &free, depth, code)?).map(|(index, _)| index)
    }

    /// Returns sets that include every segment with a [crowded chunk](Self::crowded_chunk).
    pub(crate) fn poorly_spread(&self, totals: Option<&Totals>) -> Vec<SegmentSet> {
        let Some(spreads) = totals.and_then(Totals::spreads) else { return vec![SegmentSet::All] };
        let is_poor = |spread: &Spread| {
            let goal = self.goal(spread.pool, spread.chunks.into(), spread.code.into());
            !Tolerance::of_spread(spread, self.depth(spread.pool)).reaches(&goal)
        };
        spreads.into_iter().filter(is_poor).map(SegmentSet::Spread).collect()
    }

    /// Returns true if chunks on `holders` tolerate as many lost domains as the best placement on these nodes.
    pub(crate) fn is_well_spread(&self, holders: &[&Candidate], code: usize) -> bool {
        let pool = holders.first().map_or_default(|holder| holder.pool);
        Tolerance::of(holders, self.depth(pool), code).reaches(&self.goal(pool, holders.len(), code))
    }

    fn nodes_in(&self, pool: Pool) -> impl Iterator<Item = &Candidate> {
        self.nodes.values().filter(move |node| node.pool == pool)
    }

    fn depth(&self, pool: Pool) -> usize {
        self.depths.get(&pool).copied().unwrap_or(0)
    }

    fn goal(&self, pool: Pool, chunks: usize, code: usize) -> Tolerance {
        let best = || best_tolerance(&self.nodes_in(pool).collect::<Vec<_>>(), chunks, code);
        self.goals.lock().entry((pool, chunks, code)).or_insert_with(best).clone()
    }
}

/// Returns the index of the holder whose chunk should move to one of the `free` nodes, if the segment could then, or
/// after further moves, tolerate more lost domains.
pub(crate) fn better_spread(holders: &[&Candidate], free: &[Candidate], code: usize) -> Option<usize> {
    let all: Vec<&Candidate> = holders.iter().copied().chain(free).collect();
    if Tolerance::of(holders, depth(&all), code).reaches(&best_tolerance(&all, holders.len(), code)) {
        return None;
    }
    holder_to_move(holders, &all[holders.len()..], depth(&all), code)
}

/// Returns true if moving a chunk improves the spread of a segment whose other chunks are on `others`. Each such move
/// lowers the segment's total cost, so the moves end.
pub(crate) fn improves_spread(others: &[Candidate], from: &Candidate, to: &Candidate, code: usize) -> bool {
    let others: Vec<&Candidate> = others.iter().collect();
    let depth = depth(&others).max(depth(&[from, to]));
    Crowding::of(to, &others, depth, code) < Crowding::of(from, &others, depth, code)
}

fn best_tolerance(nodes: &[&Candidate], chunks: usize, code: usize) -> Tolerance {
    Tolerance::of(&choose(&[], nodes, chunks, code), depth(nodes), code)
}

/// Returns the most crowded holder for whose chunk one of the `free` nodes is better.
fn holder_to_move(holders: &[&Candidate], free: &[&Candidate], depth: usize, code: usize) -> Option<usize> {
    let movable = |index: usize| {
        let mut others = holders.to_vec();
        let holder = others.swap_remove(index);
        let crowding = Crowding::of(holder, &others, depth, code);
        free.iter().any(|node| Crowding::of(node, &others, depth, code) < crowding).then_some((crowding, index))
    };
    (0..holders.len()).filter_map(movable).max().map(|(_, index)| index)
}

#[cfg(test)]
mod tests {
    use cairn_codec::Layout;
    use cairn_proto::ids::NodeId;
    use cairn_proto::records::Pool;
    use proptest::prelude::{prop_assert, proptest};
    use rand::SeedableRng;
    use rand::rngs::StdRng;

    use super::{Candidate, Tolerance, best_tolerance, better_spread, choose, improves_spread};
    use crate::cluster::scheduler::{Score, place};

    /// Builds one node for each word. Its letters are its domains, and `!` marks it as avoided.
    fn nodes(words: &str) -> Vec<Candidate> {
        let node = |word: &str| Candidate {
            node: NodeId::generate(),
            pool: Pool::DEFAULT,
            free_bytes: 9,
            largest_free_bytes: 9,
            limit_bytes: 9,
            locality: word.trim_end_matches('!').chars().map(|name| (String::new(), name.to_string())).collect(),
            avoided: word.ends_with('!'),
        };
        words.split_whitespace().map(node).collect()
    }

    fn to_move(holders: &str, free: &str) -> Option<usize> {
        better_spread(&nodes(holders).iter().collect::<Vec<_>>(), &nodes(free), 2)
    }

    /// Places a 4+2 segment, and returns the sorted innermost domains of its nodes.
    fn placed(words: &str) -> String {
        let (nodes, layout) = (nodes(words), Layout::new(4, 2, 4096, 1 << 20).unwrap());
        let chosen = place(&nodes, &[], &layout, 1, Score::Hybrid, &mut StdRng::seed_from_u64(1)).unwrap();
        let used = nodes.iter().filter(|node| chosen.contains(&Some(node.node)));
        used.map(|node| node.locality.last().unwrap().1.clone() + if node.avoided { "!" } else { "" }).collect()
    }

    #[test]
    fn chunk_moves_only_if_more_domains_could_be_lost() {
        assert_eq!(to_move("a a a b b c", "b c"), Some(2));
        assert_eq!(to_move("a a a b b b", "c c"), Some(5));
        assert_eq!(to_move("a a b c d e", "f"), Some(1));
        assert_eq!(to_move("a a a b b b", "a b c"), None, "one node on the third host is too few");
        assert_eq!(to_move("a a b b c c", "d d"), None, "four hosts tolerate no more than three");
        assert_eq!(to_move("a a a a a a", "a"), None);
    }

    #[test]
    fn even_racks_do_not_overload_a_host() {
        assert_eq!(placed("1a 1a 1a 2b 2b 2b 2c 2c 2c"), "aabbcc");
    }

    #[test]
    fn slow_nodes_are_avoided_unless_redundancy_needs_them() {
        assert_eq!(placed("a! b c d e f g"), "bcdefg");
        assert_eq!(placed("a! a! b b c c d d"), "bbccdd");
        assert_eq!(placed("a! a! a b b b c c c"), "a!abbcc");
        assert_eq!(placed("a! a a a a a"), "a!aaaaa");
    }

    proptest! {
        #[test]
        fn moves_reach_the_best_tolerance(words in "([12][a-c][x-z]? ){7,12}", chunks in 2usize..7, code in 1usize..4) {
            let (all, code) = (nodes(&words), code.min(chunks - 1));
            let (mut holders, mut free) = (all[..chunks].to_vec(), all[chunks..].to_vec());
            while let Some(index) = better_spread(&holders.iter().collect::<Vec<_>>(), &free, code) {
                let from = holders.swap_remove(index);
                let (kept, targets): (Vec<_>, Vec<_>) = (holders.iter().collect(), free.iter().collect());
                let to = choose(&kept, &targets, 1, code)[0].clone();
                prop_assert!(improves_spread(&holders, &from, &to, code));
                free.retain(|node| node.node != to.node);
                free.push(from);
                holders.push(to);
            }
            let goal = best_tolerance(&all.iter().collect::<Vec<_>>(), chunks, code);
            prop_assert!(Tolerance::of(&holders.iter().collect::<Vec<_>>(), 3, code).reaches(&goal));
        }
    }
}
