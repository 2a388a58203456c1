use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use cairn_codec::{CellId, Frame, Layout, decode_slice};
use cairn_proto::ids::SegmentId;
use cairn_proto::transport::{MessageStream, PeerFailure};
use cairn_proto::wire::get_chunk_request::Version;
use cairn_proto::{Refusal, WireRefusal, wire};

use super::node_pool::NodeConnections;
use crate::responses::describe_status;

/// Reads smaller than this use the small-request connection, so that they do not queue behind bulk transfers.
const SMALL_READ_BYTES: usize = 512 << 10;

/// Id and length of a requested cell.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ExpectedCell {
    id: CellId,
    length: usize,
}

/// A cell whose checksum, identity and length were verified.
#[derive(Debug, Clone)]
pub(crate) struct ReceivedCell {
    pub(crate) payload: Bytes,
    /// Upper bound on the size of the receive buffer that `payload` keeps alive.
    pub(crate) pinned_bytes: usize,
}

/// Reason why a node did not return all requested cells.
#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum ChunkFailure {
    #[error("{0}")]
    Refused(Refusal),
    #[error("{0}")]
    Transport(String),
    #[error(transparent)]
    Gone(#[from] PeerFailure),
    #[error("the response ended before the last cell")]
    EndedEarly,
}

impl ChunkFailure {
    /// Returns whether the failure affects the whole node and not only this chunk.
    pub(crate) fn is_node_failure(&self) -> bool {
        matches!(self, Self::Transport(_) | Self::Gone(_) | Self::Refused(Refusal::NotReady { .. }))
    }

    /// Returns whether the client must get a new read token from the masters.
    pub(crate) fn needs_token(&self) -> bool {
        matches!(self, Self::Refused(Refusal::TokenRefused { .. }))
    }

    /// Returns whether the chunk may have moved, so that a new lookup could find it.
    pub(crate) fn is_misplaced(&self) -> bool {
        matches!(
            self,
            Self::Refused(
                Refusal::ChunkNotFound { .. } | Refusal::ChunkStale { .. } | Refusal::WrongIncarnation { .. }
            )
        )
    }
}

impl From<tonic::Status> for ChunkFailure {
    fn from(status: tonic::Status) -> Self {
        match WireRefusal::from(status) {
            WireRefusal::Refused(refusal) => Self::Refused(refusal),
            WireRefusal::Transport(status) => Self::Transport(describe_status(&status)),
        }
    }
}

/// Stream of the cells of one chunk from a node. Each cell is verified before it is returned.
#[derive(Debug)]
pub(crate) struct ChunkStream {
    connections: Arc<NodeConnections>,
    messages: MessageStream<wire::GetChunkResponse>,
    expected: VecDeque<ExpectedCell>,
    arrived: VecDeque<Bytes>,
}

/// A verified cell, or a description of its damage.
pub(crate) type NextCell = Result<ReceivedCell, String>;

impl ExpectedCell {
    /// Describes the cell of `chunk` in a row of `row_length` user bytes.
    pub(crate) fn new(layout: &Layout, segment: SegmentId, row: u64, row_length: usize, chunk: usize) -> Self {
        Self { id: cell_id(layout, segment, row, chunk), length: layout.cell_length(row_length, chunk) }
    }

    pub(crate) fn id(&self) -> CellId {
        self.id
    }

    /// Requests `range` of this cell's payload. Returns the verified data, or a description of its damage.
    pub(crate) async fn read_slice(
        self,
        connections: &NodeConnections,
        mut request: wire::GetChunkRequest,
        range: Range<usize>,
    ) -> Result<Result<Bytes, String>, ChunkFailure> {
        let [start, end] = [range.start, range.end].map(|at| u32::try_from(at).expect("a cell's size fits in a u32"));
        (request.ranges, request.slice) = (ranges(&[self]), Some(wire::PayloadRange { start, end }));
        let message = connections.small().get_chunk(request).await?.into_inner().message().await?;
        let received = message.and_then(|mut message| message.cells.pop()).ok_or(ChunkFailure::EndedEarly)?;
        Ok(decode_slice(&received, &self.id, self.length, range)
            .ok_or_else(|| "wrong checksum, cell id or length".to_owned()))
    }

    fn check(&self, frame: Bytes) -> Result<Frame, String> {
        let frame = Frame::parse(frame).map_err(|error| error.to_string())?;
        frame.check_id(&self.id).map_err(|error| error.to_string())?;
        if frame.payload_len() != self.length {
            return Err(format!("the cell has {} bytes instead of {}", frame.payload_len(), self.length));
        }
        Ok(frame)
    }
}

impl ChunkStream {
    /// Requests the `expected` cells, which must belong to one chunk and be in row order. Fills in the ranges of
    /// `request`.
    pub(crate) async fn open(
        connections: Arc<NodeConnections>,
        mut request: wire::GetChunkRequest,
        expected: Vec<ExpectedCell>,
    ) -> Result<Self, ChunkFailure> {
        request.ranges = ranges(&expected);
        let is_small = expected.iter().map(|cell| cell.length).sum::<usize>() < SMALL_READ_BYTES;
        let mut node = if is_small { connections.small() } else { connections.bulk_reads() };
        let messages = connections.unless_gone(node.get_chunk(request)).await??.into_inner();
        Ok(Self { connections, messages, expected: expected.into(), arrived: VecDeque::new() })
    }

    /// Returns the next cell in request order, or `None` after the last.
    pub(crate) async fn next(&mut self) -> Result<Option<NextCell>, ChunkFailure> {
        let frame = self.next_frame().await?;
        Ok(frame.map(|frame| frame.map(|frame| self.received(&frame))))
    }

    /// Returns the next cell if its message has already arrived.
    pub(crate) fn next_buffered(&mut self) -> Option<NextCell> {
        let frame = self.arrived.pop_front()?;
        Some(self.expected.pop_front()?.check(frame).map(|frame| self.received(&frame)))
    }

    fn received(&self, frame: &Frame) -> ReceivedCell {
        ReceivedCell { payload: frame.payload(), pinned_bytes: self.messages.pinned_bytes() }
    }

    /// Like [`Self::next`], but returns the whole frame.
    pub(crate) async fn next_frame(&mut self) -> Result<Option<Result<Frame, String>>, ChunkFailure> {
        if self.expected.is_empty() {
            return Ok(None);
        }
        while self.arrived.is_empty() {
            let message = self.connections.unless_gone(self.messages.message()).await??;
            self.arrived = message.ok_or(ChunkFailure::EndedEarly)?.cells.into();
        }
        let cell = self.expected.pop_front().zip(self.arrived.pop_front());
        Ok(cell.map(|(expected, frame)| expected.check(frame)))
    }
}

/// Merges consecutive rows of each stripe into ranges.
fn ranges(cells: &[ExpectedCell]) -> Vec<wire::CellRange> {
    let mut ranges: Vec<wire::CellRange> = Vec::new();
    for cell in cells {
        match ranges.last_mut() {
            Some(last) if last.stripe == cell.id.stripe && last.first_row + last.rows == cell.id.row => last.rows += 1,
            _ => ranges.push(wire::CellRange { stripe: cell.id.stripe, first_row: cell.id.row, rows: 1 }),
        }
    }
    ranges
}

/// Returns the id of the cell at `row` of `chunk`.
pub(crate) fn cell_id(layout: &Layout, segment: SegmentId, row: u64, chunk: usize) -> CellId {
    let position = layout.position(row);
    let chunk = u8::try_from(chunk).expect("a layout has at most 255 chunks");
    CellId { segment: *segment.as_bytes(), stripe: position.stripe, row: position.row, chunk }
}

/// Returns the request for one version of a chunk, without its ranges.
pub(crate) fn chunk_request(segment: SegmentId, chunk: usize, version: Version, token: Bytes) -> wire::GetChunkRequest {
    let (segment, chunk_index) = (segment.to_wire(), u32::try_from(chunk).expect("a layout has at most 255 chunks"));
    wire::GetChunkRequest { segment, chunk_index, version: Some(version), token, ..wire::GetChunkRequest::default() }
}

#[cfg(test)]
mod tests {
    use cairn_codec::Layout;
    use cairn_proto::ids::SegmentId;
    use cairn_proto::wire::CellRange;

    use super::{ExpectedCell, ranges};

    #[test]
    fn requested_rows_are_merged_into_ranges_per_stripe() {
        let layout = Layout::DEFAULT;
        let last = u64::from(layout.rows_per_stripe()) - 1;
        let segment = SegmentId::generate();
        let cell = |row| ExpectedCell::new(&layout, segment, row, layout.row_size_bytes(), 1);
        let cells: Vec<_> = [0, 1, 2, 5, last, last + 1].into_iter().map(cell).collect();
        let last = u32::try_from(last).unwrap();
        let range = |stripe, first_row, rows| CellRange { stripe, first_row, rows };
        assert_eq!(ranges(&cells), [range(0, 0, 3), range(0, 5, 1), range(0, last, 1), range(1, 0, 1)]);
    }
}
