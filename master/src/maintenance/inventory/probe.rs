//! Queries nodes for their chunk of one segment, and finds the node on which a rebuild has started.

use std::time::Duration;

use bytes::Bytes;
use cairn_proto::ids::SegmentId;
use cairn_proto::records::{ChunkPlace, Node};
use tokio::time::timeout;

use super::{ListError, ListedChunk, cursor_before, list_page};
use crate::cluster::nodes::NodeCommands;
use crate::state::failure::StateError;
use crate::state::garbage::parse_place;
use crate::state::records::RepairRecord;
use crate::state::{State, damaged, keys};

/// Timeout for reading a commit from one node. It bounds the delay that each node adds to a repair.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the sealed chunk of `segment` on `node`, if any. A node stores at most one chunk per segment.
pub(crate) async fn probe(
    orders: &NodeCommands,
    node: &Node,
    segment: SegmentId,
) -> Result<Option<ListedChunk>, ListError> {
    let page = list_page(orders, node, cursor_before(segment), 1).await?;
    Ok(page.chunks.into_iter().find(|chunk| chunk.segment == segment))
}

/// Returns the first commit that one of `holders` stores with its chunk of `segment`, or empty bytes if none has a
/// commit. A repair continues without the commit, because redundancy matters more than a later adoption.
pub(crate) async fn stored_commit(orders: &NodeCommands, holders: &[&Node], segment: SegmentId) -> Bytes {
    for node in holders {
        let error = match timeout(COMMIT_TIMEOUT, orders.list_with_commits(node, cursor_before(segment), 1)).await {
            Ok(Ok(page)) => {
                let mut chunks = page.chunks.into_iter();
                match chunks.find(|chunk| chunk.segment == segment.to_wire() && !chunk.commit.is_empty()) {
                    Some(chunk) => return chunk.commit,
                    None => continue,
                }
            }
            Ok(Err(error)) => error.to_string(),
            Err(elapsed) => elapsed.to_string(),
        };
        tracing::debug!(node = %node.name, %segment, error, "cannot read the commit of a chunk");
    }
    Bytes::new()
}

/// Returns the chunk index and target of the rebuild in a repair record, if a rebuild has started.
pub(crate) fn started_rebuild(
    key: &[u8],
    record: Option<&RepairRecord>,
) -> Result<Option<(usize, ChunkPlace)>, StateError> {
    let Some((record, target)) = record.and_then(|record| Some((record, record.target.as_ref()?))) else {
        return Ok(None);
    };
    let place = parse_place(target).map_err(|error| damaged(key, &error))?;
    Ok(Some((record.target_chunk as usize, place)))
}

/// Returns the target of the segment's current rebuild, if any.
pub(crate) fn rebuild_target(state: &State<'_>, segment: SegmentId) -> Result<Option<ChunkPlace>, StateError> {
    let key = keys::repair(segment);
    let record = state.message::<RepairRecord>(&key)?.map(|found| found.record);
    Ok(started_rebuild(&key, record.as_ref())?.map(|(_, place)| place))
}
