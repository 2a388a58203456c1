use std::collections::{BTreeMap, HashMap, HashSet};

use cairn_codec::Layout;
use cairn_proto::ids::{NodeId, SegmentId};
use cairn_proto::records::{Blob, BlobState, ChunkPlace, Segment};
use rand::Rng;

use crate::scheduler::{Candidate, Score, first_level_broken, place_beside};
use crate::status::Held;

/// Maximum number of blocking files that an error message lists by key.
const NAMED_FILES: usize = 3;

/// The reason why a node cannot be drained. Each message includes the next step for the operator.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DrainHindrance {
    /// Too few writable nodes would remain to place every chunk of a new segment.
    #[error("too few writable nodes would remain ({left}, but layout {layout} needs {needed}); add a node first")]
    TooFewNodes {
        /// Number of writable nodes that would remain.
        left: usize,
        /// Number of chunks in the default layout.
        needed: usize,
        /// The default layout.
        layout: String,
    },
    /// Every other writable node already holds a chunk of the same segment.
    #[error(
        "some files already have a chunk on every other node ({files} in total, including {}); add a node \
         first, or rewrite these files so that they use layout {layout}",
        .keys.join(", ")
    )]
    NoOtherNode {
        /// Number of affected files.
        files: u64,
        /// Quoted keys of the first few affected files.
        keys: Vec<String>,
        /// The default layout.
        layout: String,
    },
    /// The other nodes lack free space.
    #[error(
        "the other nodes lack free space for {chunks} of this node's chunks ({bytes} bytes); add a node or \
         delete files first"
    )]
    NoRoom {
        /// Number of chunks that fit on no other node.
        chunks: u64,
        /// Total size of the chunks that do not fit.
        bytes: u64,
    },
    /// Some segments would no longer survive the loss of one failure domain.
    #[error(
        "{segments} of this node's segments would no longer survive the loss of one {label}; add a node in \
         another {label} first"
    )]
    SpreadBroken {
        /// Number of affected segments.
        segments: u64,
        /// Label key of the failure domain level, such as `rack`.
        label: String,
    },
}

/// The result of simulating a drain.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DrainPlan {
    /// Chunks stored on the node to drain.
    pub held: Held,
    /// Free space on the other writable nodes before the drain.
    pub free_bytes: u64,
    /// Chunks that each target node would receive.
    pub targets: BTreeMap<NodeId, Held>,
    /// The reason why the drain is impossible, if any.
    pub hindrance: Option<DrainHindrance>,
}

/// Simulates the drain of a node, one segment at a time.
pub struct DrainPlanner<R> {
    leaving: ChunkPlace,
    /// The other writable nodes, with the free space that remains after the moves planned so far.
    takers: Vec<Candidate>,
    /// All nodes, for looking up their failure domains.
    known: HashMap<NodeId, Candidate>,
    random: R,
    held: Held,
    targets: BTreeMap<NodeId, Held>,
    /// Segments whose chunk has no eligible target node.
    without_node: HashSet<SegmentId>,
    stuck_files: u64,
    stuck_keys: Vec<String>,
    without_room: Held,
    broken: BTreeMap<usize, u64>,
}

impl<R: Rng> DrainPlanner<R> {
    /// Creates a planner that moves the chunks at `leaving` to the `writable` nodes. `known` lists all nodes.
    pub fn new(leaving: ChunkPlace, mut takers: Vec<Candidate>, known: Vec<Candidate>, random: R) -> Self {
        takers.retain(|taker| taker.node != leaving.node);
        Self {
            leaving,
            takers,
            known: known.into_iter().map(|node| (node.node, node)).collect(),
            random,
            held: Held::default(),
            targets: BTreeMap::new(),
            without_node: HashSet::new(),
            stuck_files: 0,
            stuck_keys: Vec::new(),
            without_room: Held::default(),
            broken: BTreeMap::new(),
        }
    }

    /// Plans the move of the segment's chunk, if the segment has one on the draining node.
    pub fn add(&mut self, segment: &Segment) {
        let with_cells = || segment.chunks.iter().filter(|chunk| chunk.cells > 0);
        let Some(chunk) = with_cells().find(|chunk| chunk.place == Some(self.leaving)) else { return };
        note(&mut self.held, chunk.length_bytes);
        let named: Vec<NodeId> =
            segment.chunks.iter().filter_map(|chunk| chunk.place).map(|place| place.node).collect();
        let others: Vec<Candidate> = with_cells()
            .filter_map(|chunk| chunk.place)
            .filter(|place| *place != self.leaving)
            .filter_map(|place| self.known.get(&place.node).cloned())
            .collect();
        let free: Vec<Candidate> = self.takers.iter().filter(|taker| !named.contains(&taker.node)).cloned().collect();
        if free.is_empty() {
            self.without_node.insert(segment.id);
            return;
        }
        let placed = place_beside(&others, &free, &[], chunk.length_bytes, Score::WorstFit, &mut self.random);
        let Ok(target) = placed else {
            note(&mut self.without_room, chunk.length_bytes);
            return;
        };
        note(self.targets.entry(target).or_default(), chunk.length_bytes);
        self.check_spread(&others, target, segment.layout.code as usize);
        for taker in self.takers.iter_mut().filter(|taker| taker.node == target) {
            taker.fill(chunk.length_bytes);
        }
    }

    /// Returns true if a segment has no target node, so that the blobs must be scanned for the affected files.
    pub fn wants_blobs(&self) -> bool {
        !self.without_node.is_empty()
    }

    /// Counts the blob if it uses a segment without a target node. A deleted blob does not block the drain, because
    /// garbage collection removes its chunks.
    pub fn add_blob(&mut self, blob: &Blob) {
        let is_stuck = blob.extents.iter().any(|extent| self.without_node.contains(&extent.segment));
        if blob.state == BlobState::Live && is_stuck {
            self.stuck_files += 1;
            if self.stuck_keys.len() < NAMED_FILES {
                self.stuck_keys.push(format!("{:?}", blob.key.as_str()));
            }
        }
    }

    fn check_spread(&mut self, others: &[Candidate], target: NodeId, spare: usize) {
        let with = |node: NodeId| -> Vec<&Candidate> { others.iter().chain(self.known.get(&node)).collect() };
        if let Some(level) = first_level_broken(&with(self.leaving.node), &with(target), spare) {
            *self.broken.entry(level).or_default() += 1;
        }
    }

    /// Returns the plan. `layout` is the cluster's layout for new segments.
    pub fn finish(self, layout: &Layout) -> DrainPlan {
        DrainPlan {
            held: self.held,
            free_bytes: self.takers.iter().map(|taker| taker.free_bytes).sum::<u64>() + self.planned_bytes(),
            hindrance: self.hindrance(layout),
            targets: self.targets,
        }
    }

    fn planned_bytes(&self) -> u64 {
        self.targets.values().map(|held| held.bytes).sum()
    }

    fn hindrance(&self, layout: &Layout) -> Option<DrainHindrance> {
        let (left, needed) = (self.takers.len(), layout.chunks());
        if left < needed {
            return Some(DrainHindrance::TooFewNodes { left, needed, layout: layout.to_string() });
        }
        if self.stuck_files > 0 {
            let (files, keys) = (self.stuck_files, self.stuck_keys.clone());
            return Some(DrainHindrance::NoOtherNode { files, keys, layout: layout.to_string() });
        }
        if self.without_room.chunks > 0 {
            let Held { chunks, bytes } = self.without_room;
            return Some(DrainHindrance::NoRoom { chunks, bytes });
        }
        let (level, segments) = self.broken.first_key_value()?;
        let labels = self.known.values().filter_map(|node| node.locality.get(*level));
        let label = labels.map(|(key, _)| key.clone()).min().unwrap_or_default();
        Some(DrainHindrance::SpreadBroken { segments: *segments, label })
    }
}

fn note(held: &mut Held, bytes: u64) {
    held.chunks += 1;
    held.bytes += bytes;
}

#[cfg(test)]
mod tests {
    use cairn_codec::Layout;
    use cairn_proto::ids::{BlobId, IncarnationId, NodeId, SegmentId, SessionId, TransactionId};
    use cairn_proto::records::{Blob, BlobState, Chunk, ChunkPlace, Extent, Key, Segment};
    use cairn_proto::wire;
    use rand::SeedableRng;
    use rand::rngs::StdRng;

    use super::{Candidate, DrainHindrance, DrainPlan, DrainPlanner};

    fn place(number: u8) -> ChunkPlace {
        ChunkPlace { node: NodeId::from_bytes([number; 16]), incarnation: IncarnationId::from_bytes([1; 16]) }
    }

    /// Returns a 2+1 segment with a 10-byte chunk on each of `nodes`.
    fn segment(nodes: [u8; 3]) -> Segment {
        let chunk = |number| Chunk { place: Some(place(number)), cells: 1, length_bytes: 10, digest: [7; 32] };
        Segment {
            id: SegmentId::generate(),
            layout: wire::Layout { data: 2, code: 1, cell_size_bytes: 4096, stripe_size_bytes: 1 << 20 },
            length_bytes: 20,
            chunks: nodes.map(chunk).to_vec(),
            contents: None,
            uses: 1,
            version: 1,
            transaction: TransactionId { session: SessionId(1), sequence: 1 },
        }
    }

    fn node(number: u8, free_bytes: u64, datacenter: Option<&str>) -> Candidate {
        let locality = datacenter.map(|name| ("dc".to_owned(), name.to_owned())).into_iter().collect();
        let (node, largest_free_bytes) = (place(number).node, free_bytes);
        Candidate { node, free_bytes, largest_free_bytes, limit_bytes: 100, locality }
    }

    fn blob_of(segment: &Segment, state: BlobState) -> Blob {
        Blob {
            id: BlobId::generate(),
            serial: 1,
            key: Key::try_from("wide").unwrap(),
            size_bytes: 20,
            extents: vec![Extent { segment: segment.id, first_row: 0, rows: 1, length_bytes: 20 }],
            digest: [0; 32],
            state,
            created_at_ms: 0,
            writer_killed_by_signal: 0,
            session: SessionId(1),
        }
    }

    /// Plans the drain of node 1.
    fn plan(nodes: &[Candidate], segments: &[Segment]) -> DrainPlan {
        let random = StdRng::seed_from_u64(1);
        let mut planner = DrainPlanner::new(place(1), nodes.to_vec(), nodes.to_vec(), random);
        for segment in segments {
            planner.add(segment);
            planner.add_blob(&blob_of(segment, BlobState::Live));
        }
        planner.finish(&Layout::new(2, 1, 4096, 1 << 20).unwrap())
    }

    #[test]
    fn drain_plan_targets_nodes_with_room_and_no_chunk_of_the_segment() {
        let nodes = [node(1, 0, None), node(2, 50, None), node(3, 50, None), node(4, 15, None), node(5, 14, None)];
        let segments = [segment([1, 2, 3]), segment([1, 2, 3]), segment([2, 3, 4])];
        let plan = plan(&nodes, &segments);
        assert_eq!((plan.held.chunks, plan.held.bytes, plan.free_bytes), (2, 20, 129));
        assert_eq!(plan.targets.keys().copied().collect::<Vec<_>>(), [place(4).node, place(5).node]);
        assert_eq!(plan.hindrance, None);
    }

    #[test]
    fn too_few_nodes_for_new_segments_or_for_those_there_are_stop_it() {
        let nodes = [node(1, 9, None), node(2, 50, None), node(3, 50, None)];
        let too_few = plan(&nodes, &[]).hindrance;
        assert_eq!(too_few, Some(DrainHindrance::TooFewNodes { left: 2, needed: 3, layout: "2+1".to_owned() }));
        let mut wide = segment([1, 2, 3]);
        wide.chunks.push(Chunk { place: Some(place(4)), ..wide.chunks[0].clone() });
        let nodes = [node(1, 9, None), node(2, 50, None), node(3, 50, None), node(4, 50, None)];
        let keys = vec!["\"wide\"".to_owned()];
        let stuck = DrainHindrance::NoOtherNode { files: 1, keys, layout: "2+1".to_owned() };
        assert_eq!(plan(&nodes, std::slice::from_ref(&wide)).hindrance, Some(stuck));

        let mut planner = DrainPlanner::new(place(1), nodes.to_vec(), nodes.to_vec(), StdRng::seed_from_u64(1));
        planner.add(&wide);
        assert!(planner.wants_blobs());
        planner.add_blob(&blob_of(&wide, BlobState::Deleted { index: 1, at_ms: 1 }));
        let rewritten = planner.finish(&Layout::new(2, 1, 4096, 1 << 20).unwrap());
        assert_eq!(rewritten.hindrance, None, "a deleted blob must not block the drain");
    }

    #[test]
    fn too_little_room_stops_it() {
        let nodes = [node(1, 9, None), node(2, 50, None), node(3, 50, None), node(4, 19, None)];
        let segments = [segment([1, 2, 3]), segment([1, 2, 3])];
        assert_eq!(plan(&nodes, &segments).hindrance, Some(DrainHindrance::NoRoom { chunks: 1, bytes: 10 }));
    }

    #[test]
    fn a_domain_that_could_be_lost_before_must_not_be_needed_afterwards() {
        let nodes =
            |last| [node(1, 9, Some("a")), node(2, 50, Some("b")), node(3, 50, Some("c")), node(4, 50, Some(last))];
        let segments = [segment([1, 2, 3])];
        let broken = DrainHindrance::SpreadBroken { segments: 1, label: "dc".to_owned() };
        assert_eq!(plan(&nodes("b"), &segments).hindrance, Some(broken));
        assert_eq!(plan(&nodes("a"), &segments).hindrance, None);
    }
}
