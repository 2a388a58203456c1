//! Classifies listed chunks by comparing them with the metadata.

use std::collections::BTreeMap;
use std::sync::Arc;

use cairn_proto::Refusal;
use cairn_proto::ids::SegmentId;
use cairn_proto::records::ChunkPlace;
use futures_util::{StreamExt, TryStreamExt, stream};

use super::trims::has_other_trim;
use super::{NodeChunks, OrphanSweep};
use crate::cluster::nodes::Nodes;
use crate::maintenance::inventory::{Claim, ListedChunk, classify_chunk, may_be_lost_commit};
use crate::maintenance::jobs::relocation::{CONCURRENT_SEGMENTS, Relocation};
use crate::state::State;
use crate::state::failure::{Failure, StateError};
use crate::state::keys;

/// The chunks on one node that the metadata does not record there.
pub(super) struct Findings {
    place: ChunkPlace,
    /// Recorded segments whose records may have to point at this node.
    misplaced: Vec<SegmentId>,
    /// Chunks to mark as garbage.
    pub(super) orphans: Vec<ListedChunk>,
    /// Whether a chunk may belong to a file that can be adopted.
    pub(super) has_unknown: bool,
    /// Recorded segments of which the node keeps other rows than the metadata says.
    pub(super) other_trims: Vec<SegmentId>,
}

impl OrphanSweep {
    /// Returns the findings for each node of `listed`, using a view of the metadata opened after the listing.
    pub(super) async fn examine(&self, listed: &[NodeChunks]) -> Result<Vec<Findings>, Failure> {
        let (view, nodes, is_older) = (self.context.ledger.view()?, Arc::clone(&self.context.nodes), self.was_older);
        let listed: Vec<_> = listed.iter().map(|listed| (listed.place(), listed.chunks.clone())).collect();
        let examining = cairn_proto::spawn_blocking(move || {
            let state = State(view.as_ref());
            let examine = |(place, chunks): (_, Vec<_>)| Findings::of(&state, &nodes, place, &chunks, is_older);
            listed.into_iter().map(examine).collect::<Result<_, _>>()
        });
        Ok(examining.await.map_err(|error| Refusal::NotReady { why: error.to_string() })??)
    }

    /// Corrects the records of the misplaced segments.
    pub(super) async fn relocate(&self, findings: &[Findings]) -> Result<(), Failure> {
        let mut misplaced: BTreeMap<SegmentId, Vec<ChunkPlace>> = BTreeMap::new();
        for found in findings {
            for segment in &found.misplaced {
                misplaced.entry(*segment).or_default().push(found.place);
            }
        }
        let relocation = Relocation { ledger: &self.context.ledger, nodes: &self.context.nodes };
        let relocate = |(segment, places): (_, Vec<_>)| async move { relocation.relocate(segment, &places).await };
        stream::iter(misplaced).map(Ok).try_for_each_concurrent(CONCURRENT_SEGMENTS, relocate).await
    }
}

impl Findings {
    fn of(
        state: &State<'_>,
        nodes: &Nodes,
        place: ChunkPlace,
        chunks: &[ListedChunk],
        is_older: bool,
    ) -> Result<Self, StateError> {
        let mut found =
            Self { place, misplaced: Vec::new(), orphans: Vec::new(), has_unknown: false, other_trims: Vec::new() };
        for chunk in chunks {
            if has_other_trim(state, chunk)? {
                found.other_trims.push(chunk.segment);
            }
            let claim = classify_chunk(state, place, chunk)?;
            if claim == Claim::Referenced {
                continue;
            }
            if claim == Claim::Orphan && !is_older {
                found.orphans.push(*chunk);
            }
            if !state.exists(&keys::segment(chunk.segment))? {
                found.has_unknown = found.has_unknown || may_be_lost_commit(state, nodes, place, chunk)?;
            } else if is_older || matches!(claim, Claim::Orphan | Claim::Mismatched) {
                // Repair and garbage collection normally handle the other chunks, but both pause while the metadata is
                // an older copy.
                found.misplaced.push(chunk.segment);
            }
        }
        Ok(found)
    }
}
