//! Tracks absent chunks: chunks that are recorded on a responsive node but missing there.
//!
//! The orphan sweep and `fsck` find them, and the repair job rebuilds them. The table is held only in memory,
//! so after an election the next comparison has to find them again.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeBounds;

use cairn_proto::ids::{NodeId, SegmentId};
use cairn_proto::records::ChunkPlace;

use super::DamagedChunk;

/// Maximum number of segments in the table. Nodes with further absent chunks are swept again later.
const SEGMENTS_LIMIT: usize = 65_536;

/// The certainty with which a chunk is absent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Absence {
    /// None of the node's devices has the chunk.
    Confirmed,
    /// The chunk may be on an offline device, and may return with it.
    DeviceOffline,
}

#[derive(Debug, Clone, Copy)]
struct AbsentChunk {
    place: ChunkPlace,
    chunk: usize,
    absence: Absence,
}

/// A bounded set of the chunks known to be absent.
#[derive(Debug, Clone, Default)]
pub(crate) struct AbsentChunks {
    segments: BTreeMap<SegmentId, Vec<AbsentChunk>>,
    /// Nodes that may have absent chunks that are not in the table.
    pub(super) nodes_to_sweep: BTreeSet<NodeId>,
}

impl AbsentChunks {
    /// Adds a chunk. Returns false if the chunk was already known or the table is full.
    pub(crate) fn add(&mut self, place: ChunkPlace, damaged: DamagedChunk, absence: Absence) -> bool {
        if self.segments.len() >= SEGMENTS_LIMIT && !self.segments.contains_key(&damaged.segment) {
            self.nodes_to_sweep.insert(place.node);
            return false;
        }
        let chunks = self.segments.entry(damaged.segment).or_default();
        let is_new = chunks.iter().all(|known| (known.place, known.chunk) != (place, damaged.chunk));
        if is_new {
            chunks.push(AbsentChunk { place, chunk: damaged.chunk, absence });
        }
        is_new
    }

    /// Takes the nodes whose absent chunks are not tracked. Returns none until the table is less than half full.
    pub(super) fn take_nodes_to_sweep(&mut self) -> BTreeSet<NodeId> {
        if self.segments.len() < SEGMENTS_LIMIT / 2 {
            std::mem::take(&mut self.nodes_to_sweep)
        } else {
            BTreeSet::new()
        }
    }

    /// Returns true if no chunk is known to be absent, and no node waits for a sweep.
    pub(crate) fn is_empty(&self) -> bool {
        self.segments.is_empty() && self.nodes_to_sweep.is_empty()
    }

    /// Returns the nodes that have an absent chunk or wait for a sweep.
    pub(super) fn nodes(&self) -> BTreeSet<NodeId> {
        let mut nodes = self.nodes_to_sweep.clone();
        nodes.extend(self.segments.values().flatten().map(|known| known.place.node));
        nodes
    }

    /// Returns the absent chunks of the segments in a range.
    pub(crate) fn damaged_chunks(&self, segments: impl RangeBounds<SegmentId>) -> Vec<(ChunkPlace, DamagedChunk)> {
        let chunks = self.segments.range(segments).flat_map(|(&segment, chunks)| {
            chunks.iter().map(move |known| (known.place, DamagedChunk { segment, chunk: known.chunk }))
        });
        chunks.collect()
    }

    /// Returns true if the segment's chunk at `place` is known to be absent.
    pub(crate) fn has(&self, segment: SegmentId, place: ChunkPlace) -> bool {
        self.absence(segment, place).is_some()
    }

    /// Returns the kind of absence of the segment's chunk at `place`, if it is absent.
    pub(crate) fn absence(&self, segment: SegmentId, place: ChunkPlace) -> Option<Absence> {
        self.segments.get(&segment)?.iter().find(|known| known.place == place).map(|known| known.absence)
    }

    /// Removes a chunk that was absent from `place` and has been rebuilt. Returns true if it was in the table.
    pub(crate) fn mark_rebuilt(&mut self, segment: SegmentId, place: ChunkPlace) -> bool {
        let Some(chunks) = self.segments.get_mut(&segment) else { return false };
        let before = chunks.len();
        chunks.retain(|known| known.place != place);
        let was_absent = chunks.len() < before;
        if chunks.is_empty() {
            self.segments.remove(&segment);
        }
        was_absent
    }

    /// Removes all entries of a segment.
    pub(crate) fn forget(&mut self, segment: SegmentId) {
        self.segments.remove(&segment);
    }

    /// Replaces a node's entries with a new sweep, because one of its devices has failed or returned.
    pub(super) fn devices_changed(&mut self, node: NodeId) {
        self.remove_outdated(|place, _| place.node == node);
        self.request_sweep(node);
    }

    /// Records that the node may have absent chunks that are not in the table.
    pub(crate) fn request_sweep(&mut self, node: NodeId) {
        self.nodes_to_sweep.insert(node);
    }

    /// Removes the outdated entries. Their nodes are swept again when they respond.
    pub(crate) fn remove_outdated(&mut self, is_outdated: impl Fn(ChunkPlace, Absence) -> bool) {
        self.segments.retain(|_, chunks| {
            let outdated = chunks.extract_if(.., |known| is_outdated(known.place, known.absence));
            self.nodes_to_sweep.extend(outdated.map(|known| known.place.node));
            !chunks.is_empty()
        });
    }
}

#[cfg(test)]
mod tests {
    use cairn_proto::ids::{IncarnationId, NodeId, SegmentId};
    use cairn_proto::records::ChunkPlace;

    use super::Absence::Confirmed;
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
        assert!(
            absent.add(place(1), first, Confirmed)
                && !absent.add(place(1), first, Confirmed)
                && absent.add(place(2), second, Confirmed)
        );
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
        assert!(absent.add(place(1), damaged(known), Confirmed));
        for _ in 1..SEGMENTS_LIMIT {
            assert!(absent.add(place(1), damaged(SegmentId::generate()), Confirmed));
        }
        assert!(!absent.add(place(3), damaged(SegmentId::generate()), Confirmed));
        assert!(
            absent.add(place(2), damaged(known), Confirmed),
            "a full table should accept chunks of a known segment"
        );
        assert!(absent.take_nodes_to_sweep().is_empty(), "the table is still full");
        absent.remove_outdated(|at, _| at == place(1));
        assert_eq!(absent.damaged_chunks(..), [(place(2), damaged(known))]);
        assert!(absent.take_nodes_to_sweep().into_iter().eq([place(1).node, place(3).node]));
        assert!(absent.take_nodes_to_sweep().is_empty());
    }
}
