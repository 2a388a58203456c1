//! The space that nearly full nodes grant to a segment before its rows are sent. A node that refuses a cell loses its
//! whole chunk, but one that refuses a grant keeps it.

use std::sync::atomic::Ordering;
use std::time::Duration;

use cairn_codec::FRAME_HEADER_BYTES;
use cairn_proto::ids::NodeId;
use cairn_proto::wire::{PutChunkRequest, SpaceRequest};
use futures_util::future::join_all;
use futures_util::stream;
use tokio::time::Instant;

use super::target_state::TargetState;
use super::{NEW_CHUNK_BYTES, UnsealedSegment, pad_with_zeros, read_back};
use crate::error::ClientError;
use crate::node_connections::WriteTarget;

/// Maximum space that a chunk asks for beyond its need. Below this, it asks for as much as it has.
const MAX_WANTED_BYTES: u64 = 16 << 20;
/// Age at which a grant is renewed before its use, because another program may have filled the disk.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(1);

/// The rows for which a writer needs space.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SpaceNeed {
    /// The length of the longest row.
    pub(crate) length: usize,
    /// The number of rows that will be sent later, or `None` for one that is sent now.
    pub(crate) promised_rows: Option<u64>,
    /// The least space for each chunk.
    pub(crate) least_bytes: u64,
}

/// A request to one node, and the grant below which that node counts as full.
type GrantRequest = (usize, SpaceRequest, u64);

impl UnsealedSegment {
    /// Obtains the space for `need`, and returns the nodes that lack it. Only nodes that are low on space are asked.
    pub(crate) async fn obtain_space(&mut self, need: SpaceNeed) -> Result<Vec<NodeId>, ClientError> {
        let mut requests: Vec<_> = (0..self.targets.len()).filter_map(|chunk| self.request_for(chunk, need)).collect();
        let renews = need.promised_rows.is_none() && self.grants_renewed_at.elapsed() >= RENEWAL_INTERVAL;
        requests.retain(|(chunk, _, needed_bytes)| renews || self.granted_bytes[*chunk] < *needed_bytes);
        if !requests.is_empty() {
            // A grant opens the chunk on its node, so an abort must reach the node.
            self.transaction.has_rows.store(true, Ordering::Relaxed);
            // Cells that are still on their way would use up the new grant.
            self.flush().await?;
        }
        let full = self.request_grants(requests).await;
        if renews {
            self.grants_renewed_at = Instant::now();
        }
        Ok(full)
    }

    /// Returns whether the segment can be sealed if the nodes in `full` lose their chunks.
    pub(crate) fn can_omit(&self, full: &[NodeId]) -> bool {
        let is_kept = |state: &&TargetState| state.live_target().is_some_and(|target| !full.contains(&target.node));
        self.targets.len() - self.targets.iter().filter(is_kept).count() <= self.coder.layout().most_holes()
    }

    /// Returns the target of `chunk` if it is live or has refused cells. Only a request for space tells a full device
    /// from a failed one.
    fn granting_target(&self, chunk: usize) -> Option<&WriteTarget> {
        let state = &self.targets[chunk];
        state.target().filter(|_| state.failure().is_none_or(|failure| failure.is_full()))
    }

    /// Returns the request for the grant that `chunk` needs, if any.
    fn request_for(
        &self,
        chunk: usize,
        SpaceNeed { length, promised_rows, least_bytes }: SpaceNeed,
    ) -> Option<GrantRequest> {
        self.granting_target(chunk).filter(|target| self.connection.nodes.space.is_low(target.node))?;
        let (layout, sent) = (self.coder.layout(), self.tallies[chunk].length_bytes);
        let cell = layout.cell_length(length, chunk);
        if (cell == 0 && sent == 0) || (self.rows.is_empty() && length <= self.inline_limit_bytes) {
            return None;
        }
        // The spare cells are for an earlier row that is held back or must be padded.
        let is_first = self.rows.is_empty() && self.unsent.is_none();
        let bytes_of = |rows: u64, spare_cells: u64| match rows {
            0 => 0,
            1 if is_first => (cell + FRAME_HEADER_BYTES) as u64,
            _ => (rows + spare_cells) * (layout.cell_size_bytes() + FRAME_HEADER_BYTES) as u64,
        };
        let own_bytes = least_bytes.max(promised_rows.map_or(bytes_of(1, 1), |rows| bytes_of(rows, 2)));
        let needed_bytes = own_bytes.max(bytes_of(self.promised_rows, 2));
        // An open file keeps its grant until its commit, so it asks for more only as it grows.
        let wanted_bytes = match promised_rows {
            None if length == layout.row_size_bytes() => sent.clamp(NEW_CHUNK_BYTES, MAX_WANTED_BYTES),
            None => 0,
            Some(1) if is_first => 2 * needed_bytes,
            Some(_) => sent.min(MAX_WANTED_BYTES),
        };
        Some((chunk, SpaceRequest { needed_bytes, wanted_bytes }, own_bytes))
    }

    /// Sends the request of each chunk. Returns the nodes that are full.
    async fn request_grants(&mut self, requests: Vec<GrantRequest>) -> Vec<NodeId> {
        let mut calls = Vec::new();
        for (chunk, request, needed_bytes) in requests {
            if let Some(target) = self.granting_target(chunk) {
                calls.push(async move { (chunk, target.node, needed_bytes, request_grant(target, request).await) });
            }
        }
        let mut full = Vec::new();
        for (chunk, node, needed_bytes, granted) in join_all(calls).await {
            self.granted_bytes[chunk] = granted;
            full.extend((granted < needed_bytes).then_some(node));
        }
        full
    }

    /// Prepares the segment for a seal that needs no space, and returns its grants and its reservation.
    pub(crate) async fn stop_growing(&mut self) -> Result<(), ClientError> {
        while let Some((row, length)) = self.rows.short_row_before_last() {
            let data = read_back::read(self, row, length, read_back::IfUnreachable::Wait).await?;
            self.send_row(row, pad_with_zeros(data, self.coder.layout().row_size_bytes())).await?;
        }
        self.flush().await?;
        let granted = (0..self.targets.len()).filter(|chunk| self.granted_bytes[*chunk] > 0);
        let releases = granted.map(|chunk| (chunk, SpaceRequest::default(), 0)).collect();
        self.request_grants(releases).await;
        self.is_growing = false;
        self.update_report();
        Ok(())
    }

    /// Updates the size for which the masters reserve space, and choose the node for a lost chunk.
    pub(super) fn report_sent_bytes(&self) {
        let sent = self.tallies.iter().map(|tally| tally.length_bytes).max();
        let sent = sent.filter(|_| self.is_growing || self.has_missing_chunk());
        self.transaction.sent_bytes_per_node.store(sent.unwrap_or(0), Ordering::Relaxed);
    }
}

/// Returns the bytes that may be sent to `target` before it is asked again.
async fn request_grant(target: &WriteTarget, space: SpaceRequest) -> u64 {
    let request = PutChunkRequest { target: Some(target.chunk.clone()), space: Some(space), ..Default::default() };
    let (mut node, most) = (target.connections.small(), space.wanted_bytes.max(space.needed_bytes));
    match target.connections.unless_write_fails(node.put_chunk(stream::iter([request]))).await {
        Ok(Ok(response)) => response.get_ref().granted_bytes.unwrap_or(most).min(most),
        // The chunk's stream meets the same failure, and handles it.
        failure => {
            tracing::debug!(node = target.name, ?failure, "cannot ask a node for space");
            most
        }
    }
}
