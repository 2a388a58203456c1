//! Decides whether data is permanently lost.

use bytes::Bytes;
use cairn_proto::ids::SegmentId;
use cairn_proto::records::{Chunk, ChunkPlace, Extent, Segment};

use super::{Absence, Nodes};
use crate::state::blob_record::BlobRecord;
use crate::state::failure::StateError;
use crate::state::totals::{Counter, SegmentSet, each_listed_segment, unless_damaged};
use crate::state::{State, keys};

impl Nodes {
    /// Returns whether a segment of `blob` has too many chunks that can never return: their nodes are removed or wiped,
    /// or have confirmed that they lack them. A dead node or device does not count, however long it has been away.
    /// A blob that refers to trimmed rows is lost too.
    pub(crate) fn has_lost_data(&self, state: &State<'_>, blob: &BlobRecord) -> Result<bool, StateError> {
        let extents = blob.extents(state)?;
        for id in Extent::segments_of(&extents) {
            if let Some(found) = state.segment(id)?
                && (self.is_lost(&found.record) || state.has_lost_rows(&found.record, &extents)?)
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns false if the totals show that every recorded chunk can still return.
    pub(crate) fn may_have_lost_chunks(&self, state: &State<'_>) -> Result<bool, StateError> {
        let Some(totals) = state.totals()? else { return Ok(true) };
        let has_absent = !self.absent_chunks().is_empty();
        Ok(has_absent || totals.get(Counter::Holes) > 0 || !totals.places().all(|place| self.is_current(place)))
    }

    /// Calls `visit` for each segment that is lost or may lack rows. Finds none while the indexes are being built.
    pub(crate) fn each_lost_segment(
        &self,
        state: &State<'_>,
        mut visit: impl FnMut(SegmentId) -> Result<(), StateError>,
    ) -> Result<(), StateError> {
        let Some(totals) = state.totals()? else { return Ok(()) };
        let gone = totals.places().filter(|place| !self.is_current(*place)).map(|place| SegmentSet::At(place).prefix());
        let lists = gone.chain([SegmentSet::WithHoles.prefix(), Bytes::from_static(keys::FOUND_TRIMS)]).collect();
        let absent = self.absent_chunks().damaged_chunks(..);
        each_listed_segment(*state, lists, absent.into_iter().map(|(_, chunk)| chunk.segment), |id| {
            let is_lost = unless_damaged(state.segment(id))?.flatten().is_some_and(|found| self.is_lost(&found.record));
            if is_lost || state.exists(&keys::found_trim(id))? { visit(id) } else { Ok(()) }
        })
    }

    /// Returns true if the node of `place` is registered and still has that incarnation.
    pub(crate) fn is_current(&self, place: ChunkPlace) -> bool {
        self.is_registered(place.node) && self.table().look(place.node, |member| member.place() == place) == Some(true)
    }

    fn is_lost(&self, segment: &Segment) -> bool {
        let may_exist = |chunk: &&Chunk| {
            chunk.cells == 0
                || chunk.place.is_some_and(|place| {
                    self.is_current(place)
                        && self.absent_chunks().absence(segment.id, place) != Some(Absence::Confirmed)
                })
        };
        segment.contents.is_none() && segment.chunks.iter().filter(may_exist).count() < segment.layout.data as usize
    }
}
