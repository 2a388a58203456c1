//! Decides whether data is permanently lost.

use cairn_proto::records::{Chunk, Extent, Segment};

use super::{Absence, Nodes};
use crate::state::State;
use crate::state::blob_record::BlobRecord;
use crate::state::failure::StateError;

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

    fn is_lost(&self, segment: &Segment) -> bool {
        let may_exist = |chunk: &&Chunk| {
            chunk.cells == 0
                || chunk.place.is_some_and(|place| {
                    let is_current = self.table().look(place.node, |member| member.place() == place) == Some(true);
                    is_current
                        && self.is_registered(place.node)
                        && self.absent_chunks().absence(segment.id, place) != Some(Absence::Confirmed)
                })
        };
        segment.contents.is_none() && segment.chunks.iter().filter(may_exist).count() < segment.layout.data as usize
    }
}
