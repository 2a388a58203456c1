use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_proto::records::Chunk;
use cairn_proto::{Backoff, WireRefusal, wire};
use tokio::sync::mpsc::error::TryRecvError;
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot};
use tokio::time::{Instant, sleep_until};
use tokio_util::task::AbortOnDropHandle;
use tonic::{Response, Status};

use super::chunk_holders::ChunkHolders;
use super::loan::{Loan, Unconfirmed};
use super::queued_cells::{ATTEMPTS_PER_SENDER, OutgoingMessage, OutgoingStream, QueuedCell, UnacknowledgedCells};
use super::resending::ResendPolicy;
use crate::connection::Connection;
use crate::node_connections::{TargetFailure, WriteTarget};
use crate::responses::describe_status;

/// Maximum bytes of cells in one stream message.
pub(super) const MESSAGE_BYTES: usize = 512 << 10;
/// An open stream waits for this many bytes, because each message costs its node several thread switches.
const GATHERED_BYTES: usize = 448 << 10;
/// Fewer bytes are sent after this delay. It is short, because other writers may wait for their write budget.
const GATHER_DELAY: Duration = Duration::from_millis(5);
/// Cells are buffered up to this size, so that a small blob is sent in one request together with its seal.
const HELD_BYTES: usize = 512 << 10;
/// Cells are sent after this delay even without a seal, to release the write budget.
const LINGER: Duration = Duration::from_millis(50);
/// A cell of this size restarts that delay. On a busy client, even a small blob takes longer to write.
const LARGE_CELL_BYTES: usize = 64 << 10;
/// A stream is closed after this much idle time, so that idle files hold no streams.
const IDLE: Duration = Duration::from_millis(100);
/// While all streams to a node are in use, each is closed at this age, so that long writes do not starve other files.
const TURN: Duration = Duration::from_secs(1);
/// Time for which a seal is retried after a connection error. The node may already have applied it.
const SEAL_RETRY_PERIOD: Duration = Duration::from_secs(3);
/// A seal request with more cell bytes than this uses the bulk connection.
const SMALL_SEAL_BYTES: usize = 64 << 10;

const _: () = assert!(HELD_BYTES <= 1 << 20, "the buffered cells must fit in one seal request");

/// The read tokens from a seal. Either may be empty.
#[derive(Debug)]
pub(crate) struct SealTokens {
    /// Valid on all nodes, until the masters invalidate it.
    pub(crate) segment: Bytes,
    /// Valid on the node of this chunk, until that node restarts.
    pub(crate) writer: Bytes,
}

/// Command from the writer to the sender task of one target.
#[derive(Debug)]
pub(crate) enum SenderCommand {
    Cell(QueuedCell),
    /// Completes when the node has stored all earlier cells.
    Flush(oneshot::Sender<()>),
    /// Lends the chunk once the node has stored all earlier cells. Later commands wait for the end of the loan.
    Lend(oneshot::Sender<Loan>),
    /// Completes with the chunk's read tokens once the chunk is durable and matches `expected`.
    Seal {
        expected: Chunk,
        /// The encoded commit request, which the node stores with the chunk.
        commit: Bytes,
        done: oneshot::Sender<SealTokens>,
    },
}

/// Sends the cells of one chunk to its node. It buffers a few cells, streams larger amounts, and sends the rest with
/// the seal.
///
/// A new stream starts only after the node has acknowledged the previous one, so a rewritten row always arrives after
/// its earlier version. Requests have no timeout; they fail when the failure detector declares the node dead.
pub(crate) struct TargetSender {
    target: WriteTarget,
    relays: Vec<wire::RelayTarget>,
    connection: Arc<Connection>,
    holders: Arc<ChunkHolders>,
    /// `None` if the client does not resend cells, or once the target is lost.
    resending: Option<ResendPolicy>,
    /// Whether the last stream was ended only to get its cells acknowledged, so that more cells are likely to follow.
    is_between_streams: bool,

    commands: mpsc::UnboundedReceiver<SenderCommand>,
    pending: VecDeque<QueuedCell>,
    pending_bytes: usize,
    stream: Option<OpenStream>,
    unacknowledged: UnacknowledgedCells,
    idle_since: Instant,
}

struct OpenStream {
    messages: mpsc::Sender<OutgoingMessage>,
    response: AbortOnDropHandle<Result<Response<wire::PutChunkResponse>, Status>>,
    sent_cells: u64,
    opened: Instant,
    _slot: OwnedSemaphorePermit,
}

impl TargetSender {
    pub(crate) fn new(
        target: WriteTarget,
        relays: Vec<wire::RelayTarget>,
        connection: Arc<Connection>,
        holders: Arc<ChunkHolders>,
        commands: mpsc::UnboundedReceiver<SenderCommand>,
    ) -> Self {
        Self {
            target,
            relays,
            resending: connection.keeps_open_files().then(ResendPolicy::default),
            connection,
            holders,
            is_between_streams: false,
            commands,
            pending: VecDeque::new(),
            pending_bytes: 0,
            stream: None,
            unacknowledged: UnacknowledgedCells::default(),
            idle_since: Instant::now(),
        }
    }

    /// Runs until the writer is dropped or the target fails.
    pub(crate) async fn run(mut self) -> Result<(), TargetFailure> {
        let result = loop {
            match self.serve().await {
                Err(cause) if self.prepare_resend(&cause).await => {}
                result => break result,
            }
        };
        if let Err(cause) = &result {
            let node = self.target.node;
            self.holders.remove(node);
            tracing::warn!(%node, name = self.target.name, %cause, "node failed during a write");
            if cause.is_node_failure() {
                self.target.mark_unreachable(&self.connection.nodes);
            } else if cause.is_full() {
                self.connection.nodes.refusing_writes.add(node, Instant::now());
            }
        }
        result
    }

    /// Queues the cells of a failed stream again under the next attempt. Returns false if the target is lost.
    async fn prepare_resend(&mut self, cause: &TargetFailure) -> bool {
        self.stream = None;
        let Some((mut policy, attempt)) = self.resending.take().zip(self.next_attempt()) else { return false };
        let UnacknowledgedCells { cells, first_sent, .. } = std::mem::take(&mut self.unacknowledged);
        let since = first_sent.unwrap_or(self.idle_since);
        if !policy.wait_to_resend(cause, since, &self.target, &self.holders, &self.connection).await {
            return false;
        }
        self.resending = Some(policy);
        tracing::debug!(node = self.target.name, %cause, "resending the cells of a broken stream");
        self.target.chunk.attempt = attempt;
        for cell in cells.into_iter().rev() {
            self.pending_bytes += cell.frame.len();
            self.pending.push_front(cell);
        }
        true
    }

    /// Returns the attempt for cells that are sent again, or `None` if this sender has used up its range.
    fn next_attempt(&self) -> Option<u32> {
        Some(self.target.chunk.attempt.wrapping_add(1)).filter(|attempt| !attempt.is_multiple_of(ATTEMPTS_PER_SENDER))
    }

    /// Lends the chunk, and queues the cells that the borrower could not deliver.
    async fn lend(&mut self, lent: oneshot::Sender<Loan>) -> Result<(), TargetFailure> {
        self.drain().await?;
        let lost = || TargetFailure::InvalidResponse("relayed cells were neither stored nor sent again".to_owned());
        let (end, ended) = oneshot::channel();
        lent.send(Loan { chunk: self.target.chunk.clone(), end }).map_err(|_| lost())?;
        let Unconfirmed { cells, may_arrive } = ended.await.map_err(|_| lost())?;
        if may_arrive {
            self.target.chunk.attempt = self.next_attempt().ok_or_else(lost)?;
        }
        self.pending_bytes += cells.iter().map(|cell| cell.frame.len()).sum::<usize>();
        self.pending.extend(cells);
        self.idle_since = Instant::now();
        Ok(())
    }

    fn reset_resending(&mut self) {
        if let Some(policy) = &mut self.resending {
            *policy = ResendPolicy::default();
        }
    }

    async fn serve(&mut self) -> Result<(), TargetFailure> {
        loop {
            while self.pending_bytes < MESSAGE_BYTES {
                match self.commands.try_recv() {
                    Ok(command) => self.handle(command).await?,
                    Err(TryRecvError::Empty) => break,
                    Err(TryRecvError::Disconnected) => return Ok(()),
                }
            }
            if self.is_message_due() {
                self.send_message().await?;
                self.is_between_streams = self.unacknowledged.are_due(&self.connection.write_budget);
                if self.is_between_streams || self.has_had_its_turn() {
                    self.end_stream().await?;
                }
            } else if self.pending_bytes >= HELD_BYTES {
                self.open_stream().await?;
            } else if !self.wait().await? {
                return Ok(());
            }
        }
    }

    fn is_message_due(&self) -> bool {
        let is_gathered = self.pending_bytes >= GATHERED_BYTES || self.idle_since.elapsed() >= GATHER_DELAY;
        self.stream.is_some() && !self.pending.is_empty() && is_gathered
    }

    fn has_had_its_turn(&self) -> bool {
        let is_old = self.stream.as_ref().is_some_and(|stream| stream.opened.elapsed() >= TURN);
        is_old && self.target.connections.write_streams.available_permits() == 0
    }

    /// Waits for a command, or until the cells or the stream have waited long enough.
    /// Returns false if the writer was dropped.
    async fn wait(&mut self) -> Result<bool, TargetFailure> {
        let delay = match self.stream {
            None if self.is_between_streams => GATHER_DELAY,
            None => LINGER,
            Some(_) if self.pending.is_empty() => IDLE,
            Some(_) => GATHER_DELAY,
        };
        let limited = self.stream.is_some() || !self.pending.is_empty();
        tokio::select! {
            biased;
            command = self.commands.recv() => match command {
                Some(command) => self.handle(command).await?,
                None => return Ok(false),
            },
            failure = early_response(&mut self.stream) => return Err(failure),
            () = sleep_until(self.idle_since + delay), if limited => match self.stream {
                None => self.open_stream().await?,
                Some(_) if self.pending.is_empty() => self.end_stream().await?,
                Some(_) => {}
            },
        }
        Ok(true)
    }

    async fn handle(&mut self, command: SenderCommand) -> Result<(), TargetFailure> {
        match command {
            SenderCommand::Cell(cell) => {
                if self.pending.is_empty() || cell.frame.len() >= LARGE_CELL_BYTES {
                    self.idle_since = Instant::now();
                }
                self.pending_bytes += cell.frame.len();
                self.pending.push_back(cell);
            }
            SenderCommand::Flush(done) => {
                self.drain().await?;
                // The writer may have stopped waiting.
                let _ = done.send(());
            }
            SenderCommand::Lend(lent) => Box::pin(self.lend(lent)).await?,
            SenderCommand::Seal { expected, commit, done } => {
                if self.stream.is_some() || self.pending_bytes > HELD_BYTES {
                    self.drain().await?;
                }
                let tokens = loop {
                    match self.seal(&expected, commit.clone()).await {
                        Err(cause) if self.prepare_resend(&cause).await => {}
                        result => break result?,
                    }
                };
                // The writer may have stopped waiting.
                let _ = done.send(tokens);
            }
        }
        Ok(())
    }

    /// Sends all pending cells and waits until the node has stored them.
    async fn drain(&mut self) -> Result<(), TargetFailure> {
        loop {
            match self.drain_once().await {
                Err(cause) if self.prepare_resend(&cause).await => {}
                result => return result,
            }
        }
    }

    async fn drain_once(&mut self) -> Result<(), TargetFailure> {
        while !self.pending.is_empty() {
            if self.stream.is_none() {
                self.open_stream().await?;
            }
            self.send_message().await?;
        }
        self.end_stream().await
    }

    async fn open_stream(&mut self) -> Result<(), TargetFailure> {
        let slots = Arc::clone(&self.target.connections.write_streams);
        let slot = self.target.connections.unless_write_fails(slots.acquire_owned()).await?;
        let slot = slot.expect("a node's stream semaphore is never closed");
        let (messages, outgoing) = mpsc::channel(1);
        let mut client = self.target.connections.bulk_writes();
        let response = cairn_proto::spawn(async move { client.put_chunk(OutgoingStream::new(outgoing)).await });
        let response = AbortOnDropHandle::new(response);
        self.stream = Some(OpenStream { messages, response, sent_cells: 0, opened: Instant::now(), _slot: slot });
        Ok(())
    }

    /// Sends the oldest pending cells as one message, as soon as the stream has capacity.
    async fn send_message(&mut self) -> Result<(), TargetFailure> {
        let Some(stream) = self.stream.as_mut() else { return Ok(()) };
        let place = async {
            tokio::select! {
                biased;
                response = &mut stream.response => Err(failure_of(response)),
                Ok(place) = stream.messages.reserve() => Ok(place),
            }
        };
        let place = self.target.connections.unless_write_fails(place).await??;
        let is_first = stream.sent_cells == 0;
        let target = is_first.then(|| self.target.chunk.clone());
        let relays = if is_first { self.relays.clone() } else { Vec::new() };
        let (mut cells, mut memory, mut bytes) = (Vec::new(), Vec::new(), 0);
        while let Some(cell) = self.pending.front() {
            if !cells.is_empty() && bytes + cell.frame.len() > MESSAGE_BYTES {
                break;
            }
            bytes += cell.frame.len();
            let Some(mut cell) = self.pending.pop_front() else { break };
            if self.resending.is_some() {
                self.unacknowledged.add(&mut cell);
            }
            memory.push((cell.queue_permit, cell.budget));
            cells.push(cell.frame);
        }
        stream.sent_cells += cells.len() as u64;
        let request = wire::PutChunkRequest { target, cells, relays, ..wire::PutChunkRequest::default() };
        place.send(OutgoingMessage { request, memory });
        self.pending_bytes -= bytes;
        self.idle_since = Instant::now();
        Ok(())
    }

    async fn end_stream(&mut self) -> Result<(), TargetFailure> {
        let Some(stream) = self.stream.take() else { return Ok(()) };
        let OpenStream { messages, response, sent_cells, _slot, .. } = stream;
        drop(messages);
        match self.target.connections.unless_write_fails(response).await? {
            Ok(Ok(response)) if response.get_ref().attempt != self.target.chunk.attempt => Err(
                TargetFailure::InvalidResponse("the response has another attempt number than the request".to_owned()),
            ),
            Ok(Ok(response)) if response.get_ref().stored_cells == sent_cells => {
                self.unacknowledged = UnacknowledgedCells::default();
                self.reset_resending();
                Ok(())
            }
            Ok(Ok(response)) => {
                let stored = response.get_ref().stored_cells;
                Err(TargetFailure::InvalidResponse(format!("the node stored {stored} of {sent_cells} cells")))
            }
            failed => Err(failure_of(failed)),
        }
    }

    /// Seals the chunk and returns its read tokens. Sealing is idempotent, so connection errors are retried.
    async fn seal(&mut self, expected: &Chunk, commit: Bytes) -> Result<SealTokens, TargetFailure> {
        let cells: Vec<Bytes> = self.pending.iter().map(|cell| cell.frame.clone()).collect();
        let request = wire::SealBlobRequest {
            target: Some(self.target.chunk.clone()),
            relays: if cells.is_empty() { Vec::new() } else { self.relays.clone() },
            cells,
            expected: Some(wire::Chunk::from(expected)),
            commit,
        };
        let is_small = self.pending_bytes <= SMALL_SEAL_BYTES;
        let connections = &self.target.connections;
        let mut node = if is_small { connections.small() } else { connections.bulk_writes() };
        let (mut backoff, mut end) = (Backoff::for_request(), None);
        loop {
            let cause = match connections.unless_write_fails(node.seal_blob(request.clone())).await? {
                Ok(response) => {
                    let wire::SealBlobResponse { chunk, token, writer_token } = response.into_inner();
                    check_seal(chunk, expected)?;
                    self.connection.nodes.unreachable.remove(&self.target.node);
                    self.reset_resending();
                    self.pending.clear();
                    self.pending_bytes = 0;
                    return Ok(SealTokens { segment: token, writer: writer_token });
                }
                Err(status) => failure_of_status(status),
            };
            let end = *end.get_or_insert_with(|| Instant::now() + SEAL_RETRY_PERIOD);
            if !matches!(cause, TargetFailure::Transport(_)) || !backoff.wait(end).await {
                return Err(cause);
            }
            if let Some(policy) = &mut self.resending {
                policy.was_retried = true;
            }
        }
    }
}

fn check_seal(response: Option<wire::Chunk>, expected: &Chunk) -> Result<(), TargetFailure> {
    let chunk = response.ok_or_else(|| TargetFailure::InvalidResponse("the seal response has no chunk".to_owned()))?;
    let sealed = Chunk::try_from(chunk).map_err(|error| TargetFailure::InvalidResponse(error.to_string()))?;
    if sealed == *expected {
        return Ok(());
    }
    let (cells, length) = (sealed.cells, sealed.length_bytes);
    Err(TargetFailure::InvalidResponse(format!(
        "the sealed chunk (cells: {cells}, bytes: {length}) differs from the chunk sent (cells: {}, bytes: {})",
        expected.cells, expected.length_bytes
    )))
}

/// Waits for a response on a stream that is still open. A node responds early only to report an error.
async fn early_response(stream: &mut Option<OpenStream>) -> TargetFailure {
    match stream {
        Some(stream) => failure_of((&mut stream.response).await),
        None => std::future::pending().await,
    }
}

fn failure_of(
    response: Result<Result<Response<wire::PutChunkResponse>, Status>, tokio::task::JoinError>,
) -> TargetFailure {
    match response {
        Ok(Ok(_)) => TargetFailure::InvalidResponse("the node responded before the end of the stream".to_owned()),
        Ok(Err(status)) => failure_of_status(status),
        Err(error) => TargetFailure::Transport(error.to_string()),
    }
}

fn failure_of_status(status: Status) -> TargetFailure {
    match WireRefusal::from(status) {
        WireRefusal::Refused(refusal) => TargetFailure::Refused(refusal),
        WireRefusal::Transport(status) => TargetFailure::Transport(describe_status(&status)),
    }
}
