//! Decides whether data is permanently lost.

use cairn_proto::records::{Chunk, ChunkPlace, Extent, Segment};

use super::{Absence, Nodes};
use crate::state::State;
use crate::state::blob_record::BlobRecord;
use crate::state::failure::StateError;
use crate::state::totals::Counter;

impl Nodes {
    /// Returns whether a segment of `blob` has too many chunks that can never return: their nodes are removed or wiped,
    /// or have confirmed that they lack them. A dead node or device does not count, however long it has been away.
    /// A blob that refers to trimmed rows is lost too.
    pub fn has_lost_data(&self, state: &State<'_>, blob: &BlobRecord) -> Result<bool, StateError> {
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
    pub fn may_have_lost_chunks(&self, state: &State<'_>) -> Result<bool, StateError> {
        let Some(totals) = state.totals()? else { return Ok(true) };
        let has_absent = !self.absent_chunks().is_empty();
        Ok(has_absent || totals.get(Counter::Holes) > 0 || !totals.places().all(|place| self.is_current(place)))
    }

    /// Returns true if the node of `place` is registered and still has that incarnation.
    pub fn is_current(&self, place: ChunkPlace) -> bool {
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
