//! Finds absent chunks: chunks that the metadata records on a node but that the node does not list.

use std::collections::{HashMap, HashSet};

use bytes::Bytes;
use cairn_proto::Refusal;
use cairn_proto::ids::SegmentId;
use cairn_proto::records::{ChunkPlace, Node};

use super::{CHUNKS_PER_ROUND, NodeChunks, OrphanSweep, SegmentRange};
use crate::cluster::nodes::DamagedChunk;
use crate::maintenance::inventory::{ListedChunk, list_range};
use crate::state::failure::{Failure, StateError};
use crate::state::keys;
use crate::state::{State, decode_segment};
use crate::store::View;

/// Number of segment records read per page.
const RECORDS_PER_PAGE: usize = 1024;

impl OrphanSweep {
    /// Reports the absent chunks in `range` to the repair job.
    ///
    /// A chunk committed after the listing only appears to be absent, so the range is listed again to confirm. That is
    /// sufficient because a node seals a chunk before any record references it.
    pub(super) async fn find_absent(&self, range: SegmentRange, listed: &[NodeChunks]) -> Result<(), Failure> {
        let segments = listed.iter().map(|listed| (listed.place(), ids(&listed.chunks))).collect();
        let view = self.ledger.view()?;
        let looking = tokio::task::spawn_blocking(move || unlisted(view.as_ref(), range, &segments));
        let mut suspected = looking.await.map_err(|error| Refusal::NotReady { why: error.to_string() })??;
        for listed in listed {
            if let Some(suspected) = suspected.remove(&listed.place()) {
                self.confirm_absent(&listed.node, listed.place(), range, suspected).await;
            }
        }
        Ok(())
    }

    async fn confirm_absent(&self, node: &Node, place: ChunkPlace, range: SegmentRange, suspected: Vec<DamagedChunk>) {
        match list_range(self.nodes.commands(), node, range.after, range.through, CHUNKS_PER_ROUND).await {
            Ok((again, absence)) => {
                let again = ids(&again);
                for damaged in suspected.into_iter().filter(|damaged| !again.contains(&damaged.segment)) {
                    self.repair.report_absent(place, damaged, absence);
                }
            }
            Err(error) => {
                tracing::warn!(node = %node.name, %error, "cannot confirm absent chunks; sweeping the node again");
                self.nodes.absent_chunks().request_sweep(node.id);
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
    let behind = |after| keys::successor(&keys::segment(after));
    let mut start = range.after.map_or(Bytes::from_static(keys::SEGMENTS), behind);
    let mut unlisted: HashMap<ChunkPlace, Vec<DamagedChunk>> = HashMap::new();
    loop {
        let page = State(view).page(keys::SEGMENTS, &start, RECORDS_PER_PAGE)?;
        for (key, found) in &page {
            let segment = decode_segment(key, &found.record)?;
            if range.ends_before(segment.id) {
                return Ok(unlisted);
            }
            let lacks = |place: &ChunkPlace| listed.get(place).is_some_and(|listed| !listed.contains(&segment.id));
            for (chunk, record) in segment.chunks.iter().enumerate().filter(|(_, record)| record.cells > 0) {
                if let Some(place) = record.place.filter(lacks) {
                    unlisted.entry(place).or_default().push(DamagedChunk { segment: segment.id, chunk });
                }
            }
        }
        match page.last() {
            Some((last, _)) if page.len() == RECORDS_PER_PAGE => start = keys::successor(last),
            _ => return Ok(unlisted),
        }
    }
}
