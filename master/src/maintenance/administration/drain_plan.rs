use std::collections::{BTreeMap, HashMap};
use std::fmt;

use cairn_codec::Layout;
use cairn_proto::ids::NodeId;
use cairn_proto::records::{BlobState, ChunkPlace, Key, Pool, Segment};
use rand::Rng;

use super::locked_data::LockedData;
use super::node_walk::NodeWalk;
use crate::cluster::scheduler::{
    Candidate, Conversion, RemainingPools, Score, first_level_at_risk, is_less_tolerant, place, place_additional_chunk,
    spread_stored_chunks,
};
use crate::state::State;
use crate::state::cluster_clock::ClusterTime;
use crate::state::failure::StateError;
use crate::state::objects::ObjectVersion;
use crate::state::totals::ChunkTotals;

/// Maximum number of blocking files that an error message lists by key.
const MAX_LISTED_FILES: usize = 3;
/// The same for stopped nodes.
const MAX_LISTED_NODES: usize = 8;

/// The reason why a node cannot be drained. Each message includes the next step for the operator.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum DrainBlocker {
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
    /// Every other writable node already holds a chunk of the same segment, and the drain cannot recode it.
    #[error(
        "some files already have a chunk on every other node ({files} in total, including {}); add a node \
         first, or convert these files to layout {layout} with cairn recode",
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
    /// Like [`Self::NoOtherNode`], for locked object versions.
    #[error(
        "some locked versions already have a chunk on every other node ({0}), and cannot get the default layout; add \
         a node first, or retry once their locks have ended (see cairn versions)"
    )]
    LockedVersions(BlockedVersions),
    /// The other nodes lack free space.
    #[error(
        "the other nodes lack free space for {chunks} of the chunks to move ({bytes} bytes); add a node or \
         delete and purge files first"
    )]
    NoSpace {
        /// Number of chunks that fit on no other node.
        chunks: u64,
        /// Total size of the chunks that do not fit.
        bytes: u64,
    },
    /// Some segments would no longer survive the loss of one failure domain.
    #[error(
        "{segments} of this node's segments would no longer survive the loss of one {label}; add a node in \
         another {label} first, or set a default layout that survives it"
    )]
    FailureDomainAtRisk {
        /// Number of affected segments.
        segments: u64,
        /// Label key of the failure domain level, such as `rack`.
        label: String,
    },
}

impl DrainBlocker {
    /// Returns the message. It first names the `stopped` nodes, because the drain may be possible with them.
    pub(crate) fn explain(&self, stopped: Vec<String>) -> String {
        after_stopped_nodes(stopped, "start them and retry", self)
    }
}

/// Returns `blocker`, after the names of the `stopped` nodes and the `advice` for them if there are any.
pub(super) fn after_stopped_nodes(mut stopped: Vec<String>, advice: &str, blocker: &impl fmt::Display) -> String {
    if stopped.is_empty() {
        return blocker.to_string();
    }
    stopped.sort();
    let more = if stopped.len() > MAX_LISTED_NODES { " and more" } else { "" };
    stopped.truncate(MAX_LISTED_NODES);
    format!("nodes that are down receive no chunks: {}{more}; {advice}. Without them, {blocker}", stopped.join(", "))
}

/// Object versions with a chunk that has no target node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct BlockedVersions {
    count: u64,
    /// Quoted keys and ids of the first few.
    names: Vec<String>,
}

impl BlockedVersions {
    fn add(&mut self, version: &ObjectVersion) {
        self.count += 1;
        if self.names.len() < MAX_LISTED_FILES {
            self.names.push(format!("{:?} version {}", version.key.as_str(), version.version_id()));
        }
    }
}

impl fmt::Display for BlockedVersions {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} in total, including {}", self.count, self.names.join(", "))
    }
}

/// The result of simulating a drain.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct DrainPlan {
    /// Chunks stored on the nodes to drain.
    pub held: ChunkTotals,
    /// Free space on the other writable nodes before the drain.
    pub free_bytes: u64,
    /// Chunks that each target node would receive.
    pub targets: BTreeMap<NodeId, ChunkTotals>,
    /// Number of chunks whose segments would be recoded.
    pub recoded_chunks: u64,
    /// The space that those recodings free on the other writable nodes.
    pub returned_bytes: u64,
    /// Number of segments that would survive fewer failures, and the locks on them if the planner looks for those.
    pub lowered_segments: u64,
    pub locked: LockedData,
    /// The reason why the drain is impossible, if any.
    pub blocker: Option<DrainBlocker>,
}

impl DrainPlan {
    /// Returns true if the plan allows the drain, but the node's `held_bytes` have outgrown the others' `free_bytes`.
    pub(crate) fn is_outgrown(&self, held_bytes: u64, free_bytes: u64) -> bool {
        let planned: u64 = self.targets.values().map(|target| target.bytes).sum();
        self.blocker.is_none()
            && (planned + held_bytes).saturating_sub(self.held.bytes + self.returned_bytes) > free_bytes
    }
}

/// Simulates the drains of nodes, one segment at a time.
pub(crate) struct DrainPlanner<R> {
    leaving: Vec<ChunkPlace>,
    /// The other writable nodes, with the free space that remains after the moves planned so far.
    writable: Vec<Candidate>,
    /// All nodes, for looking up their failure domains.
    known: HashMap<NodeId, Candidate>,
    random: R,
    held: ChunkTotals,
    targets: BTreeMap<NodeId, ChunkTotals>,
    /// Whether some chunk has no eligible target node.
    lacks_target: bool,
    blocked_files: u64,
    blocked_keys: Vec<String>,
    locked: BlockedVersions,
    /// Without it, the plan only moves chunks.
    remaining: Option<RemainingPools>,
    recoded_chunks: u64,
    /// The space of the old chunks that recodings free on the writable nodes.
    returned_bytes: u64,
    without_space: ChunkTotals,
    at_risk_by_level: BTreeMap<usize, u64>,
    lowered_segments: u64,
    /// `None` unless the plan must name the locks on the lowered segments.
    lowered_locks: Option<LockedData>,
}

impl<R: Rng> DrainPlanner<R> {
    /// Creates a planner that moves the chunks at `leaving` to the `writable` nodes. `known` lists all nodes.
    pub(crate) fn new(
        leaving: Vec<ChunkPlace>,
        mut writable: Vec<Candidate>,
        known: Vec<Candidate>,
        random: R,
    ) -> Self {
        writable.retain(|node| leaving.iter().all(|place| place.node != node.node));
        Self {
            leaving,
            writable,
            known: known.into_iter().map(|node| (node.node, node)).collect(),
            random,
            held: ChunkTotals::default(),
            targets: BTreeMap::new(),
            lacks_target: false,
            blocked_files: 0,
            blocked_keys: Vec::new(),
            locked: BlockedVersions::default(),
            remaining: None,
            recoded_chunks: 0,
            returned_bytes: 0,
            without_space: ChunkTotals::default(),
            at_risk_by_level: BTreeMap::new(),
            lowered_segments: 0,
            lowered_locks: None,
        }
    }

    /// Lets the drain recode the segments that do not fit the `remaining` nodes.
    pub(crate) fn recoding_for(self, remaining: RemainingPools) -> Self {
        Self { remaining: Some(remaining), ..self }
    }

    /// Sets whether the plan names the locks on the data that would survive fewer failures.
    pub(super) fn naming_locks(self, is_wanted: bool) -> Self {
        Self { lowered_locks: is_wanted.then(LockedData::default), ..self }
    }

    /// Plans the moves of all chunks of `walk`. `layout` is the cluster's layout for new segments.
    pub(crate) fn run(
        mut self,
        state: &State<'_>,
        walk: &NodeWalk,
        layout: &Layout,
        now: &ClusterTime,
    ) -> Result<DrainPlan, StateError> {
        let has_too_few = self.too_few_nodes(layout).is_some();
        if has_too_few && let Some(totals) = state.totals()? {
            for held in self.leaving.iter().map(|place| totals.at(*place)) {
                self.held.chunks += held.chunks;
                self.held.bytes += held.bytes;
            }
            return Ok(self.finish(layout));
        }
        walk.each_segment(state, |segment| {
            let (segment, lowered_before) = (state.with_held_sizes(segment)?, self.lowered_segments);
            self.add(&segment);
            match &mut self.lowered_locks {
                Some(locks) if self.lowered_segments > lowered_before => locks.add_users(*state, segment.id, now),
                _ => Ok(()),
            }
        })?;
        if self.lacks_target && !has_too_few {
            walk.each_blob(state, |record, segments| {
                if self.is_blocked(segments) {
                    self.add_versions(&state.object_versions_of_blob(&record, usize::MAX)?, now);
                }
                self.add_blob(record.blob.state, segments, || state.reported_key_of_blob(&record))
            })?;
        }
        Ok(self.finish(layout))
    }

    /// Returns the number of the default pool's writable nodes, if the drains leave too few of them for `layout`.
    fn too_few_nodes(&self, layout: &Layout) -> Option<usize> {
        let is_default = |place: &ChunkPlace| self.known.get(&place.node).is_none_or(|node| node.pool.is_default());
        let left = self.writable.iter().filter(|node| node.pool.is_default()).count();
        (left < layout.chunks() && self.leaving.iter().any(is_default)).then_some(left)
    }

    /// Returns the writable nodes in the pool of `segment` that have no chunk of it.
    fn eligible(&self, segment: &Segment) -> impl Iterator<Item = &Candidate> {
        let places = || segment.chunks.iter().filter_map(|chunk| chunk.place);
        let pool: Pool = self.holders(segment).first().map_or_default(|holder| holder.pool);
        self.writable.iter().filter(move |node| node.pool == pool && places().all(|place| place.node != node.node))
    }

    /// Plans the moves of the segment's chunks on the draining nodes, if it has any.
    fn add(&mut self, segment: &Segment) {
        let stored = segment.chunks.iter().filter(|chunk| chunk.cells > 0);
        let leaving = stored.filter(|chunk| chunk.place.is_some_and(|place| self.leaving.contains(&place)));
        let sizes: Vec<u64> = leaving.map(|chunk| chunk.length_bytes).collect();
        if sizes.is_empty() {
            return;
        }
        for bytes in &sizes {
            add_chunk(&mut self.held, *bytes);
        }
        let mut free: Vec<Candidate> = self.eligible(segment).cloned().collect();
        let lacks_room =
            free.iter().filter(|node| sizes.iter().all(|bytes| node.fits_chunk(*bytes))).count() < sizes.len();
        let spill = || self.remaining.as_ref()?.spill(segment.layout.code as usize, &self.holders(segment));
        // A node that is down is awaited.
        let conversion =
            self.conversion_of(segment).or_else(|| spill().filter(|_| lacks_room && free.len() >= sizes.len()));
        if let Some(conversion) = conversion {
            self.recoded_chunks += sizes.len() as u64;
            return self.add_recoded(segment, conversion);
        }
        if free.len() < sizes.len() {
            self.lacks_target = true;
            return;
        }
        let stays = |holder: &&Candidate| self.leaving.iter().all(|place| place.node != holder.node);
        let mut after: Vec<Candidate> = self.holders(segment).into_iter().filter(stays).cloned().collect();
        let code = segment.layout.code as usize;
        for bytes in sizes {
            let placed = place_additional_chunk(&after, &free, &[], code, bytes, Score::WorstFit, &mut self.random);
            let Ok(target) = placed else { return add_chunk(&mut self.without_space, bytes) };
            after.extend(free.extract_if(.., |node| node.node == target));
            self.fill(target, bytes);
        }
        if let Some(level) = first_level_at_risk(&self.holders(segment), &after.iter().collect::<Vec<_>>(), code) {
            *self.at_risk_by_level.entry(level).or_default() += 1;
            self.lowered_segments += 1;
        }
    }

    /// Returns the nodes with a non-empty chunk of `segment`.
    fn holders(&self, segment: &Segment) -> Vec<&Candidate> {
        let stored = segment.chunks.iter().filter(|chunk| chunk.cells > 0);
        stored.filter_map(|chunk| self.known.get(&chunk.place?.node)).collect()
    }

    /// Returns the recoding of `segment`, or `None` if the drain only moves chunks.
    fn conversion_of(&self, segment: &Segment) -> Option<Conversion> {
        self.remaining.as_ref()?.conversion(segment.chunks.len(), segment.layout.code as usize, &self.holders(segment))
    }

    /// Plans the new chunks of `segment`. Its old chunks return their space afterwards.
    fn add_recoded(&mut self, segment: &Segment, Conversion { pool, layout, is_safe }: Conversion) {
        let (code, layout, is_lowered) = (segment.layout.code as usize, &layout, !is_safe);
        let writable: Vec<Candidate> = self.writable.iter().filter(|node| node.pool == pool).cloned().collect();
        self.lowered_segments += u64::from(is_lowered);
        let held_bytes = segment.chunks.iter().take(segment.layout.data as usize).map(|it| it.length_bytes).sum();
        let bytes = |chunk: usize| layout.chunk_size(held_bytes, chunk).length_bytes;
        let placed = place(&writable, &[], layout, bytes(0), Score::WorstFit, &mut self.random);
        let Some(mut placed) = placed.ok().filter(|placed| placed.iter().all(Option::is_some)) else {
            return add_chunk(&mut self.without_space, bytes(0));
        };
        spread_stored_chunks(&mut placed, &writable, layout, held_bytes);
        let stored = placed.into_iter().flatten().enumerate().map(|(chunk, target)| (target, bytes(chunk)));
        let targets: Vec<(NodeId, u64)> = stored.filter(|(_, bytes)| *bytes > 0).collect();
        let after: Vec<&Candidate> = targets.iter().filter_map(|(target, _)| self.known.get(target)).collect();
        // The recoding would fail, because the nodes that its spread needs are full or down.
        if !is_lowered && is_less_tolerant(&self.holders(segment), code, &after, layout.code()) {
            return add_chunk(&mut self.without_space, bytes(0));
        }
        for (target, bytes) in targets {
            self.fill(target, bytes);
        }
        for chunk in &segment.chunks {
            for node in self.writable.iter_mut().filter(|node| chunk.place.is_some_and(|it| it.node == node.node)) {
                node.free_bytes += chunk.length_bytes;
                node.largest_free_bytes += chunk.length_bytes;
                self.returned_bytes += chunk.length_bytes;
            }
        }
    }

    fn fill(&mut self, target: NodeId, bytes: u64) {
        add_chunk(self.targets.entry(target).or_default(), bytes);
        for node in self.writable.iter_mut().filter(|node| node.node == target) {
            node.fill(bytes);
        }
    }

    fn is_blocked(&self, segments: &[Segment]) -> bool {
        segments.iter().any(|it| self.eligible(it).next().is_none() && self.conversion_of(it).is_none())
    }

    /// Counts the locked `versions` of a blocked blob.
    fn add_versions(&mut self, versions: &[ObjectVersion], now: &ClusterTime) {
        for version in versions.iter().filter(|version| version.is_locked(now)) {
            self.locked.add(version);
        }
    }

    /// Counts a blob if one of its `segments` on the draining node has no target node.
    fn add_blob(
        &mut self,
        state: BlobState,
        segments: &[Segment],
        key: impl FnOnce() -> Result<Key, StateError>,
    ) -> Result<(), StateError> {
        if self.is_blocked(segments) {
            self.blocked_files += 1;
            if self.blocked_keys.len() < MAX_LISTED_FILES {
                let former = if state == BlobState::Live { "" } else { "a former version of " };
                self.blocked_keys.push(format!("{former}{:?}", key()?.as_str()));
            }
        }
        Ok(())
    }

    /// Returns the plan. `layout` is the cluster's layout for new segments.
    fn finish(self, layout: &Layout) -> DrainPlan {
        DrainPlan {
            held: self.held,
            free_bytes: self.writable.iter().map(|node| node.free_bytes).sum::<u64>() + self.planned_bytes()
                - self.returned_bytes,
            recoded_chunks: self.recoded_chunks,
            returned_bytes: self.returned_bytes,
            blocker: self.blocker(layout),
            lowered_segments: self.lowered_segments,
            locked: self.lowered_locks.unwrap_or_default(),
            targets: self.targets,
        }
    }

    fn planned_bytes(&self) -> u64 {
        self.targets.values().map(|held| held.bytes).sum()
    }

    fn blocker(&self, layout: &Layout) -> Option<DrainBlocker> {
        if let Some(left) = self.too_few_nodes(layout) {
            return Some(DrainBlocker::TooFewNodes { left, needed: layout.chunks(), layout: layout.to_string() });
        }
        // The hardest blocker comes first, so that the operator recodes nothing in vain.
        if self.locked.count > 0 {
            return Some(DrainBlocker::LockedVersions(self.locked.clone()));
        }
        if self.blocked_files > 0 {
            let (files, keys) = (self.blocked_files, self.blocked_keys.clone());
            return Some(DrainBlocker::NoOtherNode { files, keys, layout: layout.to_string() });
        }
        if self.without_space.chunks > 0 {
            let ChunkTotals { chunks, bytes } = self.without_space;
            return Some(DrainBlocker::NoSpace { chunks, bytes });
        }
        let (level, segments) = self.at_risk_by_level.first_key_value()?;
        let labels = self.known.values().filter_map(|node| node.locality.get(*level));
        let label = labels.map(|(key, _)| key.clone()).min().unwrap_or_default();
        Some(DrainBlocker::FailureDomainAtRisk { segments: *segments, label })
    }
}

fn add_chunk(held: &mut ChunkTotals, bytes: u64) {
    held.chunks += 1;
    held.bytes += bytes;
}

#[cfg(test)]
mod tests {
    use cairn_codec::Layout;
    use cairn_proto::ids::{IncarnationId, NodeId, SegmentId, SessionId, TransactionId};
    use cairn_proto::records::{BlobState, Chunk, ChunkPlace, Key, Pool, Segment};
    use cairn_proto::wire;
    use rand::SeedableRng;
    use rand::rngs::StdRng;

    use super::{Candidate, DrainBlocker, DrainPlan, DrainPlanner, RemainingPools};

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
        Candidate {
            node,
            pool: Pool::DEFAULT,
            free_bytes,
            largest_free_bytes,
            limit_bytes: 100,
            locality,
            avoided: false,
        }
    }

    fn add_blob(planner: &mut DrainPlanner<StdRng>, segment: &Segment, state: BlobState) {
        planner.add_blob(state, std::slice::from_ref(segment), || Ok(Key::try_from("wide").unwrap())).unwrap();
    }

    /// Plans the drain of node 1.
    fn plan(nodes: &[Candidate], segments: &[Segment]) -> DrainPlan {
        let random = StdRng::seed_from_u64(1);
        let mut planner = DrainPlanner::new(vec![place(1)], nodes.to_vec(), nodes.to_vec(), random);
        for segment in segments {
            planner.add(segment);
            add_blob(&mut planner, segment, BlobState::Live);
        }
        planner.finish(&Layout::new(2, 1, 4096, 1 << 20).unwrap())
    }

    #[test]
    fn drain_targets_have_free_space_and_no_chunk_of_the_segment() {
        let nodes = [node(1, 0, None), node(2, 50, None), node(3, 50, None), node(4, 15, None), node(5, 14, None)];
        let segments = [segment([1, 2, 3]), segment([1, 2, 3]), segment([2, 3, 4])];
        let plan = plan(&nodes, &segments);
        assert_eq!((plan.held.chunks, plan.held.bytes, plan.free_bytes), (2, 20, 129));
        assert_eq!(plan.targets.keys().copied().collect::<Vec<_>>(), [place(4).node, place(5).node]);
        assert_eq!(plan.blocker, None);
        assert!(!plan.is_outgrown(30, 30) && plan.is_outgrown(30, 29));
    }

    #[test]
    fn drain_is_blocked_by_too_few_nodes() {
        let nodes = [node(1, 9, None), node(2, 50, None), node(3, 50, None)];
        let too_few = plan(&nodes, &[]).blocker;
        assert_eq!(too_few, Some(DrainBlocker::TooFewNodes { left: 2, needed: 3, layout: "2+1".to_owned() }));
        let mut wide = segment([1, 2, 3]);
        wide.chunks.push(Chunk { place: Some(place(4)), ..wide.chunks[0].clone() });
        let nodes = [node(1, 9, None), node(2, 50, None), node(3, 50, None), node(4, 50, None)];
        let keys = vec!["\"wide\"".to_owned()];
        let stuck = DrainBlocker::NoOtherNode { files: 1, keys, layout: "2+1".to_owned() };
        assert_eq!(plan(&nodes, std::slice::from_ref(&wide)).blocker, Some(stuck));

        let mut planner = DrainPlanner::new(vec![place(1)], nodes.to_vec(), nodes.to_vec(), StdRng::seed_from_u64(1));
        planner.add(&wide);
        assert!(planner.lacks_target);
        add_blob(&mut planner, &wide, BlobState::Deleted { index: 1, at_ms: 1 });
        let held = planner.finish(&Layout::new(2, 1, 4096, 1 << 20).unwrap());
        let keys = vec!["a former version of \"wide\"".to_owned()];
        assert_eq!(held.blocker, Some(DrainBlocker::NoOtherNode { files: 1, keys, layout: "2+1".to_owned() }));
    }

    #[test]
    fn full_pool_spills_unless_a_rule_confines_its_data() {
        let (fast, layout): (Pool, _) = ("fast".parse().unwrap(), Layout::new(2, 1, 4096, 1 << 20).unwrap());
        let no_space = Some(DrainBlocker::NoSpace { chunks: 1, bytes: 10 });
        for (free_bytes, confining, targets, blocker) in
            [(10, None, vec![4], None), (9, None, vec![5, 6, 7], None), (9, Some(fast), vec![], no_space)]
        {
            let in_fast = (1..=4).map(|number| Candidate { pool: fast, ..node(number, free_bytes, None) });
            let nodes: Vec<Candidate> = in_fast.chain((5..=7).map(|number| node(number, 50, None))).collect();
            let remaining = RemainingPools::new(&nodes[1..], [fast].into(), layout, &confining.into_iter().collect());
            let planner = DrainPlanner::new(vec![place(1)], nodes.clone(), nodes, StdRng::seed_from_u64(1));
            let (mut planner, full) = (planner.recoding_for(remaining), segment([1, 2, 3]));
            planner.add(&full);
            let plan = planner.finish(&layout);
            assert_eq!(plan.blocker, blocker);
            assert!(plan.targets.keys().all(|node| targets.iter().any(|number| place(*number).node == *node)));
            assert_eq!(
                (plan.targets.is_empty(), plan.recoded_chunks),
                (targets.is_empty(), u64::from(targets.len() > 1))
            );
        }
    }

    #[test]
    fn segment_that_is_too_wide_is_recoded_if_the_new_chunks_fit() {
        let layout = Layout::new(1, 1, 4096, 1 << 20).unwrap();
        for (free_bytes, blocker) in [(20, None), (19, Some(DrainBlocker::NoSpace { chunks: 1, bytes: 20 }))] {
            let nodes = vec![node(1, 0, None), node(2, 50, None), node(3, free_bytes, None)];
            let remaining = RemainingPools::new(&nodes[1..], [].into(), layout, &[].into());
            let planner = DrainPlanner::new(vec![place(1)], nodes.clone(), nodes, StdRng::seed_from_u64(1));
            let (mut planner, wide) = (planner.recoding_for(remaining), segment([1, 2, 3]));
            planner.add(&wide);
            add_blob(&mut planner, &wide, BlobState::Live);
            let plan = planner.finish(&layout);
            assert!(!plan.is_outgrown(10, plan.free_bytes));
            assert_eq!((plan.blocker, plan.recoded_chunks, plan.free_bytes), (blocker, 1, 50 + free_bytes));
        }
    }

    #[test]
    fn drain_is_blocked_by_lack_of_free_space() {
        let nodes = [node(1, 9, None), node(2, 50, None), node(3, 50, None), node(4, 19, None)];
        let segments = [segment([1, 2, 3]), segment([1, 2, 3])];
        assert_eq!(plan(&nodes, &segments).blocker, Some(DrainBlocker::NoSpace { chunks: 1, bytes: 10 }));
    }

    #[test]
    fn drain_is_blocked_if_it_loses_failure_domain_tolerance() {
        let nodes =
            |last| [node(1, 9, Some("a")), node(2, 50, Some("b")), node(3, 50, Some("c")), node(4, 50, Some(last))];
        let segments = [segment([1, 2, 3])];
        let at_risk = DrainBlocker::FailureDomainAtRisk { segments: 1, label: "dc".to_owned() };
        assert_eq!(plan(&nodes("b"), &segments).blocker, Some(at_risk));
        assert_eq!(plan(&nodes("a"), &segments).blocker, None);
    }
}

#[test]
fn refusal_names_the_stopped_nodes_first() {
    let blocker = DrainBlocker::NoSpace { chunks: 1, bytes: 1 };
    assert_eq!(blocker.explain(Vec::new()), blocker.to_string());
    let text = blocker.explain(vec!["c2".to_owned(), "c1".to_owned()]);
    assert!(text.contains(": c1, c2; start them") && text.ends_with(&blocker.to_string()), "{text}");
}
