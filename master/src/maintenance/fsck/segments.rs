use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use bytes::Bytes;
use cairn_proto::ids::{NodeId, SegmentId};
use cairn_proto::records::{ChunkPlace, Segment};
use cairn_proto::wire::FsckProblemKind;

use super::comparison::{ExpectedChunks, Mismatch, confirm};
use super::inventories::{Inventories, Inventory};
use super::paged_list::{HasSegmentId, PagedList, bound};
use super::reporter::{FsckError, Problem, Reporter, run_blocking, run_step};
use super::uses::UseCounts;
use crate::cluster::nodes::{Absence, DamagedChunk, PlaceState};
use crate::maintenance::inventory::{ListedChunk, classify_chunk};
use crate::maintenance::jobs::Repair;
use crate::state::failure::StateError;
use crate::state::keys;
use crate::state::ledger::Ledger;
use crate::state::{State, decode_segment};
use crate::store::View;

/// Number of segment records read at a time.
const SEGMENTS_PER_PAGE: usize = 1_024;
/// Number of segments whose use counts are verified together. Each batch needs a scan of all blobs.
const SEGMENTS_PER_BATCH: usize = 1 << 18;
/// Maximum number of problems held until the end of a batch, when their keys are known.
const MAX_HELD_PROBLEMS: usize = 16_384;

/// The fsck pass that compares each segment record with the nodes' listings and with the blobs that use it.
pub(super) struct SegmentPass<'a> {
    ledger: &'a Ledger,
    reconstruction: &'a Repair,
    view: Arc<dyn View>,
    place_state: Box<dyn Fn(ChunkPlace) -> PlaceState + Send + Sync + 'a>,
    inventories: Inventories,
    records: PagedList<Segment>,
    next: Bytes,
    uses: UseCounts,
    held: Vec<Problem>,
    unchecked: HashMap<NodeId, u64>,
}

impl HasSegmentId for Segment {
    fn segment(&self) -> SegmentId {
        self.id
    }
}

/// One step of a scan that counts uses. Returns the key at which to continue.
type UseScan = fn(&mut UseCounts, &State<'_>, &[u8]) -> Result<Option<Bytes>, StateError>;

/// The results of a second listing, by location and segment. Nodes that did not respond are absent.
type SecondListing = HashMap<ChunkPlace, (HashMap<SegmentId, ListedChunk>, Absence)>;

impl<'a> SegmentPass<'a> {
    pub(super) fn new(
        ledger: &'a Ledger,
        reconstruction: &'a Repair,
        view: Arc<dyn View>,
        place_state: impl Fn(ChunkPlace) -> PlaceState + Send + Sync + 'a,
        inventories: Inventories,
    ) -> Self {
        Self {
            ledger,
            reconstruction,
            view,
            place_state: Box::new(place_state),
            inventories,
            records: PagedList::default(),
            next: Bytes::from_static(keys::SEGMENTS),
            uses: UseCounts::default(),
            held: Vec::new(),
            unchecked: HashMap::new(),
        }
    }

    /// Checks all segments. Returns the names of the nodes whose chunks could not be checked.
    pub(super) async fn run(mut self, reporter: &mut Reporter) -> Result<HashMap<NodeId, String>, FsckError> {
        loop {
            self.fill(reporter).await?;
            if self.records.is_done() && self.inventories.nodes.iter().all(|node| node.list.is_done()) {
                break;
            }
            self.step(reporter).await?;
            if self.uses.len() >= SEGMENTS_PER_BATCH {
                self.finish_batch(reporter).await?;
            }
        }
        self.finish_batch(reporter).await?;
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
            let (segments, damaged, next) = run_blocking(move || page(&State(view.as_ref()), &start)).await??;
            reporter.report(damaged).await?;
            for segment in &segments {
                self.uses.expect(segment);
            }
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
            ExpectedChunks::of(&segments, |place| places.contains(&place), |place| (self.place_state)(place));
        let mut mismatches = std::mem::take(&mut expectations.lost);
        for node in &mut self.inventories.nodes {
            let listed = node.list.take_through(bound);
            reporter.progress.chunks += listed.len() as u64;
            mismatches.extend(expectations.compare(node.place(), listed));
        }
        let mut absent: BTreeMap<SegmentId, usize> = BTreeMap::new();
        for (segment, place, place_state) in &expectations.unlisted {
            *self.unchecked.entry(place.node).or_default() += 1;
            reporter.progress.unchecked_chunks += 1;
            if !place_state.is_readable() {
                *absent.entry(*segment).or_default() += 1;
            }
        }
        let problems = self.recheck(&mismatches, absent).await?;
        self.hold(problems, reporter).await
    }

    /// Rechecks `mismatches` against new listings and a newer view. Returns the confirmed problems, and the segments
    /// that have too many absent chunks to be read.
    async fn recheck(
        &self,
        mismatches: &[Mismatch],
        mut absent: BTreeMap<SegmentId, usize>,
    ) -> Result<Vec<Problem>, FsckError> {
        if mismatches.is_empty() && absent.is_empty() {
            return Ok(Vec::new());
        }
        let listed = self.list_again(mismatches).await;
        let view = self.ledger.view()?;
        let state = State(view.as_ref());
        let mut problems = Vec::new();
        for mismatch in mismatches {
            let Some(problem) = self.problem(&state, mismatch, &listed)? else { continue };
            if mismatch.chunk.is_some() {
                *absent.entry(mismatch.segment).or_default() += 1;
            }
            problems.push(problem);
        }
        for (id, absent) in absent {
            problems.extend(unreadable(&state, id, absent)?);
        }
        Ok(problems)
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
        let place_state = mismatch.place.map(|place| (self.place_state)(place));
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
            && (self.place_state)(place).is_readable()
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

    /// Holds problems until their keys are known. Beyond `MAX_HELD_PROBLEMS`, reports them without a key.
    async fn hold(&mut self, problems: Vec<Problem>, reporter: &mut Reporter) -> Result<(), FsckError> {
        let room = MAX_HELD_PROBLEMS.saturating_sub(self.held.len()).min(problems.len());
        let mut problems = problems.into_iter();
        self.held.extend(problems.by_ref().take(room));
        Ok(reporter.report(problems).await?)
    }

    /// Verifies the use counts of the current batch, and reports the held problems with their keys.
    async fn finish_batch(&mut self, reporter: &mut Reporter) -> Result<(), FsckError> {
        let mut uses = std::mem::take(&mut self.uses);
        for problem in &self.held {
            uses.request_key(problem.segment.expect("every held problem has a segment"));
        }
        let scans: [(_, UseScan); 3] = [
            (keys::BLOBS, UseCounts::count_in_blobs),
            (keys::PAGES, UseCounts::count_in_extent_pages),
            (keys::PAGE_USES, UseCounts::read_page_uses),
        ];
        for (prefix, scan) in scans {
            let mut next = Some(Bytes::from_static(prefix));
            while let Some(start) = next {
                (uses, next) = run_step(&self.view, uses, move |uses, state| scan(uses, state, &start)).await?;
                reporter.report([]).await?;
            }
        }
        let wrong_counts = uses.wrong_counts();
        let held = std::mem::take(&mut self.held).into_iter();
        let named = held.map(|problem| Problem { key: problem.segment.and_then(|id| uses.key(id)), ..problem });
        Ok(reporter.report(named.chain(wrong_counts)).await?)
    }
}

type SegmentsPage = (Vec<Segment>, Vec<Problem>, Option<Bytes>);

fn page(state: &State<'_>, start: &[u8]) -> Result<SegmentsPage, StateError> {
    let page = state.page(keys::SEGMENTS, start, SEGMENTS_PER_PAGE)?;
    let (mut segments, mut damaged) = (Vec::with_capacity(page.len()), Vec::new());
    for (at, found) in &page {
        match decode_segment(at, &found.record) {
            Ok(segment) => segments.push(segment),
            Err(error) => damaged.push(error.into()),
        }
    }
    let last = page.last().filter(|_| page.len() == SEGMENTS_PER_PAGE);
    Ok((segments, damaged, last.map(|(last, _)| keys::successor(last))))
}

/// Returns a problem if segment `id` is unreadable without its `absent` chunks.
fn unreadable(state: &State<'_>, id: SegmentId, absent: usize) -> Result<Option<Problem>, StateError> {
    let Some(segment) = state.segment(id)?.map(|found| found.record) else { return Ok(None) };
    let there = segment.chunks.len().saturating_sub(absent);
    let needed = segment.layout.data as usize;
    let why = || format!("only {there} of {} chunks available; reading needs {needed}", segment.chunks.len());
    Ok((there < needed).then(|| Problem::of_segment(FsckProblemKind::LostSegment, id, why())))
}
