//! One stream of rows to the node that relays them.

use std::sync::Arc;
use std::time::Duration;

use cairn_codec::Layout;
use cairn_proto::records::wire_layout;
use cairn_proto::transport::{PeerFailure, stalled};
use cairn_proto::{WireRefusal, wire};
use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::decision::Transfer;
use crate::connection::Connection;
use crate::node_connections::{NodeConnections, WriteTarget};
use crate::writing::target_stream::{Loan, OutgoingMessage, OutgoingStream, QueuedCell, Unconfirmed};

/// Size from which a message gets no further row, counting the code cells that the node adds.
const MESSAGE_BYTES: usize = 3 << 19;
/// A batch ends after this time without a row, so that an idle file holds no memory and no slot at the node.
const IDLE: Duration = Duration::from_millis(100);
/// The same while memory is short, because the writer may be waiting for that of this batch.
const SHORT_IDLE: Duration = Duration::from_millis(5);
/// Time without progress after which a relay is given up. That loses no chunk, so it is shorter than for a node.
const STALL_TIMEOUT: Duration = Duration::from_secs(8);

/// A full row that is to be relayed.
#[derive(Debug)]
pub(crate) struct RelayedRow {
    /// The cell of every chunk. The code cells are sent only if the relay fails.
    pub(crate) cells: Vec<QueuedCell>,
    pub(crate) code_checksums: Vec<u32>,
}

/// The results of a segment's batches so far.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct BatchResults {
    /// The time at which the nodes had stored all cells before the first batch.
    pub(super) first_began: Option<Instant>,
    /// The user bytes of the successful batches, and their duration.
    pub(super) relayed: Transfer,
    /// True once a batch has failed. The rest of the segment is then sent directly.
    pub(super) has_ended: bool,
}

/// The reason why a relay confirmed no chunk.
#[derive(Debug, thiserror::Error)]
enum RelayFailure {
    #[error("{0}")]
    Refused(WireRefusal),
    #[error(transparent)]
    Gone(#[from] PeerFailure),
    #[error("no progress for {} s", STALL_TIMEOUT.as_secs())]
    Stalled,
    #[error("the node confirmed other rows than it was sent")]
    Unconfirmed,
    #[error(transparent)]
    Task(#[from] tokio::task::JoinError),
}

/// Rows that are sent in one stream, and retained until their nodes have confirmed them.
pub(super) struct Batch {
    pub(super) connection: Arc<Connection>,
    pub(super) layout: Layout,
    pub(super) targets: Vec<WriteTarget>,
    /// The chunk whose node relays.
    pub(super) entry: usize,
    pub(super) rows: mpsc::UnboundedReceiver<RelayedRow>,
    /// Cancelled when no more rows follow.
    pub(super) closed: CancellationToken,
    pub(super) results: Arc<Mutex<BatchResults>>,
    /// The rows that were taken from `rows`.
    pub(super) retained: Vec<RelayedRow>,
}

impl Batch {
    /// Relays the rows once all chunks are lent, and returns each cell that is not confirmed to its sender.
    pub(super) async fn run(mut self, loans: Vec<oneshot::Receiver<Loan>>) {
        let loans: Vec<Option<Loan>> = join_all(loans).await.into_iter().map(Result::ok).collect();
        let is_sent = {
            let mut results = self.results.lock();
            results.first_began.get_or_insert_with(Instant::now);
            !results.has_ended && loans.iter().all(Option::is_some)
        };
        let mut stored = vec![false; loans.len()];
        if is_sent {
            for (target, loan) in self.targets.iter_mut().zip(loans.iter().flatten()) {
                target.chunk.clone_from(&loan.chunk);
            }
            stored = self.relay().await;
        }
        self.rows.close();
        while let Some(row) = self.rows.recv().await {
            self.retained.push(row);
        }
        let mut unconfirmed: Vec<_> = loans.iter().map(|_| Unconfirmed::default()).collect();
        for (chunk, cell) in self.retained.into_iter().flat_map(|row| row.cells.into_iter().enumerate()) {
            if !stored[chunk] {
                unconfirmed[chunk].cells.push(cell);
                unconfirmed[chunk].may_arrive = is_sent;
            }
        }
        for (loan, cells) in loans.into_iter().zip(unconfirmed) {
            if let Some(loan) = loan {
                // A sender that has ended counts its chunk as lost.
                let _ = loan.end.send(cells);
            }
        }
    }

    /// Sends all rows and records the result. Returns for each chunk whether its node has stored them.
    async fn relay(&mut self) -> Vec<bool> {
        let (began, mut stored) = (Instant::now(), vec![false; self.targets.len()]);
        let response = self.stream_rows().await;
        if let Ok(response) = &response {
            for (chunk, target) in self.targets.iter().enumerate() {
                stored[chunk] = chunk == self.entry || response.relayed_chunks.contains(&target.chunk.chunk_index);
            }
        }
        let mut results = self.results.lock();
        if let Some(missed) = stored.iter().position(|is_stored| !is_stored) {
            let cause = match response {
                Ok(_) => format!("{} did not store its cells", self.targets[missed].name),
                Err(failure) => failure.to_string(),
            };
            tracing::warn!(
                relay = self.targets[self.entry].name,
                cause,
                "a relay failed; the write continues directly"
            );
            results.has_ended = true;
            self.connection.write_path.record_failure(Instant::now());
        } else {
            results.relayed.bytes += (self.retained.len() * self.layout.row_size_bytes()) as u64;
            results.relayed.time += began.elapsed();
        }
        stored
    }

    /// Streams rows until the batch is closed. Succeeds only if the relaying node has stored its own cells of all rows.
    async fn stream_rows(&mut self) -> Result<wire::PutChunkResponse, RelayFailure> {
        let WriteTarget { connections: node, chunk, .. } = self.targets[self.entry].clone();
        let slot = watched(&node, Arc::clone(&node.write_streams).acquire_owned()).await?;
        let _slot = slot.expect("a node's stream semaphore is never closed");
        let ((messages, outgoing), mut client) = (mpsc::channel(1), node.bulk_writes());
        let response = cairn_proto::spawn(async move { client.put_chunk(OutgoingStream::new(outgoing)).await });
        let mut response = AbortOnDropHandle::new(response);
        let early_response = loop {
            let place = async {
                tokio::select! {
                    biased;
                    response = &mut response => Err(response),
                    Ok(place) = messages.reserve() => Ok(place),
                }
            };
            let place = match watched(&node, place).await? {
                Ok(place) => place,
                Err(response) => break Some(response),
            };
            let Some(row) = self.next_row().await else { break None };
            place.send(self.message(row));
        };
        drop(messages);
        let is_complete = early_response.is_none();
        let response = match early_response {
            Some(response) => response,
            None => watched(&node, response).await?,
        };
        let response = response?.map_err(|status| RelayFailure::Refused(status.into()))?.into_inner();
        let is_confirmed =
            is_complete && (response.stored_cells, response.attempt) == (self.retained.len() as u64, chunk.attempt);
        if is_confirmed { Ok(response) } else { Err(RelayFailure::Unconfirmed) }
    }

    /// Waits for a row. Returns `None` once the batch is closed and empty, after which the writer can add none.
    async fn next_row(&mut self) -> Option<RelayedRow> {
        let idle = if self.connection.write_budget.is_half_used() { SHORT_IDLE } else { IDLE };
        tokio::select! {
            biased;
            row = self.rows.recv() => return row,
            () = self.closed.cancelled() => {}
            () = sleep(idle) => {}
        }
        self.rows.close();
        self.rows.recv().await
    }

    /// Builds a message from `first` and the rows that wait behind it, and retains them.
    fn message(&mut self, first: RelayedRow) -> OutgoingMessage {
        let (mut request, mut memory) = (wire::PutChunkRequest::default(), Vec::new());
        if self.retained.is_empty() {
            request.relays = self.targets.iter().map(WriteTarget::as_relay).collect();
            request.target = request.relays.remove(self.entry).target;
            request.layout = Some(wire_layout(&self.layout));
        }
        let mut next = Some(first);
        while let Some(mut row) = next {
            request.cells.extend(row.cells[..self.layout.data()].iter().map(|cell| cell.frame.clone()));
            request.code_checksums.append(&mut row.code_checksums);
            for QueuedCell { queue_permit, .. } in &mut row.cells {
                // The cell leaves its queue, but keeps its share of the write budget.
                memory.extend(queue_permit.split(queue_permit.num_permits()).map(|permit| (permit, None)));
            }
            self.retained.push(row);
            let has_room = memory.len() * self.layout.cell_size_bytes() < MESSAGE_BYTES;
            next = if has_room { self.rows.try_recv().ok() } else { None };
        }
        OutgoingMessage { request, memory }
    }
}

/// Awaits one step of a relay, unless its node fails or makes no progress.
async fn watched<T>(node: &NodeConnections, step: impl Future<Output = T>) -> Result<T, RelayFailure> {
    let began = Instant::now();
    tokio::select! {
        biased;
        done = node.unless_write_fails(step) => Ok(done?),
        () = stalled(STALL_TIMEOUT, || Some(began.max(node.last_progress()))) => Err(RelayFailure::Stalled),
    }
}
