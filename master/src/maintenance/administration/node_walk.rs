//! Reads the segments and blobs that have a chunk on certain nodes, in bounded memory.

use std::collections::HashSet;
use std::sync::atomic::{AtomicU64, Ordering};

use cairn_proto::records::{ChunkPlace, Segment};
use fail::fail_point;

use crate::state::blob_record::BlobRecord;
use crate::state::failure::StateError;
use crate::state::totals::{Counter, SegmentSet, Totals};
use crate::state::{State, decode_blob, keys};

/// Number of segments read per page.
const SEGMENTS_PER_PAGE: usize = 1024;
/// Maximum number of blobs with several segments that are remembered, so that they are read only once.
const VISITED_LIMIT: usize = 65_536;

/// The reader of one or more places, with its progress.
pub(crate) struct NodeWalk {
    places: Vec<ChunkPlace>,
    examined: AtomicU64,
}

impl NodeWalk {
    pub(super) fn new(place: ChunkPlace) -> Self {
        Self::of(vec![place])
    }

    pub(super) fn of(places: Vec<ChunkPlace>) -> Self {
        Self { places, examined: AtomicU64::new(0) }
    }

    /// Returns the number of chunks that the current walk has examined.
    pub(super) fn examined(&self) -> u64 {
        self.examined.load(Ordering::Relaxed)
    }

    /// Returns the first of the places at which `segment` has a non-empty chunk.
    fn first_place(&self, segment: &Segment) -> Option<ChunkPlace> {
        let has_chunk = |place: &ChunkPlace| segment.chunks.iter().any(|it| it.cells > 0 && it.place == Some(*place));
        self.places.iter().copied().find(has_chunk)
    }

    fn advance(&self, chunks: usize) {
        self.examined.fetch_add(chunks as u64, Ordering::Relaxed);
    }

    /// Returns whether the index is complete, and cheaper than a scan of all records.
    fn prefers_index(&self, state: &State<'_>) -> Result<bool, StateError> {
        let chunks = |totals: &Totals| self.places.iter().map(|place| totals.at(*place).chunks).sum::<u64>();
        Ok(state.totals()?.is_some_and(|totals| chunks(&totals) <= totals.get(Counter::Segments) / 2))
    }

    /// Calls `visit` once for each segment with a non-empty chunk at a place, and returns their number.
    pub(super) fn each_segment(
        &self,
        state: &State<'_>,
        mut visit: impl FnMut(Segment) -> Result<(), StateError>,
    ) -> Result<u64, StateError> {
        let indexes = self.places.iter().copied().map(SegmentSet::At);
        let sets = if self.prefers_index(state)? { indexes.collect() } else { vec![SegmentSet::All] };
        self.examined.store(0, Ordering::Relaxed);
        for set in sets {
            let is_first_visit = |place| set == SegmentSet::All || set == SegmentSet::At(place);
            let mut after = None;
            loop {
                let mut page = state.segments_in(&set, after, SEGMENTS_PER_PAGE)?;
                page.segments.retain(|segment| self.first_place(segment).is_some_and(is_first_visit));
                self.advance(page.segments.len());
                page.segments.into_iter().try_for_each(&mut visit)?;
                fail_point!("plan-page-read");
                after = page.next;
                if after.is_none() {
                    break;
                }
            }
        }
        Ok(self.examined())
    }

    /// Calls `visit` once for each blob with a chunk at a place, and passes the segments of those chunks. Omits the
    /// blobs that await garbage collection.
    pub(super) fn each_blob(
        &self,
        state: &State<'_>,
        mut visit: impl FnMut(BlobRecord, &[Segment]) -> Result<(), StateError>,
    ) -> Result<(), StateError> {
        if !self.prefers_index(state)? {
            self.examined.store(0, Ordering::Relaxed);
            return state.each(keys::BLOBS, |key, found| {
                let record = decode_blob(key, &found.record)?;
                let segments = self.segments_of(state, &record)?;
                self.advance(segments.len());
                if segments.is_empty() { Ok(()) } else { visit(record, &segments) }
            });
        }
        let mut visited = HashSet::new();
        let visit_users = |segment: Segment| {
            for id in state.blobs_using(segment.id)? {
                let Some(found) = (if visited.contains(&id) { None } else { state.blob(id)? }) else { continue };
                let segments = self.segments_of(state, &found.record)?;
                if visited.len() == VISITED_LIMIT {
                    visited.clear();
                }
                visited.extend((segments.len() > 1).then_some(id));
                if segments.iter().map(|own| own.id).min() == Some(segment.id) {
                    visit(found.record, &segments)?;
                }
            }
            Ok(())
        };
        self.each_segment(state, visit_users).map(drop)
    }

    fn segments_of(&self, state: &State<'_>, record: &BlobRecord) -> Result<Vec<Segment>, StateError> {
        let mut segments = Vec::new();
        for id in if record.is_retained() { record.segments(state)? } else { Vec::new() } {
            segments.extend(state.segment(id)?.map(|found| found.record).filter(|it| self.first_place(it).is_some()));
        }
        Ok(segments)
    }
}
