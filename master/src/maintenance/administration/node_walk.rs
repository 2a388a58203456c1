//! Reads the segments and blobs that have a chunk on one node, in bounded memory.

use std::collections::HashSet;
use std::sync::atomic::{AtomicU64, Ordering};

use cairn_proto::records::{ChunkPlace, Segment};
use fail::fail_point;

use crate::state::blob_record::BlobRecord;
use crate::state::failure::StateError;
use crate::state::totals::{Counter, SegmentSet};
use crate::state::{State, decode_blob, keys};

/// Number of segments read per page.
const SEGMENTS_PER_PAGE: usize = 1024;
/// Maximum number of blobs with several segments that are remembered, so that they are read only once.
const VISITED_LIMIT: usize = 65_536;

/// The reader of one place, with its progress.
pub(crate) struct NodeWalk {
    place: ChunkPlace,
    examined: AtomicU64,
}

impl NodeWalk {
    pub(super) fn new(place: ChunkPlace) -> Self {
        Self { place, examined: AtomicU64::new(0) }
    }

    /// Returns the number of chunks that the current walk has examined.
    pub(super) fn examined(&self) -> u64 {
        self.examined.load(Ordering::Relaxed)
    }

    fn has_chunk(&self, segment: &Segment) -> bool {
        segment.chunks.iter().any(|chunk| chunk.cells > 0 && chunk.place == Some(self.place))
    }

    fn advance(&self, chunks: usize) {
        self.examined.fetch_add(chunks as u64, Ordering::Relaxed);
    }

    /// Returns whether the index is complete, and cheaper than a scan of all records.
    fn prefers_index(&self, state: &State<'_>) -> Result<bool, StateError> {
        Ok(state.totals()?.is_some_and(|totals| totals.at(self.place).chunks <= totals.get(Counter::Segments) / 2))
    }

    /// Calls `visit` for each segment with a non-empty chunk at the place, and returns their number.
    pub(super) fn each_segment(
        &self,
        state: &State<'_>,
        mut visit: impl FnMut(Segment) -> Result<(), StateError>,
    ) -> Result<u64, StateError> {
        let set = if self.prefers_index(state)? { SegmentSet::At(self.place) } else { SegmentSet::All };
        let mut after = None;
        self.examined.store(0, Ordering::Relaxed);
        loop {
            let mut page = state.segments_in(&set, after, SEGMENTS_PER_PAGE)?;
            page.segments.retain(|segment| self.has_chunk(segment));
            self.advance(page.segments.len());
            page.segments.into_iter().try_for_each(&mut visit)?;
            fail_point!("plan-page-read");
            after = page.next;
            if after.is_none() {
                return Ok(self.examined());
            }
        }
    }

    /// Calls `visit` once for each blob with a chunk at the place, and passes the segments of those chunks. Omits the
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
            segments.extend(state.segment(id)?.map(|found| found.record).filter(|segment| self.has_chunk(segment)));
        }
        Ok(segments)
    }
}
