//! Fetches cells of one chunk from its node and reports each as it arrives.

use std::collections::VecDeque;
use std::sync::Arc;

use cairn_proto::wire;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::time::{Instant, timeout};

use crate::node_connections::{
    ChunkFailure, ChunkStream, ExpectedCell, LatencyEstimate, NextCell, NodeConnections, ReceivedCell,
};

/// Progress or failure of a cell request.
#[derive(Debug)]
pub(crate) enum CellEvent {
    Arrived {
        row: u64,
        chunk: usize,
        cell: ReceivedCell,
    },
    Damaged {
        row: u64,
        chunk: usize,
        why: String,
    },
    /// The remaining cells are overdue.
    Late {
        rows: Vec<u64>,
        chunk: usize,
    },
    /// The request failed, and the remaining cells will not arrive.
    Broken {
        rows: Vec<u64>,
        chunk: usize,
        failure: ChunkFailure,
    },
}

/// One request for cells of a chunk.
pub(crate) struct CellRequest {
    chunk: usize,
    latency: Arc<LatencyEstimate>,
    /// Blob rows whose cells have not arrived, in request order.
    left: VecDeque<u64>,
    state: RequestState,
    /// Whether the next cell has already been reported as late.
    reported_late: bool,
}

enum RequestState {
    /// The response has not started. The request is sent at the first poll.
    Opening(BoxFuture<'static, Result<ChunkStream, ChunkFailure>>),
    Open(ChunkStream),
}

impl CellRequest {
    /// Creates a request. `rows` are the blob rows of the `expected` cells. The ranges of `request` are filled in
    /// later.
    pub(crate) fn new(
        connections: Arc<NodeConnections>,
        request: wire::GetChunkRequest,
        chunk: usize,
        rows: Vec<u64>,
        expected: Vec<ExpectedCell>,
    ) -> Self {
        let latency = Arc::clone(&connections.latency);
        let usual = Arc::clone(&latency);
        let opening = async move {
            let requested = Instant::now();
            let stream = ChunkStream::open(connections, request, expected).await?;
            usual.record(requested.elapsed());
            Ok(stream)
        };
        Self { chunk, latency, left: rows.into(), state: RequestState::Opening(opening.boxed()), reported_late: false }
    }

    /// Returns the event of a cell whose message has already arrived.
    pub(crate) fn next_buffered(&mut self) -> Option<CellEvent> {
        let RequestState::Open(stream) = &mut self.state else { return None };
        let cell = stream.next_buffered()?;
        self.event_of(cell)
    }

    fn event_of(&mut self, cell: NextCell) -> Option<CellEvent> {
        let (row, chunk) = (self.left.pop_front()?, self.chunk);
        Some(match cell {
            Ok(cell) => CellEvent::Arrived { row, chunk, cell },
            Err(why) => CellEvent::Damaged { row, chunk, why },
        })
    }

    /// Returns the next event, or `None` once every row has arrived or failed. Cancel safe.
    pub(crate) async fn next(&mut self) -> Option<CellEvent> {
        if self.left.is_empty() {
            return None;
        }
        let chunk = self.chunk;
        let in_time = if self.reported_late {
            Some(self.state.next_cell().await)
        } else {
            timeout(self.latency.hedge_delay(), self.state.next_cell()).await.ok()
        };
        self.reported_late = in_time.is_none();
        let Some(cell) = in_time else {
            return Some(CellEvent::Late { rows: self.left.iter().copied().collect(), chunk });
        };
        Some(match cell {
            Ok(cell) => self.event_of(cell)?,
            Err(failure) => CellEvent::Broken { rows: std::mem::take(&mut self.left).into(), chunk, failure },
        })
    }
}

impl RequestState {
    /// Returns the next cell. Cancel safe.
    async fn next_cell(&mut self) -> Result<NextCell, ChunkFailure> {
        loop {
            match self {
                Self::Opening(opening) => {
                    let stream = opening.await?;
                    *self = Self::Open(stream);
                }
                Self::Open(stream) => return stream.next().await?.ok_or(ChunkFailure::EndedEarly),
            }
        }
    }
}
