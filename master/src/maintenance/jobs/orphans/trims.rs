//! Compares the trims of listed chunks with the metadata.

use cairn_proto::Refusal;
use cairn_proto::ids::SegmentId;
use cairn_proto::records::Trim;

use super::{NodeChunks, OrphanSweep};
use crate::cluster::nodes::{Absence, DamagedChunk};
use crate::maintenance::inventory::{ListedChunk, cursor_before};
use crate::state::State;
use crate::state::failure::{Failure, StateError};
use crate::state::trim::reconcile_trim;
use crate::store::StoreSession;

impl OrphanSweep {
    /// Reconciles the trims of the chunks that are recorded on the listed node.
    pub(super) async fn reconcile_trims(&self, listed: &NodeChunks, differing: &[SegmentId]) -> Result<(), Failure> {
        for &id in differing {
            let page = self.context.nodes.commands().list_with_commits(&listed.node, cursor_before(id), 1).await;
            let page = page.map_err(|error| Refusal::NotReady { why: format!("{}: {error}", listed.node.name) })?;
            let Some(mut chunk) = page.chunks.into_iter().find(|chunk| chunk.segment == id.to_wire()) else { continue };
            let (found, chunk) = (chunk.trim.take().map(Trim::try_from).transpose()?, ListedChunk::try_from(chunk)?);
            let (index, place) = (chunk.chunk_index as usize, listed.place());
            let plan = |session: &mut StoreSession| match State(session).segment(id)?.map(|found| found.record) {
                Some(segment) if chunk.is_chunk(&segment, index) && segment.chunks[index].place == Some(place) => {
                    Ok(reconcile_trim(session, &segment, found.as_ref())?)
                }
                _ => Ok(true),
            };
            if !self.context.ledger.transact(plan).await?.result {
                self.repair.report_absent(place, DamagedChunk { segment: id, chunk: index }, Absence::Confirmed);
            }
        }
        Ok(())
    }
}

/// Returns whether a chunk keeps other cells than the record of its segment says.
pub(super) fn has_other_trim(state: &State<'_>, chunk: &ListedChunk) -> Result<bool, StateError> {
    let Some(segment) = state.segment(chunk.segment)? else { return Ok(false) };
    let trim = state.trim(&segment.record)?;
    Ok(chunk.kept_digest != trim.and_then(|trim| Some(trim.chunks.get(chunk.chunk_index as usize)?.digest)))
}
