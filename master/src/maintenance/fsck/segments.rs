use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use bytes::Bytes;
use cairn_proto::ids::{NodeId, SegmentId};
use cairn_proto::records::{ChunkPlace, Segment};
use cairn_proto::wire::FsckProblemKind;

use super::affected_files::AffectedFiles;
use super::comparison::{ExpectedChunks, Mismatch, confirm};
use super::inventories::{Inventories, Inventory};
use super::paged_list::{HasSegmentId, PagedList, bound};
use super::reporter::{FsckError, Problem, Reporter, run_blocking};
use crate::cluster::nodes::{Absence, DamagedChunk, Member, Nodes, PlaceState};
use crate::maintenance::inventory::{ListedChunk, classify_chunk};
use crate::maintenance::jobs::Repair;
use crate::state::failure::StateError;
use crate::state::keys;
use crate::state::ledger::Ledger;
use crate::state::totals::unless_damaged;
use crate::state::{State, decode_segment};
use crate::store::View;

/// Number of segment records read at a time.
const SEGMENTS_PER_PAGE: usize = 1_024;

/// The fsck pass that compares each segment record with the nodes' listings and findings.
pub(super) struct SegmentPass<'a> {
    ledger: &'a Ledger,
    reconstruction: &'a Repair,
    view: Arc<dyn View>,
    nodes: &'a Nodes,
    inventories: Inventories,
    records: PagedList<Segment>,
    next: Bytes,
    files: AffectedFiles,
    /// Whether the indexes lead to all files of a segment.
    has_indexes: bool,
    has_lost_segments: bool,
    unchecked: HashMap<NodeId, u64>,
}

impl HasSegmentId for Segment {
    fn segment(&self) -> SegmentId {
        self.id
    }
}

/// The chunks of one segment that cannot be read, although no listing shows that.
#[derive(Default)]
struct KnownFaults {
    on_dead_nodes: HashSet<ChunkPlace>,
    damaged: HashSet<ChunkPlace>,
}

/// The results of a second listing, by location and segment. Nodes that did not respond are absent.
type SecondListing = HashMap<ChunkPlace, (HashMap<SegmentId, ListedChunk>, Absence)>;

impl<'a> SegmentPass<'a> {
    pub(super) fn new(
        ledger: &'a Ledger,
        nodes: &'a Nodes,
        reconstruction: &'a Repair,
        view: Arc<dyn View>,
        has_indexes: bool,
    ) -> Self {
        Self {
            ledger,
            reconstruction,
            view,
            nodes,
            inventories: Inventories::begin(nodes),
            records: PagedList::default(),
            next: Bytes::from_static(keys::SEGMENTS),
            files: AffectedFiles::default(),
            has_indexes,
            has_lost_segments: false,
            unchecked: HashMap::new(),
        }
    }

    /// Checks all segments. Returns the names of the nodes whose chunks could not be checked.
    pub(super) async fn run(mut self, reporter: &mut Reporter) -> Result<HashMap<NodeId, String>, FsckError> {
        let unidentified = self.nodes.unidentified_damage();
        loop {
            self.fill(reporter).await?;
            if self.records.is_done() && self.inventories.nodes.iter().all(|node| node.list.is_done()) {
                break;
            }
            self.step(reporter).await?;
        }
        let gaps = [
            (unidentified > 0).then(|| format!("damaged chunks that their nodes have not listed yet: {unidentified}")),
            (self.has_lost_segments && !self.has_indexes)
                .then(|| "more files may be lost, because the indexes are wrong or being built".to_owned()),
        ];
        for why in gaps.into_iter().flatten() {
            reporter.report([Problem::new(FsckProblemKind::Incomplete, why)]).await?;
        }
        let unresponsive: Vec<(NodeId, String)> =
            self.inventories.unresponsive.iter().map(|node| (node.id, node.name.clone())).collect();
        for (id, name) in &unresponsive {
            let count = self.unchecked.get(id).copied().unwrap_or_default();
            let why = format!("the node does not respond; unchecked chunks: {count}");
            let problem = Problem { node: Some(name.clone()), ..Problem::new(FsckProblemKind::UnreachableNode, why) };
            reporter.report([problem]).await?;
        }
        Ok(unresponsive.into_iter().collect())
    }

    /// Fetches the next page of each exhausted buffer, for both segment records and node listings.
    async fn fill(&mut self, reporter: &mut Reporter) -> Result<(), FsckError> {
        while self.records.needs_page() {
            let (view, start) = (Arc::clone(&self.view), self.next.clone());
            let (segments, problems, next) = run_blocking(move || page(&State(view.as_ref()), &start)).await??;
            reporter.report(problems).await?;
            reporter.progress.segments += segments.len() as u64;
            self.records.add(segments, next.is_some());
            self.next = next.unwrap_or_default();
        }
        self.inventories.fill().await;
        Ok(())
    }

    /// Compares the range of segments that is buffered for all lists.
    async fn step(&mut self, reporter: &mut Reporter) -> Result<(), FsckError> {
        let nodes = self.inventories.nodes.iter().map(|node| node.list.complete_through());
        let bound = bound(nodes.chain([self.records.complete_through()]));
        let segments = self.records.take_through(bound);
        let places: Vec<ChunkPlace> = self.inventories.nodes.iter().map(Inventory::place).collect();
        let mut expectations =
            ExpectedChunks::of(&segments, |place| places.contains(&place), |place| self.place_state(place));
        let mut mismatches = std::mem::take(&mut expectations.lost);
        for node in &mut self.inventories.nodes {
            let listed = node.list.take_through(bound);
            reporter.progress.chunks += listed.len() as u64;
            mismatches.extend(expectations.compare(node.place(), listed));
        }
        let mut faults: BTreeMap<SegmentId, KnownFaults> = BTreeMap::new();
        for (segment, place, place_state) in &expectations.unlisted {
            *self.unchecked.entry(place.node).or_default() += 1;
            reporter.progress.unchecked_chunks += 1;
            // An election restarts the timeouts, which makes a dead node only suspect.
            if !place_state.is_readable()
                || self.nodes.table().look(place.node, Member::was_last_seen_dead) == Some(true)
            {
                faults.entry(*segment).or_default().on_dead_nodes.insert(*place);
            }
        }
        let listed = self.list_again(&mismatches).await;
        if let (Some(first), Some(last)) = (segments.first(), segments.last()) {
            for (place, damaged) in self.nodes.damaged_chunks(first.id..=last.id) {
                faults.entry(damaged.segment).or_default().damaged.insert(place);
            }
        }
        let view: Arc<dyn View> = self.ledger.view()?.into();
        let problems = self.recheck(&State(view.as_ref()), &mismatches, &listed, faults)?;
        self.skip_failed_nodes(&mismatches, &listed);
        self.has_lost_segments |= problems.iter().any(|problem| problem.kind == FsckProblemKind::LostSegment);
        self.files = std::mem::take(&mut self.files).report(&view, problems, reporter).await?;
        Ok(reporter.report([]).await?)
    }

    fn place_state(&self, place: ChunkPlace) -> PlaceState {
        self.nodes.place_state(place, self.reconstruction.grace())
    }

    /// Rechecks `mismatches` and `faults` against second listings and a newer state. Returns the confirmed problems,
    /// and the segments that have too few chunks. As in the status, a damaged chunk counts as missing.
    fn recheck(
        &self,
        state: &State<'_>,
        mismatches: &[Mismatch],
        listed: &SecondListing,
        mut faults: BTreeMap<SegmentId, KnownFaults>,
    ) -> Result<Vec<Problem>, StateError> {
        let (mut problems, mut confirmed) = (Vec::new(), BTreeSet::new());
        for mismatch in mismatches {
            // The scan of the segments reports a damaged record.
            let Some(problem) = unless_damaged(self.problem(state, mismatch, listed))?.flatten() else { continue };
            if let Some(chunk) = mismatch.chunk {
                confirmed.insert((mismatch.segment, chunk));
                faults.entry(mismatch.segment).or_default();
            }
            problems.push(problem);
        }
        for (id, faults) in faults {
            let Some(found) = unless_damaged(state.segment(id))?.flatten() else { continue };
            let mut missing = 0;
            for (index, chunk) in found.record.chunks.iter().enumerate().filter(|(_, chunk)| chunk.cells > 0) {
                let place_among = |places: &HashSet<ChunkPlace>| chunk.place.filter(|place| places.contains(place));
                if confirmed.contains(&(id, index)) || place_among(&faults.on_dead_nodes).is_some() {
                    missing += 1;
                } else if let Some(place) = place_among(&faults.damaged) {
                    missing += 1;
                    let why = "the chunk has missing or corrupt cells";
                    let problem = Problem::of_segment(FsckProblemKind::DamagedChunk, id, why);
                    problems.push(Problem { chunk: Some(index), node: Some(self.name(place)), ..problem });
                }
            }
            problems.extend(unreadable(&found.record, missing));
        }
        Ok(problems)
    }

    /// Counts the nodes whose second listing failed as unresponsive, because their mismatches stay unchecked.
    fn skip_failed_nodes(&mut self, mismatches: &[Mismatch], listed: &SecondListing) {
        let places = mismatches.iter().filter_map(|mismatch| mismatch.place);
        let unlisted: HashSet<ChunkPlace> = places.filter(|place| !listed.contains_key(place)).collect();
        let failed = self.inventories.nodes.extract_if(.., |inventory| unlisted.contains(&inventory.place()));
        self.inventories.unresponsive.extend(failed.map(|inventory| inventory.node));
    }

    fn problem(
        &self,
        state: &State<'_>,
        mismatch: &Mismatch,
        listed: &SecondListing,
    ) -> Result<Option<Problem>, StateError> {
        let is_listed = mismatch.place.filter(|place| self.inventories.nodes.iter().any(|node| node.place() == *place));
        let again = is_listed.map(|place| listed.get(&place));
        if again == Some(None) {
            // The node stopped responding after the first listing, so the mismatch cannot be confirmed.
            return Ok(None);
        }
        let absence = again.flatten().map(|(_, absence)| *absence);
        let again = again.flatten().and_then(|(listed, _)| listed.get(&mismatch.segment));
        let segment = state.segment(mismatch.segment)?.map(|found| found.record);
        let place_state = mismatch.place.map(|place| self.place_state(place));
        let claim = mismatch.place.zip(again).map(|(place, chunk)| classify_chunk(state, place, chunk)).transpose()?;
        let confirmed = confirm(mismatch, segment.as_ref(), again, place_state, claim);
        self.queue_repair(mismatch, confirmed.as_ref().map(|(kind, _)| *kind), absence);
        Ok(confirmed.map(|(kind, detail)| Problem {
            chunk: mismatch.chunk.or_else(|| again.map(|listed| listed.chunk_index as usize)),
            node: mismatch.place.map(|place| self.name(place)),
            ..Problem::of_segment(kind, mismatch.segment, detail)
        }))
    }

    /// Queues a repair if the chunk is missing from a responding node.
    fn queue_repair(&self, mismatch: &Mismatch, kind: Option<FsckProblemKind>, absence: Option<Absence>) {
        if kind == Some(FsckProblemKind::MissingChunk)
            && let (Some(place), Some(chunk), Some(absence)) = (mismatch.place, mismatch.chunk, absence)
            && self.place_state(place).is_readable()
        {
            self.reconstruction.report_absent(place, DamagedChunk { segment: mismatch.segment, chunk }, absence);
        }
    }

    fn name(&self, place: ChunkPlace) -> String {
        let listing = self.inventories.nodes.iter().map(|inventory| &inventory.node);
        let known = listing.chain(&self.inventories.unresponsive).find(|node| node.id == place.node);
        known.map_or_else(|| place.node.to_string(), |node| node.name.clone())
    }

    async fn list_again(&self, mismatches: &[Mismatch]) -> SecondListing {
        let mut again = SecondListing::new();
        for inventory in &self.inventories.nodes {
            let place = inventory.place();
            let here = mismatches.iter().filter(|mismatch| mismatch.place == Some(place));
            let ids = || here.clone().map(|mismatch| mismatch.segment);
            let (Some(first), Some(last)) = (ids().min(), ids().max()) else { continue };
            if let Some((listed, absence)) = self.inventories.list_again(&inventory.node, first, last).await {
                again.insert(place, (listed.into_iter().map(|chunk| (chunk.segment, chunk)).collect(), absence));
            }
        }
        again
    }
}

type SegmentsPage = (Vec<Segment>, Vec<Problem>, Option<Bytes>);

fn page(state: &State<'_>, start: &[u8]) -> Result<SegmentsPage, StateError> {
    let page = state.page(keys::SEGMENTS, start, SEGMENTS_PER_PAGE)?;
    let (mut segments, mut problems) = (Vec::with_capacity(page.len()), Vec::new());
    for (at, found) in &page {
        match decode_segment(at, &found.record) {
            Ok(segment) => {
                if segment.uses == 0 && unless_damaged(state.page_uses(segment.id))? == Some(0) {
                    let why = "the segment's use counts are 0, but it was not collected";
                    problems.push(Problem::of_segment(FsckProblemKind::WrongUses, segment.id, why));
                }
                segments.push(segment);
            }
            Err(error) => problems.push(error.into()),
        }
    }
    let last = page.last().filter(|_| page.len() == SEGMENTS_PER_PAGE);
    Ok((segments, problems, last.map(|(last, _)| keys::successor(last))))
}

/// Returns a problem if the segment is unreadable without its `missing` chunks.
fn unreadable(segment: &Segment, missing: usize) -> Option<Problem> {
    let there = segment.chunks.len() - missing;
    let needed = segment.layout.data as usize;
    let why = || format!("only {there} of {} chunks available; reading needs {needed}", segment.chunks.len());
    (missing > 0 && there < needed).then(|| Problem::of_segment(FsckProblemKind::LostSegment, segment.id, why()))
}
