//! Finds absent chunks: chunks that the metadata records on a node but that the node does not list.

use std::collections::{HashMap, HashSet};

use cairn_proto::Refusal;
use cairn_proto::ids::SegmentId;
use cairn_proto::records::{ChunkPlace, Node};

use super::{CHUNKS_PER_ROUND, NodeChunks, OrphanSweep, SegmentRange};
use crate::cluster::nodes::DamagedChunk;
use crate::maintenance::inventory::{ListedChunk, list_range};
use crate::state::State;
use crate::state::failure::{Failure, StateError};
use crate::state::totals::{Counter, SegmentSet};
use crate::store::View;

/// Number of segment records read per page.
const RECORDS_PER_PAGE: usize = 256;
/// Maximum number of a node's absent chunks that one round reports. Another sweep finds the rest.
const SUSPECTED_LIMIT: usize = 65_536;

impl OrphanSweep {
    /// Reports the absent chunks in `range` to the repair job.
    ///
    /// A chunk committed after the listing only appears to be absent, so the range is listed again to confirm. That is
    /// sufficient because a node seals a chunk before any record references it.
    pub(super) async fn find_absent(&self, range: SegmentRange, listed: &[NodeChunks]) -> Result<(), Failure> {
        let segments = listed.iter().map(|listed| (listed.place(), ids(&listed.chunks))).collect();
        let view = self.context.ledger.view()?;
        let looking = tokio::task::spawn_blocking(move || unlisted(view.as_ref(), range, &segments));
        let mut suspected = looking.await.map_err(|error| Refusal::NotReady { why: error.to_string() })??;
        for listed in listed {
            if let Some(suspected) = suspected.remove(&listed.place()) {
                if suspected.len() == SUSPECTED_LIMIT {
                    self.context.nodes.absent_chunks().request_sweep(listed.node.id);
                }
                self.confirm_absent(&listed.node, listed.place(), range, suspected).await;
            }
        }
        Ok(())
    }

    async fn confirm_absent(&self, node: &Node, place: ChunkPlace, range: SegmentRange, suspected: Vec<DamagedChunk>) {
        match list_range(self.context.nodes.commands(), node, range.after, range.through, CHUNKS_PER_ROUND).await {
            Ok((again, absence)) => {
                let again = ids(&again);
                for damaged in suspected.into_iter().filter(|damaged| !again.contains(&damaged.segment)) {
                    self.repair.report_absent(place, damaged, absence);
                }
            }
            Err(error) => {
                tracing::warn!(node = %node.name, %error, "cannot confirm absent chunks; sweeping the node again");
                self.context.nodes.absent_chunks().request_sweep(node.id);
            }
        }
    }
}

fn ids(chunks: &[ListedChunk]) -> HashSet<SegmentId> {
    chunks.iter().map(|chunk| chunk.segment).collect()
}

/// Returns, for each place in `listed`, the chunks in `range` that are recorded there but were not listed.
fn unlisted(
    view: &dyn View,
    range: SegmentRange,
    listed: &HashMap<ChunkPlace, HashSet<SegmentId>>,
) -> Result<HashMap<ChunkPlace, Vec<DamagedChunk>>, StateError> {
    let state = State(view);
    // A scan reads each segment once, and the index once for each of its listed places.
    let is_sparse = state.totals()?.is_some_and(|totals| {
        listed.keys().map(|place| totals.at(*place).chunks).sum::<u64>() < totals.get(Counter::Segments) / 2
    });
    let sets = if is_sparse { listed.keys().copied().map(Some).collect() } else { vec![None] };
    let mut unlisted: HashMap<ChunkPlace, Vec<DamagedChunk>> = HashMap::new();
    for only in sets {
        let mut after = range.after;
        loop {
            let page = state.segments_in(&only.map_or(SegmentSet::All, SegmentSet::At), after, RECORDS_PER_PAGE)?;
            for segment in page.segments.iter().filter(|segment| !range.ends_before(segment.id)) {
                let lacks = |place: &ChunkPlace| {
                    only.is_none_or(|only| only == *place)
                        && listed.get(place).is_some_and(|listed| !listed.contains(&segment.id))
                };
                for (chunk, record) in segment.chunks.iter().enumerate().filter(|(_, record)| record.cells > 0) {
                    let found = record.place.filter(lacks).map(|place| unlisted.entry(place).or_default());
                    if let Some(found) = found.filter(|found| found.len() < SUSPECTED_LIMIT) {
                        found.push(DamagedChunk { segment: segment.id, chunk });
                    }
                }
            }
            after = page.next;
            if after.is_none_or(|last| range.ends_before(last)) {
                break;
            }
        }
    }
    Ok(unlisted)
}
