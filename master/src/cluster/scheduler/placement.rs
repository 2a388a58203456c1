use cairn_codec::Layout;
use cairn_proto::Refusal;
use cairn_proto::ids::NodeId;
use cairn_proto::late_node::{NOT_ANSWERING, NOT_HEARD_YET, SUSPECT};
use rand::Rng;
use rand::seq::SliceRandom;

use super::candidate::{Candidate, Score};
use super::domains::{Tolerance, depth};
use super::spread::{choose, ranked};

/// The node of each chunk, in chunk order; `None` is a hole.
pub(crate) type Placement = Vec<Option<NodeId>>;

/// Maximum number of unwritable nodes that an error message lists by name.
const MAX_LISTED_NODES: usize = 8;

/// The reason why a segment cannot be placed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PlacementError {
    /// Fewer nodes are writable than a new segment needs.
    #[error("too few writable nodes: {serving} available, {needed} needed")]
    TooFewNodes {
        /// Minimum number of nodes for a segment.
        needed: usize,
        /// Number of writable nodes.
        serving: usize,
        /// The name of each unwritable node, with the reason.
        missing: Vec<String>,
    },
    /// Enough nodes are writable, but too few have enough free space.
    #[error("too few nodes have enough free space: {with_free_space} available, {needed} needed")]
    NoSpace {
        /// Minimum number of nodes for a segment.
        needed: usize,
        /// Number of writable nodes with enough free space.
        with_free_space: usize,
    },
}

impl From<PlacementError> for Refusal {
    fn from(error: PlacementError) -> Self {
        match error {
            PlacementError::TooFewNodes { needed, serving, missing } => Self::TooFewNodes {
                needed: needed.to_string(),
                serving: serving.to_string(),
                missing: format_missing(missing),
            },
            PlacementError::NoSpace { .. } => Self::NoSpace { what: error.to_string() },
        }
    }
}

/// Returns whether an entry of the list of unwritable nodes names one that may respond again soon.
pub(crate) fn is_late(missing: &str) -> bool {
    [SUSPECT, NOT_ANSWERING, NOT_HEARD_YET].iter().any(|why| missing.ends_with(&format!("({why})")))
}

/// Lists the late nodes first, because a client waits only if the text names one.
fn format_missing(mut missing: Vec<String>) -> String {
    missing.sort_by_cached_key(|node| !is_late(node));
    match missing.split_at_checked(MAX_LISTED_NODES) {
        Some((first, others)) if !others.is_empty() => format!("{} and {} more", first.join(", "), others.len()),
        _ if missing.is_empty() => "no others are registered".to_owned(),
        _ => missing.join(", "),
    }
}

/// Places the chunks of a new segment on distinct candidates with at least `room_bytes` free, spread over failure
/// domains and in random order. With fewer candidates than chunks, the remaining chunks are holes. `missing` lists the
/// unwritable nodes for the error message.
pub(crate) fn place<R: Rng + ?Sized>(
    candidates: &[Candidate],
    missing: &[String],
    layout: &Layout,
    room_bytes: u64,
    score: Score,
    random: &mut R,
) -> Result<Placement, PlacementError> {
    check_nodes(candidates, missing, layout.chunks() - layout.most_holes(), room_bytes)?;
    let with_space = ranked(candidates.iter().filter(|candidate| candidate.fits_chunk(room_bytes)), score, random);
    let mut nodes: Vec<NodeId> =
        choose_avoiding(&with_space, layout).into_iter().map(|candidate| candidate.node).collect();
    nodes.shuffle(random);
    let holes = layout.chunks() - nodes.len();
    Ok(chunks_with_holes(layout, holes).map(|hole| if hole { None } else { nodes.pop() }).collect())
}

/// Fails unless `needed` candidates have `room_bytes` free.
pub(crate) fn check_nodes(
    candidates: &[Candidate],
    missing: &[String],
    needed: usize,
    room_bytes: u64,
) -> Result<(), PlacementError> {
    if candidates.len() < needed {
        return Err(PlacementError::TooFewNodes { needed, serving: candidates.len(), missing: missing.to_vec() });
    }
    let with_free_space = candidates.iter().filter(|candidate| candidate.fits_chunk(room_bytes)).count();
    if with_free_space < needed { Err(PlacementError::NoSpace { needed, with_free_space }) } else { Ok(()) }
}

/// Reorders a placement so that the chunks with cells, in a segment of `length_bytes`, get the best spread.
pub(crate) fn spread_stored_chunks(
    placed: &mut Placement,
    candidates: &[Candidate],
    layout: &Layout,
    length_bytes: u64,
) {
    let find = |id: &NodeId| candidates.iter().find(|candidate| candidate.node == *id);
    let nodes: Vec<&Candidate> = placed.iter().flatten().filter_map(find).collect();
    let mut chunks: Vec<usize> = (0..placed.len()).filter(|chunk| placed[*chunk].is_some()).collect();
    chunks.sort_by_key(|chunk| layout.chunk_size(length_bytes, *chunk).length_bytes == 0);
    // Each prefix of a greedy choice is the best of its size.
    for (chunk, node) in chunks.into_iter().zip(choose(&[], &nodes, nodes.len(), layout.code())) {
        placed[chunk] = Some(node.node);
    }
}

/// Chooses the nodes of a segment. Leaves out the avoided nodes unless that costs a chunk or tolerance.
fn choose_avoiding<'a>(candidates: &[&'a Candidate], layout: &Layout) -> Vec<&'a Candidate> {
    let best = choose(&[], candidates, layout.chunks(), layout.code());
    if !best.iter().any(|node| node.avoided) {
        return best;
    }
    let fast: Vec<&Candidate> = candidates.iter().copied().filter(|node| !node.avoided).collect();
    let fast = choose(&[], &fast, layout.chunks(), layout.code());
    let tolerance = |nodes: &[&Candidate]| Tolerance::of(nodes, depth(candidates), layout.code());
    if fast.len() == best.len() && tolerance(&fast).reaches(&tolerance(&best)) { fast } else { best }
}

/// Chooses a node for one more chunk of a segment with `code` code chunks, whose other chunks are on the `kept` nodes.
/// `candidates` must not include those nodes.
pub(crate) fn place_additional_chunk<R: Rng + ?Sized>(
    kept: &[Candidate],
    candidates: &[Candidate],
    missing: &[String],
    code: usize,
    room_bytes: u64,
    score: Score,
    random: &mut R,
) -> Result<NodeId, PlacementError> {
    let kept: Vec<&Candidate> = kept.iter().collect();
    let with_space = ranked(candidates.iter().filter(|candidate| candidate.fits_chunk(room_bytes)), score, random);
    choose(&kept, &with_space, 1, code).first().map(|chosen| chosen.node).ok_or_else(|| {
        if candidates.is_empty() {
            PlacementError::TooFewNodes { needed: 1, serving: 0, missing: missing.to_vec() }
        } else {
            PlacementError::NoSpace { needed: 1, with_free_space: 0 }
        }
    })
}

/// Returns, for each chunk, whether it is a hole. Holes are assigned to data chunks from the last down to the second,
/// and then to code chunks from the last. So a one-cell blob (data chunk 0 and the code chunks) keeps all of its copies
/// as long as possible.
fn chunks_with_holes(layout: &Layout, holes: usize) -> impl Iterator<Item = bool> {
    let data = layout.data();
    let data_holes = holes.min(data - 1);
    let code_holes = holes - data_holes;
    let chunks = layout.chunks();
    (0..chunks).map(move |chunk| {
        let data_hole = chunk < data && chunk >= data - data_holes;
        data_hole || chunk >= chunks - code_holes
    })
}

#[cfg(test)]
mod tests {
    use super::{Candidate, Placement, PlacementError, Score, format_missing, place, spread_stored_chunks};
    use cairn_codec::Layout;
    use cairn_proto::ids::NodeId;
    use cairn_proto::records::Pool;
    use proptest::prelude::{any, prop_assert, prop_assert_eq, proptest};
    use rand::SeedableRng;
    use rand::rngs::StdRng;
    use std::collections::HashSet;

    fn layout(data: u32, code: u32) -> Layout {
        Layout::new(data, code, 65536, 64 << 20).unwrap()
    }

    fn nodes(free: &[u64]) -> Vec<Candidate> {
        free.iter()
            .map(|&free_bytes| Candidate {
                node: NodeId::generate(),
                pool: Pool::DEFAULT,
                free_bytes,
                largest_free_bytes: free_bytes,
                limit_bytes: 1 << 30,
                locality: Vec::new(),
                avoided: false,
            })
            .collect()
    }

    fn holes(placement: &Placement) -> Vec<usize> {
        (0..placement.len()).filter(|&chunk| placement[chunk].is_none()).collect()
    }

    fn placed(layout: &Layout, count: usize) -> Result<Placement, PlacementError> {
        place(
            &nodes(&vec![1000; count]),
            &["node-9".to_owned()],
            layout,
            1,
            Score::Hybrid,
            &mut StdRng::seed_from_u64(1),
        )
    }

    #[test]
    fn refusal_names_a_late_node_among_many_dead_ones() {
        let mut missing = vec!["a (dead)".to_owned(); super::MAX_LISTED_NODES];
        missing.push("b (suspect)".to_owned());
        let error = PlacementError::TooFewNodes { needed: 5, serving: 4, missing };
        assert!(cairn_proto::Refusal::from(error).waits_for_late_nodes());
    }

    #[test]
    fn small_files_are_spread_evenly() {
        let (nodes, layout, mut random) = (nodes(&[1000; 6]), layout(4, 2), StdRng::seed_from_u64(1));
        let mut counts = [0_u32; 6];
        for _ in 0..10_000 {
            let placement = place(&nodes, &[], &layout, 1, Score::Hybrid, &mut random).unwrap();
            // A small file has only the first data chunk and the code chunks.
            for chunk in [0, 4, 5] {
                counts[nodes.iter().position(|node| Some(node.node) == placement[chunk]).unwrap()] += 1;
            }
        }
        // The standard deviation is 50.
        assert!(counts.iter().all(|count| count.abs_diff(5000) <= 300), "{counts:?}");
    }

    #[test]
    fn chunks_of_one_cell_can_always_get_three_hosts() {
        let (mut nodes, layout, mut random) = (nodes(&[1000; 5]), layout(3, 2), StdRng::seed_from_u64(1));
        for (node, host) in nodes.iter_mut().zip("aabbc".chars()) {
            node.locality = vec![("host".to_owned(), host.to_string())];
        }
        for _ in 0..20 {
            let mut placed = place(&nodes, &[], &layout, 1, Score::Hybrid, &mut random).unwrap();
            spread_stored_chunks(&mut placed, &nodes, &layout, 1);
            let host = |chunk: usize| &nodes.iter().find(|node| Some(node.node) == placed[chunk]).unwrap().locality;
            assert_eq!(HashSet::from([0, 3, 4].map(host)).len(), 3);
            assert_eq!(placed.iter().flatten().collect::<HashSet<_>>().len(), 5);
        }
    }

    #[test]
    fn a_hole_is_the_highest_data_chunk() {
        assert_eq!(holes(&placed(&layout(4, 2), 5).unwrap()), [3]);
        assert_eq!(holes(&placed(&layout(4, 3), 5).unwrap()), [2, 3]);
        assert_eq!(holes(&placed(&layout(4, 2), 6).unwrap()), [0usize; 0]);
    }

    #[test]
    fn holes_fall_back_to_code_chunks() {
        assert_eq!(holes(&placed(&layout(1, 2), 2).unwrap()), [2]);
        assert_eq!(holes(&placed(&layout(2, 4), 3).unwrap()), [1, 4, 5]);
    }

    #[test]
    fn list_of_missing_nodes_is_truncated() {
        let reported =
            |count: usize| format_missing((1..=count).map(|number| format!("node-{number}")).collect::<Vec<_>>());
        assert_eq!(reported(0), "no others are registered");
        assert_eq!(reported(2), "node-1, node-2");
        assert!(reported(8).ends_with(", node-8"));
        assert!(reported(300).ends_with(", node-8 and 292 more"), "{}", reported(300));
    }

    #[test]
    fn too_few_nodes_error_lists_missing_nodes() {
        let missing = vec!["node-9".to_owned()];
        assert_eq!(
            placed(&layout(4, 2), 4),
            Err(PlacementError::TooFewNodes { needed: 5, serving: 4, missing: missing.clone() })
        );
        assert_eq!(placed(&layout(4, 1), 4), Err(PlacementError::TooFewNodes { needed: 5, serving: 4, missing }));
        assert!(placed(&layout(4, 0), 4).is_ok());
    }

    #[test]
    fn placement_on_full_nodes_fails_with_no_space() {
        let result =
            place(&nodes(&[5, 5, 5, 50, 50, 50]), &[], &layout(4, 2), 10, Score::Hybrid, &mut StdRng::seed_from_u64(1));
        assert_eq!(result, Err(PlacementError::NoSpace { needed: 5, with_free_space: 3 }));
    }

    proptest! {
        #[test]
        fn placed_nodes_are_distinct_and_have_free_space(
            free in proptest::collection::vec(0u64..100, 1..12),
            data in 1u32..6,
            code in 0u32..4,
            room in 0u64..100,
            seed in any::<u64>(),
        ) {
            let candidates = nodes(&free);
            let layout = layout(data, code);
            let with_free_space = free.iter().filter(|&&free| free >= room).count();
            match place(&candidates, &[], &layout, room, Score::Hybrid, &mut StdRng::seed_from_u64(seed)) {
                Ok(placement) => {
                    prop_assert_eq!(placement.len(), layout.chunks());
                    prop_assert!(placement[0].is_some());
                    let used: Vec<NodeId> = placement.iter().flatten().copied().collect();
                    prop_assert_eq!(used.iter().collect::<HashSet<_>>().len(), used.len());
                    prop_assert_eq!(used.len(), layout.chunks().min(with_free_space));
                    for candidate in candidates.iter().filter(|candidate| used.contains(&candidate.node)) {
                        prop_assert!(candidate.free_bytes >= room);
                    }
                }
                Err(_) => prop_assert!(with_free_space < layout.chunks() - layout.most_holes()),
            }
        }
    }
}
