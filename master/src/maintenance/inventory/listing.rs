use cairn_proto::Refusal;
use cairn_proto::ids::SegmentId;
use cairn_proto::records::Node;

use super::ListedChunk;
use crate::cluster::nodes::{ALL_SESSIONS, Absence, NodeCommandError, NodeCommands};

/// An error in listing a node's chunks.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ListError {
    /// The request failed or timed out.
    #[error(transparent)]
    Request(#[from] NodeCommandError),
    /// The response contains an invalid chunk.
    #[error("the node listed an invalid chunk: {0}")]
    InvalidChunk(#[from] Refusal),
    /// The listing is not in ascending order, or does not advance.
    #[error("the node listed its chunks out of order")]
    OutOfOrder,
}

/// One page of a node's inventory, sorted by segment id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ListedPage {
    /// The chunks on this page.
    pub chunks: Vec<ListedChunk>,
    /// Cursor for the next page, or `None` at the end of the inventory.
    pub continue_after: Option<SegmentId>,
    /// The certainty with which a chunk that is not listed is absent.
    pub absence: Absence,
}

/// Lists at most `limit` of a node's chunks, starting after the segment `start_after`.
pub(crate) async fn list_page(
    orders: &NodeCommands,
    node: &Node,
    start_after: Option<SegmentId>,
    limit: u32,
) -> Result<ListedPage, ListError> {
    let page = orders.list(node, ALL_SESSIONS, start_after, limit).await?;
    let chunks = page.chunks.into_iter().map(ListedChunk::try_from).collect::<Result<Vec<_>, _>>()?;
    let ids = || chunks.iter().map(|chunk| Some(chunk.segment));
    let rises = std::iter::once(start_after).chain(ids()).is_sorted_by(|one, next| one < next);
    let last = ids().next_back().flatten();
    if !rises || (page.more && last.is_none()) {
        return Err(ListError::OutOfOrder);
    }
    let absence = if page.partial { Absence::DeviceOffline } else { Absence::Confirmed };
    Ok(ListedPage { continue_after: last.filter(|_| page.more), chunks, absence })
}

/// Lists a node's chunks after the segment `start_after`, up to and including `through` if given. Requests `limit`
/// chunks per page. Also returns the certainty with which other chunks are absent.
pub(crate) async fn list_range(
    orders: &NodeCommands,
    node: &Node,
    start_after: Option<SegmentId>,
    through: Option<SegmentId>,
    limit: u32,
) -> Result<(Vec<ListedChunk>, Absence), ListError> {
    let is_wanted = |chunk: &ListedChunk| through.is_none_or(|last| chunk.segment <= last);
    let (mut listed, mut after, mut absence) = (Vec::new(), start_after, Absence::Confirmed);
    loop {
        let page = list_page(orders, node, after, limit).await?;
        let wanted = page.chunks.iter().filter(|chunk| is_wanted(chunk)).count();
        listed.extend_from_slice(&page.chunks[..wanted]);
        if page.absence == Absence::DeviceOffline {
            absence = page.absence;
        }
        after = page.continue_after;
        if wanted < page.chunks.len() || after.is_none() || (after >= through && through.is_some()) {
            return Ok((listed, absence));
        }
    }
}

/// Returns the id that precedes `segment`, for use as the cursor of a listing that starts at `segment`.
pub(crate) fn cursor_before(segment: SegmentId) -> Option<SegmentId> {
    let number = u128::from_be_bytes(*segment.as_bytes());
    number.checked_sub(1).map(|before| SegmentId::from_bytes(before.to_be_bytes()))
}
