//! The redundancy that a recoding must keep.

use cairn_codec::Layout;
use cairn_proto::records::{Chunk, Segment};
use cairn_proto::{Refusal, RefusalCause};

use crate::cluster::scheduler::{Candidate, Remaining, choose};
use crate::state::State;
use crate::state::failure::{Failure, StateError};
use crate::state::host::{Locality, locality_of};
use crate::state::totals::Spread;

/// The reason why a blob must keep its redundancy.
pub(super) enum Protection {
    /// A lock, or a snapshot that the sender may not weaken.
    Lock,
    /// A drain for which no lower tolerance was accepted.
    Drain,
    /// The blob may get any layout. That layout must be complete, and spread as the nodes that are meant to stay allow.
    Unprotected(Remaining),
}

/// The failures that a blob survives, and must still survive after its recoding.
pub(super) struct Floor {
    code: usize,
    /// For each level, the number of failure domains that may be lost.
    tolerances: Vec<usize>,
    protection: Protection,
}

impl Floor {
    pub(super) fn new(code: usize, protection: Protection) -> Self {
        Self { code, tolerances: Vec::new(), protection }
    }

    pub(super) fn is_protected(&self) -> bool {
        !matches!(self.protection, Protection::Unprotected(_))
    }

    /// Lowers the floor to what a segment of the old blob survives.
    pub(super) fn add_old_segment(&mut self, state: State<'_>, segment: &Segment) -> Result<(), StateError> {
        let holders = holders_of(state, segment)?;
        if self.tolerances.is_empty() {
            let most = |level| match &self.protection {
                Protection::Lock => usize::MAX,
                // Fewer domains remain after a drain, which keeps the tolerance of only one, as its moves do.
                Protection::Drain => 1,
                Protection::Unprotected(nodes) => usize::from(nodes.layout_survives(level)),
            };
            self.tolerances = (0..holders.iter().map(Vec::len).max().unwrap_or(0)).map(most).collect();
        }
        for (level, lowest) in self.tolerances.iter_mut().enumerate().filter(|_| !holders.is_empty()) {
            *lowest = tolerance(&holders, self.code, level).min(*lowest);
        }
        Ok(())
    }

    /// Fails if the blob is protected, and `layout` has fewer code chunks.
    pub(super) fn check_layout(&self, layout: &Layout) -> Result<(), Refusal> {
        if layout.code() >= self.code || !self.is_protected() {
            return Ok(());
        }
        Err(self.refusal(&format!("choose a layout with at least {} code chunks", self.code)))
    }

    /// Returns whether the best placement of `size_bytes` in `layout` on `nodes` reaches the floor.
    pub(super) fn is_met_on(&self, nodes: &[Candidate], layout: &Layout, size_bytes: u64) -> bool {
        let row_bytes = size_bytes.min(layout.row_size_bytes() as u64);
        let stored = (0..layout.chunks()).filter(|chunk| layout.chunk_size(row_bytes, *chunk).length_bytes > 0).count();
        let chosen = choose(&[], &nodes.iter().collect::<Vec<_>>(), stored, layout.code());
        let mut holders: Vec<Locality> = chosen.into_iter().map(|node| node.locality.clone()).collect();
        holders.sort_unstable();
        self.check_layout(layout).is_ok() && !self.is_crowded(&holders, layout.code())
    }

    fn is_crowded(&self, holders: &[Locality], code: usize) -> bool {
        !holders.is_empty()
            && self.tolerances.iter().enumerate().any(|(level, own)| tolerance(holders, code, level) < *own)
    }

    /// Fails if a segment of the new blob lacks a chunk, or can lose fewer failure domains than the floor.
    pub(super) fn check_segment(&self, state: State<'_>, segment: &Segment) -> Result<(), Failure> {
        let (holders, code) = (holders_of(state, segment)?, segment.layout.code as usize);
        if self.is_crowded(&holders, code) || segment.chunks.iter().any(Chunk::is_hole) {
            return Err(self
                .refusal("start the stopped nodes, add space, or choose a layout with fewer chunks")
                .into());
        }
        Ok(())
    }

    fn refusal(&self, next_step: &str) -> Refusal {
        if matches!(self.protection, Protection::Lock) {
            return RefusalCause::VersionLocked
                .refusal(&format!(" or in a snapshot, and would survive fewer failures; {next_step}"));
        }
        Refusal::NodeRefused { why: format!("the data would survive fewer failures; {next_step}") }
    }
}

/// Returns the labels of the nodes that have a chunk with cells, in order.
fn holders_of(state: State<'_>, segment: &Segment) -> Result<Vec<Locality>, StateError> {
    let mut holders = Vec::new();
    for place in segment.chunks.iter().filter(|chunk| chunk.cells > 0).filter_map(|chunk| chunk.place) {
        holders.push(state.node(place.node)?.map_or_default(|found| locality_of(&found.record)));
    }
    holders.sort_unstable();
    Ok(holders)
}

/// Returns how many domains the sorted `holders` can lose at `level`. Only a host with a shared drive labels its drives,
/// so a node is a domain of its own below its last label.
fn tolerance(holders: &[Locality], code: usize, level: usize) -> usize {
    let domains = holders.chunk_by(|one, other| one.get(..=level).is_some_and(|domain| other.starts_with(domain)));
    Spread::tolerated_domains(domains.map(<[_]>::len).collect(), code)
}

#[test]
fn node_without_a_drive_label_is_a_drive_of_its_own() {
    let tolerances = |nodes: &str| {
        let labels =
            |node: &str| ["host", "drive"].map(String::from).into_iter().zip(node.chars().map(String::from)).collect();
        let holders: Vec<Locality> = nodes.split(' ').map(labels).collect();
        [0, 1].map(|level| tolerance(&holders, 2, level))
    };
    assert_eq!(tolerances("a1 a2 a3 a4 a5 a6"), [0, 2]);
    assert_eq!(tolerances("a1 a2 b b"), [1, 2]);
    assert_eq!(tolerances("a1 a1 b b"), [1, 1]);
    assert_eq!(tolerances("b b b b"), [0, 2]);
}
