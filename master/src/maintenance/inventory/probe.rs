//! Queries nodes for their chunks of given segments, and finds the node on which a rebuild has started.

use std::time::Duration;

use bytes::Bytes;
use cairn_proto::ids::SegmentId;
use cairn_proto::records::{ChunkPlace, Node};
use tokio::time::timeout;

use super::listing::check_page;
use super::{ListError, ListedChunk, cursor_before};
use crate::cluster::nodes::NodeCommands;
use crate::state::failure::StateError;
use crate::state::garbage::parse_place;
use crate::state::records::RepairRecord;
use crate::state::{State, damaged, keys};

/// Timeout for reading a commit from one node. It bounds the delay that each node adds to a repair.
const COMMIT_TIMEOUT: Duration = cairn_proto::transport::RESPONSE_TIMEOUT;

/// Maximum number of segments that one request names.
const SEGMENTS_PER_REQUEST: usize = 256;

/// Returns the sealed chunk on `node`, if any, for each of the sorted `segments`. A node stores at most one chunk per
/// segment.
pub(crate) async fn probe_all(
    orders: &NodeCommands,
    node: &Node,
    segments: &[SegmentId],
) -> Result<Vec<Option<ListedChunk>>, ListError> {
    let mut found = Vec::new();
    while let Some(wanted) = segments[found.len()..].chunks(SEGMENTS_PER_REQUEST).next() {
        let (after, limit) = (cursor_before(wanted[0]), u32::try_from(wanted.len()).expect("a request is short"));
        let page = check_page(orders.list_selected(node, after, limit, wanted).await?, after)?;
        // A page may end before the last of the segments.
        let covered = wanted.iter().take_while(|id| page.continue_after.is_none_or(|last| **id <= last));
        let position = |id: &SegmentId| page.chunks.binary_search_by_key(id, |chunk| chunk.segment).ok();
        found.extend(covered.map(|id| position(id).map(|index| page.chunks[index])));
    }
    Ok(found)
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
