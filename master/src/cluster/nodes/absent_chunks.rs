//! Tracks absent chunks: chunks that are recorded on a responsive node but missing there.
//!
//! The orphan sweep and `fsck` find them, and the repair job rebuilds them in place. The table is held only in memory,
//! so after an election the next comparison has to find them again.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeBounds;

use cairn_proto::ids::{NodeId, SegmentId};
use cairn_proto::records::ChunkPlace;

use super::DamagedChunk;

/// Maximum number of segments in the table. Nodes with further absent chunks are swept again later.
const SEGMENTS_LIMIT: usize = 65_536;

/// A bounded set of the chunks known to be absent.
#[derive(Debug, Clone, Default)]
pub struct AbsentChunks {
    segments: BTreeMap<SegmentId, Vec<(ChunkPlace, usize)>>,
    /// Nodes that may have absent chunks that are not in the table.
    overflowed_nodes: BTreeSet<NodeId>,
}

impl AbsentChunks {
    /// Adds a chunk. Returns false if the chunk was already known or the table is full.
    pub fn add(&mut self, place: ChunkPlace, damaged: DamagedChunk) -> bool {
        if self.segments.len() >= SEGMENTS_LIMIT && !self.segments.contains_key(&damaged.segment) {
            self.overflowed_nodes.insert(place.node);
            return false;
        }
        let chunks = self.segments.entry(damaged.segment).or_default();
        let is_new = chunks.iter().all(|(at, chunk)| (*at, *chunk) != (place, damaged.chunk));
        if is_new {
            chunks.push((place, damaged.chunk));
        }
        is_new
    }

    /// Takes the nodes whose absent chunks were not tracked. Returns none until the table is less than half full.
    pub fn take_overflowed_nodes(&mut self) -> BTreeSet<NodeId> {
        if self.segments.len() < SEGMENTS_LIMIT / 2 {
            std::mem::take(&mut self.overflowed_nodes)
        } else {
            BTreeSet::new()
        }
    }

    /// Returns true if no chunk is known to be absent.
    pub fn is_empty(&self) -> bool {
        self.segments.is_empty()
    }

    /// Returns the absent chunks of the segments in a range.
    pub fn damaged_chunks(&self, segments: impl RangeBounds<SegmentId>) -> Vec<(ChunkPlace, DamagedChunk)> {
        let of = |(segment, chunks): (&SegmentId, &Vec<(ChunkPlace, usize)>)| {
            let segment = *segment;
            let damaged = move |(place, chunk): &(ChunkPlace, usize)| (*place, DamagedChunk { segment, chunk: *chunk });
            chunks.iter().map(damaged).collect::<Vec<_>>()
        };
        self.segments.range(segments).flat_map(of).collect()
    }

    /// Returns true if the segment's chunk at `place` is known to be absent.
    pub fn has(&self, segment: SegmentId, place: ChunkPlace) -> bool {
        self.segments.get(&segment).is_some_and(|chunks| chunks.iter().any(|(at, _)| *at == place))
    }

    /// Removes a chunk that was rebuilt at `place`. Returns true if the chunk was in the table.
    pub fn mark_rebuilt(&mut self, segment: SegmentId, place: ChunkPlace) -> bool {
        let Some(chunks) = self.segments.get_mut(&segment) else { return false };
        let before = chunks.len();
        chunks.retain(|(at, _)| *at != place);
        let was_absent = chunks.len() < before;
        if chunks.is_empty() {
            self.segments.remove(&segment);
        }
        was_absent
    }

    /// Removes all entries of a segment.
    pub fn forget(&mut self, segment: SegmentId) {
        self.segments.remove(&segment);
    }

    /// Removes the entries of places that are gone. If such a node returns, it is swept again.
    pub fn remove_places(&mut self, is_gone: impl Fn(ChunkPlace) -> bool) {
        self.segments.retain(|_, chunks| {
            let gone = chunks.extract_if(.., |(place, _)| is_gone(*place));
            self.overflowed_nodes.extend(gone.map(|(place, _)| place.node));
            !chunks.is_empty()
        });
    }
}

#[cfg(test)]
mod tests {
    use cairn_proto::ids::{IncarnationId, NodeId, SegmentId};
    use cairn_proto::records::ChunkPlace;

    use super::{AbsentChunks, SEGMENTS_LIMIT};
    use crate::cluster::nodes::DamagedChunk;

    fn place(number: u8) -> ChunkPlace {
        ChunkPlace { node: NodeId::from_bytes([number; 16]), incarnation: IncarnationId::from_bytes([1; 16]) }
    }

    #[test]
    fn absent_chunk_is_listed_once_until_rebuilt() {
        let mut absent = AbsentChunks::default();
        let segment = SegmentId::generate();
        let (first, second) = (DamagedChunk { segment, chunk: 1 }, DamagedChunk { segment, chunk: 4 });
        assert!(absent.add(place(1), first) && !absent.add(place(1), first) && absent.add(place(2), second));
        assert_eq!(absent.damaged_chunks(..), [(place(1), first), (place(2), second)]);
        assert!(absent.mark_rebuilt(segment, place(1)) && !absent.mark_rebuilt(segment, place(1)));
        assert!(!absent.has(segment, place(1)) && absent.has(segment, place(2)));
        absent.forget(segment);
        assert!(absent.is_empty());
    }

    #[test]
    fn absent_chunk_table_is_bounded_and_reports_skipped_nodes_later() {
        let mut absent = AbsentChunks::default();
        let damaged = |segment| DamagedChunk { segment, chunk: 0 };
        let known = SegmentId::generate();
        assert!(absent.add(place(1), damaged(known)));
        for _ in 1..SEGMENTS_LIMIT {
            assert!(absent.add(place(1), damaged(SegmentId::generate())));
        }
        assert!(!absent.add(place(3), damaged(SegmentId::generate())));
        assert!(absent.add(place(2), damaged(known)), "a full table should accept chunks of a known segment");
        assert!(absent.take_overflowed_nodes().is_empty(), "the table is still full");
        absent.remove_places(|at| at == place(1));
        assert_eq!(absent.damaged_chunks(..), [(place(2), damaged(known))]);
        assert!(absent.take_overflowed_nodes().into_iter().eq([place(1).node, place(3).node]));
        assert!(absent.take_overflowed_nodes().is_empty());
    }
}
