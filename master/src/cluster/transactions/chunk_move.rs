//! Plans the moves that spread an open segment over more failure domains.

use cairn_proto::ids::{BootId, NodeId};

use super::SegmentNodes;
use crate::cluster::scheduler::{Candidate, improves_spread};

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
        segment.can_move_to(to.node, boot_of(to.node)) && improves_spread(&others, &from, to, code_chunks)
    };
    candidates.iter().filter(is_target).collect()
}
