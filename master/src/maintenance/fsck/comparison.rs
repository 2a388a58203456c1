//! Comparison of segment records with the nodes' chunk listings, and confirmation of the mismatches.

use std::collections::HashMap;

use cairn_proto::ids::SegmentId;
use cairn_proto::records::{Chunk, ChunkPlace, Segment};
use cairn_proto::wire::FsckProblemKind;

use super::merge::{Merged, merge};
use crate::cluster::nodes::PlaceState;
use crate::maintenance::inventory::{Claim, ListedChunk};

/// An unconfirmed mismatch between a segment record and a node's listing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Mismatch {
    pub(super) segment: SegmentId,
    /// The chunk's index in the record. `None` if the node lists a chunk that no record refers to.
    pub(super) chunk: Option<usize>,
    /// The location of the mismatch. `None` for a hole.
    pub(super) place: Option<ChunkPlace>,
}

/// The recorded chunk locations of a range of segments.
#[derive(Debug, Default)]
pub(super) struct ExpectedChunks<'a> {
    /// The chunks expected on each responding node.
    listed: HashMap<ChunkPlace, Vec<ExpectedChunk<'a>>>,
    /// The chunks on unresponsive nodes, with the state of each location.
    pub(super) unlisted: Vec<(SegmentId, ChunkPlace, PlaceState)>,
    /// Holes, and chunks whose location is permanently lost.
    pub(super) lost: Vec<Mismatch>,
}

#[derive(Debug)]
struct ExpectedChunk<'a> {
    segment: SegmentId,
    chunk: usize,
    record: &'a Chunk,
}

impl<'a> ExpectedChunks<'a> {
    /// Groups the chunks of `segments`, which must be sorted by id, by location.
    pub(super) fn of(
        segments: &'a [Segment],
        is_listed: impl Fn(ChunkPlace) -> bool,
        place_state: impl Fn(ChunkPlace) -> PlaceState,
    ) -> Self {
        let mut expectations = Self::default();
        for segment in segments {
            for (chunk, record) in segment.chunks.iter().enumerate().filter(|(_, record)| record.cells > 0) {
                let nowhere = Mismatch { segment: segment.id, chunk: Some(chunk), place: record.place };
                match record.place {
                    None => expectations.lost.push(nowhere),
                    Some(place) if is_listed(place) => {
                        let expected = ExpectedChunk { segment: segment.id, chunk, record };
                        expectations.listed.entry(place).or_default().push(expected);
                    }
                    Some(place) => match place_state(place) {
                        PlaceState::Gone => expectations.lost.push(nowhere),
                        place_state => expectations.unlisted.push((segment.id, place, place_state)),
                    },
                }
            }
        }
        expectations
    }

    /// Returns the mismatches between the expected and the `listed` chunks at `place`. Both must cover the same range
    /// of segments.
    pub(super) fn compare(&mut self, place: ChunkPlace, listed: Vec<ListedChunk>) -> Vec<Mismatch> {
        let expected = self.listed.remove(&place).unwrap_or_default();
        let mismatch = |segment, chunk| Some(Mismatch { segment, chunk, place: Some(place) });
        let judge = |merged: Merged<ExpectedChunk<'_>, ListedChunk>| match merged {
            Merged::Both(expected, listed) if matches_record(expected.chunk, expected.record, &listed) => None,
            Merged::Left(expected) | Merged::Both(expected, _) => mismatch(expected.segment, Some(expected.chunk)),
            Merged::Right(ListedChunk { segment, .. }) => mismatch(segment, None),
        };
        let by_segment = merge(expected, listed, |expected| expected.segment, |listed| listed.segment);
        by_segment.filter_map(judge).collect()
    }
}

fn matches_record(chunk: usize, record: &Chunk, listed: &ListedChunk) -> bool {
    listed.chunk_index as usize == chunk
        && listed.cells == record.cells
        && listed.length_bytes == record.length_bytes
        && listed.digest == record.digest
}

/// Rechecks a mismatch. Returns `None` if it has disappeared or the chunk is being moved.
///
/// `listed` comes from a second listing of the node, and `segment` from a view opened after that listing. `claim`
/// identifies what accounts for a chunk that the segment record does not refer to.
pub(super) fn confirm(
    mismatch: &Mismatch,
    segment: Option<&Segment>,
    listed: Option<&ListedChunk>,
    place_state: Option<PlaceState>,
    claim: Option<Claim>,
) -> Option<(FsckProblemKind, String)> {
    let Some(chunk) = mismatch.chunk else {
        let is_orphan = listed.is_some() && claim == Some(Claim::Orphan);
        return is_orphan.then(|| (FsckProblemKind::Orphan, "no segment refers to this chunk".to_owned()));
    };
    let record = segment?.chunks.get(chunk).filter(|record| record.place == mismatch.place && record.cells > 0)?;
    match (record.place, place_state) {
        (None, _) => Some((FsckProblemKind::Hole, "the chunk is not stored on any node".to_owned())),
        (Some(_), Some(PlaceState::Gone)) => {
            let why = "the chunk's node was removed or wiped, or has been dead for longer than repair_grace";
            Some((FsckProblemKind::MissingChunk, why.to_owned()))
        }
        (Some(_), _) => match listed {
            None => Some((FsckProblemKind::MissingChunk, "the node does not have the chunk".to_owned())),
            Some(listed) if matches_record(chunk, record, listed) => None,
            Some(listed) => Some((FsckProblemKind::DifferentChunk, difference(chunk, record, listed))),
        },
    }
}

fn difference(chunk: usize, record: &Chunk, listed: &ListedChunk) -> String {
    if listed.chunk_index as usize != chunk {
        return format!("the node has chunk {} of the segment instead", listed.chunk_index);
    }
    let (there, wanted) = ((listed.cells, listed.length_bytes), (record.cells, record.length_bytes));
    if there == wanted {
        return "the chunk's digest on the node differs from the recorded digest".to_owned();
    }
    format!(
        "the chunk on the node has cell count {} and length {}; expected {} and {}",
        there.0, there.1, wanted.0, wanted.1
    )
}
