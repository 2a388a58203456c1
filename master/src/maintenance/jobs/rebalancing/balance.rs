use std::collections::{BTreeMap, BTreeSet};

use cairn_proto::ids::NodeId;
use cairn_proto::records::{ChunkPlace, Segment};

use crate::cluster::scheduler::{Candidate, preserves_spread};
use crate::maintenance::jobs::repair::ChunkMove;

/// The fill level of a full node. Fill levels are measured in parts per million.
const FULL_PPM: u128 = 1_000_000;
/// Rebalancing starts when the fill levels of the fullest and the emptiest node differ by more than this.
const START_GAP: u64 = 50_000;
/// Rebalancing stops at this difference. The hysteresis keeps normal writes and deletions from restarting it.
const STOP_GAP: u64 = 25_000;
/// A fill level must change by more than this for a pass that found no move to be repeated.
const MIN_CHANGE: u64 = 10_000;

fn fill_level(bytes: u64, limit_bytes: u64) -> u64 {
    u64::try_from(u128::from(bytes) * FULL_PPM / u128::from(limit_bytes.max(1))).unwrap_or(u64::MAX)
}

/// A node that takes part in rebalancing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct NodeFill {
    /// The node's id and incarnation.
    pub(super) place: ChunkPlace,
    /// Total size of the chunks recorded on the node.
    pub(super) held_bytes: u64,
    /// The node's free space and locality.
    pub(super) candidate: Candidate,
}

impl NodeFill {
    /// Returns the fill level that the node would have with `bytes` stored, in parts per million.
    fn fill_with(&self, bytes: u64) -> u64 {
        fill_level(bytes, self.candidate.limit_bytes)
    }

    fn fill(&self) -> u64 {
        self.fill_with(self.held_bytes)
    }
}

/// The nodes' fill levels as they will be after all planned moves. Each pool is balanced by itself.
///
/// A move never leaves the target fuller than the source, so each move lowers the sum of the squared fill levels.
/// Therefore rebalancing terminates and never reverses a move.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Balance(BTreeMap<NodeId, NodeFill>);

impl Balance {
    pub(super) fn new(nodes: impl IntoIterator<Item = NodeFill>) -> Self {
        Self(nodes.into_iter().map(|node| (node.place.node, node)).collect())
    }

    /// Returns the nodes of each pool.
    fn pools(&self) -> impl Iterator<Item = Vec<&NodeFill>> {
        let pools: BTreeSet<_> = self.0.values().map(|node| node.candidate.pool).collect();
        pools.into_iter().map(|pool| self.0.values().filter(|node| node.candidate.pool == pool).collect())
    }

    /// Returns the largest difference between two fill levels in a pool, in parts per million.
    fn gap(&self) -> u64 {
        let gap = |nodes: Vec<&NodeFill>| {
            let fills = || nodes.iter().map(|node| node.fill());
            fills().max().unwrap_or(0) - fills().min().unwrap_or(0)
        };
        self.pools().map(gap).max().unwrap_or(0)
    }

    /// Returns true if rebalancing should start.
    pub(super) fn needs_rebalancing(&self) -> bool {
        self.gap() > START_GAP
    }

    /// Returns true if rebalancing may stop.
    pub(super) fn is_balanced(&self) -> bool {
        self.gap() <= STOP_GAP
    }

    /// Returns true if the nodes or their labels changed, or a node's data or free space changed noticeably.
    pub(super) fn differs_from(&self, earlier: &Self) -> bool {
        let free = |node: &NodeFill| node.fill_with(node.candidate.free_bytes);
        let differs = |(now, then): (&NodeFill, &NodeFill)| {
            (now.place, now.candidate.pool, &now.candidate.locality)
                != (then.place, then.candidate.pool, &then.candidate.locality)
                || now.fill().abs_diff(then.fill()).max(free(now).abs_diff(free(then))) > MIN_CHANGE
        };
        self.0.len() != earlier.0.len() || self.0.values().zip(earlier.0.values()).any(differs)
    }

    /// Returns the fewest bytes that must move for the nodes to be balanced.
    pub(super) fn remaining_bytes(&self) -> u64 {
        self.pools().map(|nodes| Self::bytes_to_balance(&nodes)).fold(0, u64::saturating_add)
    }

    fn bytes_to_balance(nodes: &[&NodeFill]) -> u64 {
        let bytes = |part: &dyn Fn(u64) -> u64| {
            let of = |node: &&NodeFill| u128::from(part(node.fill())) * u128::from(node.candidate.limit_bytes);
            u64::try_from(nodes.iter().map(of).sum::<u128>() / FULL_PPM).unwrap_or(u64::MAX)
        };
        let lacking = |lowest: u64| bytes(&|fill| lowest.saturating_sub(fill));
        let excess = |lowest: u64| bytes(&|fill| fill.saturating_sub(lowest).saturating_sub(STOP_GAP));
        // Search the final level of the emptiest nodes, at which they lack what the fullest ones must give.
        let (mut low, mut high) = (0, nodes.iter().map(|node| node.fill()).max().unwrap_or(0));
        while low < high {
            let middle = low.midpoint(high);
            (low, high) = if lacking(middle) < excess(middle) { (middle + 1, high) } else { (low, middle) };
        }
        lacking(low)
    }

    /// Chooses the best move for a healthy segment: from its fullest node to the emptiest node that has no chunk of it.
    /// The move must improve the balance and must not worsen the spread over failure domains.
    pub(super) fn choose(&self, segment: &Segment) -> Option<ChunkMove> {
        let named: Vec<ChunkPlace> = segment.chunks.iter().filter_map(|chunk| chunk.place).collect();
        let with_cells = segment.chunks.iter().enumerate().filter(|(_, chunk)| chunk.cells > 0);
        let stored: Vec<ChunkPlace> = with_cells.clone().filter_map(|(_, chunk)| chunk.place).collect();
        let mut sources: Vec<(usize, &NodeFill, u64)> =
            with_cells.filter_map(|(index, chunk)| Some((index, self.at(chunk.place?)?, chunk.length_bytes))).collect();
        sources.sort_by_key(|(_, source, _)| std::cmp::Reverse(source.fill()));
        let has_none = |node: &&NodeFill| named.iter().all(|place| place.node != node.place.node);
        let mut targets: Vec<&NodeFill> = self.0.values().filter(has_none).collect();
        targets.sort_by_key(|target| target.fill());
        let pairs = sources.iter().flat_map(|source| targets.iter().map(move |target| (source, *target)));
        let mut suitable = pairs.filter(|((_, source, length), target)| {
            source.candidate.pool == target.candidate.pool
                && improves_balance(source, target, *length)
                && self.keeps_spread(&stored, source.place, target)
        });
        suitable.next().map(|((chunk, source, length_bytes), target)| ChunkMove {
            chunk: *chunk,
            from: source.place,
            to: target.place,
            length_bytes: *length_bytes,
        })
    }

    /// Updates the fill levels as if the move had completed.
    pub(super) fn apply_move(&mut self, moved: &ChunkMove) {
        if let Some(from) = self.0.get_mut(&moved.from.node) {
            from.held_bytes = from.held_bytes.saturating_sub(moved.length_bytes);
        }
        if let Some(to) = self.0.get_mut(&moved.to.node) {
            to.held_bytes = to.held_bytes.saturating_add(moved.length_bytes);
            to.candidate.fill(moved.length_bytes);
        }
    }

    fn at(&self, place: ChunkPlace) -> Option<&NodeFill> {
        self.0.get(&place.node).filter(|node| node.place == place)
    }

    /// Returns true if the move does not worsen the spread over failure domains. Returns false if another chunk is on a
    /// node outside this balance, because that node's locality is unknown here.
    fn keeps_spread(&self, stored: &[ChunkPlace], from: ChunkPlace, target: &NodeFill) -> bool {
        let others = stored.iter().filter(|place| **place != from);
        let others: Option<Vec<&Candidate>> =
            others.map(|place| self.0.get(&place.node).map(|node| &node.candidate)).collect();
        let (Some(others), Some(source)) = (others, self.at(from)) else { return false };
        let with = |one| -> Vec<&Candidate> { others.iter().copied().chain([one]).collect() };
        preserves_spread(&with(&source.candidate), &with(&target.candidate))
    }
}

/// Returns true if the source is clearly fuller than the target, is not emptier after the move, and the chunk fits.
fn improves_balance(source: &NodeFill, target: &NodeFill, length_bytes: u64) -> bool {
    let is_clear = source.fill() > target.fill().saturating_add(STOP_GAP);
    let (left, filled) =
        (source.held_bytes.saturating_sub(length_bytes), target.held_bytes.saturating_add(length_bytes));
    is_clear && source.fill_with(left) >= target.fill_with(filled) && target.candidate.fits_chunk(length_bytes)
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use cairn_proto::ids::{IncarnationId, NodeId, SegmentId, SessionId, TransactionId};
    use cairn_proto::records::Pool;
    use cairn_proto::records::{Chunk, ChunkPlace, Segment};
    use cairn_proto::wire;
    use proptest::prelude::{Strategy, prop_assert, proptest};
    use proptest::sample::subsequence;

    use super::{Balance, NodeFill, START_GAP, STOP_GAP};
    use crate::cluster::scheduler::Candidate;

    /// Number of chunks per segment in these tests.
    const WIDTH: usize = 3;

    fn place(number: usize) -> ChunkPlace {
        let number = u8::try_from(number).unwrap();
        ChunkPlace { node: NodeId::from_bytes([number; 16]), incarnation: IncarnationId::from_bytes([1; 16]) }
    }

    fn segment(nodes: &[usize], length_bytes: u64) -> Segment {
        let chunk = |number: &usize| Chunk { place: Some(place(*number)), cells: 1, length_bytes, digest: [7; 32] };
        Segment {
            id: SegmentId::generate(),
            layout: wire::Layout { data: 2, code: 1, cell_size_bytes: 4096, stripe_size_bytes: 1 << 20 },
            length_bytes: 2 * length_bytes,
            chunks: nodes.iter().map(chunk).collect(),
            contents: None,
            uses: 1,
            version: 1,
            transaction: TransactionId { session: SessionId(1), sequence: 1 },
        }
    }

    /// Builds a balance from each node's limit and datacenter and the chunks of `segments`.
    fn balance(nodes: &[(u64, Option<u8>)], segments: &[Segment]) -> Balance {
        Balance::new(nodes.iter().enumerate().map(|(number, (limit_bytes, datacenter))| {
            let chunks = segments.iter().flat_map(|segment| &segment.chunks);
            let here = chunks.filter(|chunk| chunk.place == Some(place(number)));
            let held_bytes = here.map(|chunk| chunk.length_bytes).sum();
            let locality = datacenter.map(|name| ("dc".to_owned(), name.to_string())).into_iter().collect();
            let (node, limit_bytes) = (place(number).node, *limit_bytes);
            let free_bytes = limit_bytes.saturating_sub(held_bytes);
            let largest_free_bytes = free_bytes;
            let candidate = Candidate {
                node,
                pool: Pool::DEFAULT,
                free_bytes,
                largest_free_bytes,
                limit_bytes,
                locality,
                avoided: false,
            };
            NodeFill { place: place(number), held_bytes, candidate }
        }))
    }

    #[test]
    fn each_pool_is_balanced_by_itself() {
        let in_pools = |segments: &[Segment], first_fast: usize| {
            let mut balance = balance(&[(1000, None); 7], segments);
            balance.0.values_mut().skip(first_fast).for_each(|node| node.candidate.pool = "fast".parse().unwrap());
            balance
        };
        let mut segments = vec![segment(&[0, 1, 2], 10); 60];
        let apart = in_pools(&segments, 3);
        assert!(apart.is_balanced() && apart.remaining_bytes() == 0 && apart.choose(&segments[0]).is_none());
        let mut balance = in_pools(&segments, 4);
        assert!(balance.needs_rebalancing() && run(&mut balance, &mut segments) > 0 && balance.is_balanced());
        assert!(balance.0.values().skip(4).all(|node| node.held_bytes == 0));
    }

    /// Applies the chosen moves until a whole pass moves nothing. Returns the number of moves.
    fn run(balance: &mut Balance, segments: &mut [Segment]) -> usize {
        let mut moves = 0;
        loop {
            let before = moves;
            for segment in segments.iter_mut() {
                if let Some(chosen) = balance.choose(segment) {
                    segment.chunks[chosen.chunk].place = Some(chosen.to);
                    balance.apply_move(&chosen);
                    moves += 1;
                }
            }
            assert!(moves < 1_000_000, "rebalancing does not terminate");
            if moves == before {
                return moves;
            }
        }
    }

    fn datacenters(segment: &Segment, nodes: &[(u64, Option<u8>)]) -> usize {
        let of = |chunk: &Chunk| nodes[usize::from(chunk.place.unwrap().node.as_bytes()[0])].1;
        segment.chunks.iter().map(of).collect::<HashSet<_>>().len()
    }

    /// Generates 4 to 7 nodes of different sizes, with segments on all but the last node.
    fn cluster() -> impl Strategy<Value = (Vec<(u64, Option<u8>)>, Vec<Segment>)> {
        (4usize..8).prop_flat_map(|count| {
            let nodes = proptest::collection::vec((2_000_000u64..4_000_000, proptest::option::of(0u8..3)), count);
            let homes = subsequence((0..count - 1).collect::<Vec<_>>(), WIDTH);
            let segments = proptest::collection::vec((homes, 1000u64..20_000), 0..200);
            let segments = segments.prop_map(|all| all.iter().map(|(homes, bytes)| segment(homes, *bytes)).collect());
            (nodes, segments)
        })
    }

    proptest! {
        #[test]
        fn rebalancing_terminates_and_preserves_spread((nodes, mut segments) in cluster()) {
            let mut balance = balance(&nodes, &segments);
            let before: Vec<usize> = segments.iter().map(|segment| datacenters(segment, &nodes)).collect();
            let moves = run(&mut balance, &mut segments);
            prop_assert!(moves <= WIDTH * segments.len() * nodes.len());
            prop_assert!(run(&mut balance.clone(), &mut segments) == 0, "a second run should move nothing");
            for (segment, before) in segments.iter().zip(before) {
                let distinct: HashSet<_> = segment.chunks.iter().map(|chunk| chunk.place.unwrap().node).collect();
                prop_assert!(distinct.len() == WIDTH);
                prop_assert!(datacenters(segment, &nodes) >= before);
            }
        }

        #[test]
        fn nodes_without_domains_become_balanced((mut nodes, mut segments) in cluster(), limit in 2u64..4) {
            for node in &mut nodes {
                *node = (limit * 1_000_000, None);
            }
            let mut balance = balance(&nodes, &segments);
            run(&mut balance, &mut segments);
            prop_assert!(balance.gap() <= STOP_GAP + 2000, "{}", balance.gap());
            prop_assert!(!balance.needs_rebalancing());
        }
    }

    #[test]
    fn small_gap_does_not_start_rebalancing() {
        let nodes = [(1_000_000, None), (1_000_000, None)];
        let mut one = balance(&nodes, &[]);
        assert!(one.is_balanced() && !one.needs_rebalancing());
        one.0.get_mut(&place(0).node).unwrap().held_bytes = START_GAP;
        assert!(!one.is_balanced() && !one.needs_rebalancing());
        assert_eq!(one.remaining_bytes(), (START_GAP - STOP_GAP) / 2);
        one.0.get_mut(&place(0).node).unwrap().held_bytes = START_GAP + 1;
        assert!(one.needs_rebalancing());
    }

    #[test]
    fn move_that_worsens_spread_is_not_chosen() {
        let nodes = [(1000, Some(0)), (1000, Some(1)), (1000, Some(2)), (1000, Some(1))];
        let segments = [(); 2].map(|()| segment(&[0, 1, 2], 300));
        let chosen = balance(&nodes, &segments).choose(&segments[0]).unwrap();
        assert_eq!((chosen.chunk, chosen.from, chosen.to), (1, place(1), place(3)));
    }
}
