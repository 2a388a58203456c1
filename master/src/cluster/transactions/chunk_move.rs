//! Plans the moves that spread an open segment over more failure domains.

use std::collections::VecDeque;

use cairn_proto::ids::{BootId, NodeId};

use super::SegmentNodes;
use crate::cluster::scheduler::{Candidate, improves_spread};

/// Maximum number of placements that the search for a preparing move examines.
const MAX_PLACEMENTS: usize = 32;

/// Returns those of the `candidates` that can receive the chunk of `holders[index]`, and would improve the spread.
pub(super) fn move_targets<'a>(
    segment: &SegmentNodes,
    holders: &[Candidate],
    index: usize,
    candidates: &'a [Candidate],
    code_chunks: usize,
    boot_of: impl Fn(NodeId) -> Option<BootId>,
) -> Vec<&'a Candidate> {
    let mut others = holders.to_vec();
    let from = others.swap_remove(index);
    let is_target = |to: &&Candidate| {
        segment.can_move(from.node, to.node, &boot_of) && improves_spread(&others, &from, to, code_chunks)
    };
    candidates.iter().filter(is_target).collect()
}

/// Returns a holder's index and a new node for its chunk, if the spread can improve only after moves that leave it
/// equal. This happens when the free nodes of a domain accept only chunks that are not crowded. The move starts a
/// shortest such sequence, so the moves end.
pub(super) fn preparing_move<'a>(
    segment: &SegmentNodes,
    holders: &[Candidate],
    candidates: &'a [Candidate],
    code_chunks: usize,
    boot_of: impl Fn(NodeId) -> Option<BootId>,
) -> Option<(usize, &'a Candidate)> {
    let mut placements = VecDeque::from([(holders.to_vec(), None)]);
    for _ in 0..MAX_PLACEMENTS {
        let (placed, first_move) = placements.pop_front()?;
        for index in (0..placed.len()).filter(|index| placed[*index].node == holders[*index].node) {
            if !move_targets(segment, &placed, index, candidates, code_chunks, &boot_of).is_empty() {
                return first_move;
            }
            let mut others = placed.clone();
            let from = others.swap_remove(index);
            let keeps_spread = |to: &&Candidate| {
                segment.can_return(from.node, to.node, &boot_of) && !improves_spread(&others, to, &from, code_chunks)
            };
            for to in candidates.iter().filter(keeps_spread).take(MAX_PLACEMENTS - placements.len()) {
                let mut next = placed.clone();
                next[index] = to.clone();
                placements.push_back((next, first_move.or(Some((index, to)))));
            }
        }
    }
    None
}
