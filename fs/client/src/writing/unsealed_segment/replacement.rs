//! Replacement of nodes that fail during a write. The client rebuilds a lost chunk from the remaining ones, on a free
//! node or on a failed node that is available again. The writer waits for this only while more chunks are missing than
//! the layout allows; otherwise the writer's restorer does it in the background.
//!
//! A chunk in a crowded failure domain moves in the same way. Its old node receives all cells until the move ends.

use std::time::Duration;

use cairn_proto::ids::NodeId;
use cairn_proto::wire::metadata_client::MetadataClient;
use cairn_proto::{Backoff, Refusal, wire};
use futures_util::{StreamExt, stream};
use tokio::time::{Instant, sleep};

use super::UnsealedSegment;
use super::read_back::{self, IfUnreachable};
use super::target_state::TargetState;
use crate::error::ClientError;
use crate::master_calls::{Call, CallError, CallKind};
use crate::node_connections::{TargetFailure, WriteTarget};
use crate::outage_wait::OutageWait;
use crate::reading::ChunkHealth;
use crate::request_context::{OnOutage, waits_for_outages};
use crate::session::NodeReport;
use crate::writing::row_encoder::{EncodedCell, encode_row};
use crate::writing::target_stream::{ATTEMPTS_PER_SENDER, QueuedCell, TargetStream};

/// Maximum number of replacements that one write or seal may start. A client that loses more nodes is probably
/// disconnected itself.
const REPLACEMENTS_LIMIT: usize = 16;
/// Delay before each further replacement of a write that waits for outages.
const REPLACEMENT_PAUSE: Duration = Duration::from_secs(1);
/// Number of rows read back concurrently to fill a replacement.
pub(crate) const ROWS_READ_BACK: usize = 4;
/// Rows rebuilt in one step. A writer adds one row between two steps, so the rebuild always catches up.
const ROWS_PER_STEP: usize = 16;
/// Timeout of the request for a replacement node. It is short because the writer waits for the segment's lock
/// meanwhile.
const REQUEST_DEADLINE: Duration = cairn_proto::transport::RESPONSE_TIMEOUT;
/// Time for which no chunk of a segment is moved after a replacement has failed.
const MOVE_PAUSE: Duration = Duration::from_secs(5);
const OPERATION: &str = "replace a lost node";

/// A chunk that is being rebuilt. The old target stays in place until the new one has all cells, so nothing is
/// read back from a node that is still being filled.
#[derive(Debug)]
pub(crate) struct Replacement {
    pub(super) chunk: usize,
    pub(super) target: WriteTarget,
    pub(super) stream: TargetStream,
    /// The cells of all earlier rows are queued. The writer sends its changes of those rows to this target too.
    pub(super) next_row: u64,
}

/// The replacements that one write or seal has started.
#[derive(Debug, Default)]
pub(crate) struct ReplacementAttempts {
    started: usize,
    wait: Option<OutageWait>,
}

impl UnsealedSegment {
    /// Replaces lost nodes until no more chunks are missing than the layout allows. On failure, the error names the
    /// lost nodes and the reason why there is no replacement.
    pub(crate) async fn replace_lost_targets(&mut self, attempts: &mut ReplacementAttempts) -> Result<(), ClientError> {
        self.mark_failed_relays();
        while let Err(lost) = self.check_losses() {
            if self.replacement.is_none() {
                // No node that returns can cure a lack of space, or the loss of more than M chunks.
                let waits = waits_for_outages() && self.is_restorable() && !matches!(lost, ClientError::NoSpace { .. });
                if attempts.started >= REPLACEMENTS_LIMIT {
                    let wait = attempts.wait.get_or_insert_with(|| self.connection.masters.waits.begin());
                    if !(waits && self.connection.may_wait_for_nodes(wait, &lost)) {
                        return Err(lost);
                    }
                    sleep(REPLACEMENT_PAUSE).await;
                }
                attempts.started += 1;
                let policy = if waits { OnOutage::Wait } else { OnOutage::Fail };
                let started = policy.apply_to(self.start_urgent_replacement()).await;
                started.map_err(|error| lost.clone().without_replacement(&error))?;
            }
            self.fill_replacement(IfUnreachable::Wait).await.map_err(|error| lost.without_replacement(&error))?;
        }
        Ok(())
    }

    /// Starts a replacement, and repeats the request for it while the operation waits for nodes.
    async fn start_urgent_replacement(&mut self) -> Result<(), ClientError> {
        let (deadline, mut backoff) = (self.connection.deadline(), Backoff::for_request());
        let mut wait = self.connection.masters.waits.begin();
        loop {
            let response = self.request_node(self.node_request(None), deadline).await;
            if let Err(CallError::Refused { refusal, .. }) = &response
                && wait.continues_after(refusal)
                && backoff.wait(deadline).await
            {
                continue;
            }
            return self.start_replacement(&response.map_err(|error| error.into_client_error(OPERATION))?, None);
        }
    }

    /// Starts a replacement for a missing chunk, or for the chunk `dead`. That chunk is marked as lost only once
    /// another node is found, since a dead node may return with its cells.
    pub(super) async fn start_early_replacement(
        &mut self,
        dead: Option<usize>,
        deadline: Instant,
    ) -> Result<(), ClientError> {
        let node = self
            .request_node(self.node_request(dead), deadline)
            .await
            .map_err(|error| error.into_client_error(OPERATION))?;
        if let Some(chunk) = dead {
            self.mark_lost(chunk, TargetFailure::Dead);
        }
        self.start_replacement(&node, None)
    }

    /// Starts moving the chunk on the node `crowded`, if the masters find a better node that this client can reach.
    async fn start_move(&mut self, crowded: &[u8], deadline: Instant) -> Result<(), ClientError> {
        let is_crowded = |state: &TargetState| state.target().is_some_and(|target| target.node.to_wire() == crowded);
        let Some(chunk) = self.targets.iter().position(is_crowded) else { return Ok(()) };
        if self.moves_paused_until > Some(Instant::now()) || self.has_missing_chunk() {
            return Ok(());
        }
        let request = wire::ReplaceTargetRequest { moves_chunk: true, ..self.node_request(Some(chunk)) };
        let node = self.request_node(request, deadline).await.map_err(|error| error.into_client_error(OPERATION))?;
        if node.id.is_empty() { Ok(()) } else { self.start_replacement(&node, Some(chunk)) }
    }

    pub(super) fn has_missing_chunk(&self) -> bool {
        self.targets.iter().any(|state| state.failure().is_some())
    }

    pub(super) fn mark_lost(&mut self, chunk: usize, failure: TargetFailure) {
        if let Some(target) = self.targets[chunk].live_target().cloned() {
            tracing::warn!(segment = %self.transaction.segment, node = target.name, %failure, "lost an unsealed chunk");
            self.holders.remove(target.node);
            self.targets[chunk] = TargetState::Lost { target, failure };
            self.mark_failed_relays();
        }
    }

    /// Builds the request for a node in a failure domain apart from the live chunks other than `replaced`.
    fn node_request(&self, replaced: Option<usize>) -> wire::ReplaceTargetRequest {
        self.update_report();
        let others = self.targets.iter().enumerate().filter(|(chunk, _)| Some(*chunk) != replaced);
        let (avoid_nodes, avoid_boots) = self.connection.nodes.avoided_on_wire();
        wire::ReplaceTargetRequest {
            open: Some(self.transaction.to_wire()),
            kept_nodes: others.filter_map(|(_, state)| Some(state.live_target()?.node.to_wire())).collect(),
            avoid_nodes,
            avoid_boots,
            boots: self.used_nodes.boots(),
            moves_chunk: false,
        }
    }

    async fn request_node(
        &self,
        request: wire::ReplaceTargetRequest,
        deadline: Instant,
    ) -> Result<wire::NodeInfo, CallError> {
        let call = Call { what: OPERATION, deadline, kind: CallKind::Idempotent };
        let response = self.connection.masters.call(call, MetadataClient::REPLACE_TARGET, request).await;
        // The nodes then refuse the segment because they have revoked the session.
        if let Err(CallError::Refused { refusal: Refusal::SessionExpired { .. }, .. }) = &response {
            self.session.mark_expired();
        }
        Ok(response?.target.unwrap_or_default())
    }

    /// Assigns the chunk `moved`, or else a missing chunk, to the node that the masters chose.
    fn start_replacement(&mut self, node: &wire::NodeInfo, moved: Option<usize>) -> Result<(), ClientError> {
        let unusable = || ClientError::invalid_response("the replacement node cannot store any missing chunk");
        let id = NodeId::from_wire(&node.id).map_err(|_| unusable())?;
        let (chunk, attempt) = self.choose_chunk(id, &node.boot, moved).ok_or_else(unusable)?;
        // If the chunk relayed cells, its copies must be marked before the new target hides the loss.
        self.mark_failed_relays();
        let nodes = &self.connection.nodes;
        let target = WriteTarget::from_wire(nodes, node, chunk, self.transaction.segment, self.transaction.id)?;
        let mut target = target.ok_or_else(unusable)?;
        target.chunk.attempt = attempt;
        self.used_nodes.add(&target);
        let stream = self.start_stream(&target, Vec::new());
        self.replacement = Some(Replacement { chunk, target, stream, next_row: 0 });
        self.update_report();
        Ok(())
    }

    /// Returns the chunk to store on `node` and the attempt number to use, or `None` if the node can store none.
    fn choose_chunk(&self, node: NodeId, boot: &[u8], moved: Option<usize>) -> Option<(usize, u32)> {
        if self.targets.iter().filter_map(TargetState::live_target).any(|target| target.node == node) {
            return None;
        }
        let used = self.used_nodes.get(node);
        let needs_node =
            |chunk: &usize| moved.map_or_else(|| self.targets[*chunk].failure().is_some(), |moved| moved == *chunk);
        let has_cells = |chunk: usize| self.tallies[chunk].cells > 0;
        // A node gets its own chunk back if possible, so that it discards no other.
        let priority = |chunk: &usize| (!has_cells(*chunk), used.is_none_or(|used| used.chunk != *chunk));
        let chunk = (0..self.targets.len()).filter(needs_node).min_by_key(priority)?;
        let Some(used) = used.filter(|used| used.boot == boot) else { return Some((chunk, 0)) };
        // A higher attempt makes the node discard another chunk, and refuse delayed cells of the broken stream.
        let step = if used.chunk != chunk || has_cells(chunk) { ATTEMPTS_PER_SENDER } else { 0 };
        Some((chunk, used.attempt.checked_add(step)?))
    }

    /// Rebuilds the next rows of the replacement, and ends it when it is complete or its node is lost. Fails if the
    /// other chunks cannot be read. A call that fails or is cancelled can be repeated.
    pub(crate) async fn fill_replacement(&mut self, if_unreachable: IfUnreachable) -> Result<(), ClientError> {
        let Some(Replacement { chunk, next_row, stream, .. }) = &self.replacement else { return Ok(()) };
        let first = self.rows.first_from(*next_row);
        let rows = std::iter::successors(first, |(row, _)| self.rows.first_from(row + 1));
        let rows: Vec<(u64, usize)> = rows.take(ROWS_PER_STEP).collect();
        let Some(&(last_row, _)) = rows.last().filter(|_| stream.failure().is_none()) else {
            let is_stored = stream.flush().await;
            self.end_replacement(is_stored);
            return Ok(());
        };
        // A repeated step sends cells again. They are current, and the node stores the latest cell of each row.
        let is_queued = self.send_rebuilt_cells(*chunk, rows, stream, if_unreachable).await?;
        match &mut self.replacement {
            Some(replacement) if is_queued => replacement.next_row = last_row + 1,
            _ => self.end_replacement(false),
        }
        Ok(())
    }

    /// Rebuilds the chunk's cells of `rows` and queues them. Returns false if the target has failed.
    async fn send_rebuilt_cells(
        &self,
        chunk: usize,
        mut rows: Vec<(u64, usize)>,
        target: &TargetStream,
        if_unreachable: IfUnreachable,
    ) -> Result<bool, ClientError> {
        rows.retain(|(_, length)| self.coder.layout().cell_length(*length, chunk) > 0);
        let rebuild = |(row, length)| async move {
            read_back::read(self, row, length, if_unreachable).await.map(|data| self.encode_cell(row, &data, chunk))
        };
        let mut cells = stream::iter(rows).map(rebuild).buffered(ROWS_READ_BACK);
        while let Some(cell) = cells.next().await {
            let EncodedCell { mark, frame } = cell?;
            let length = mark.length as usize;
            let Some(queue_permit) = target.reserve(length).await else { return Ok(false) };
            let budget = self.connection.write_budget.take(length).await;
            target.send(QueuedCell { frame, queue_permit, budget: Some(budget) });
        }
        Ok(true)
    }

    fn encode_cell(&self, row: u64, data: &[u8], chunk: usize) -> EncodedCell {
        let cells = encode_row(&self.coder, self.transaction.segment, row, data);
        let cell = cells.into_iter().find(|cell| cell.chunk() == chunk);
        cell.expect("the row is long enough to have a cell in this chunk")
    }

    /// Makes the replacement the chunk's target if it stored all cells, and drops it otherwise.
    pub(super) fn end_replacement(&mut self, is_stored: bool) {
        let Some(Replacement { chunk, target, mut stream, .. }) = self.replacement.take() else { return };
        // The response to an earlier seal was lost. The next seal verifies that the node has this very chunk.
        let was_sealed = matches!(stream.failure(), Some(TargetFailure::Refused(Refusal::AlreadySealed { .. })));
        if was_sealed {
            stream = self.start_stream(&target, Vec::new());
            self.used_nodes.mark_failed(target.node, Instant::now());
        }
        if is_stored || was_sealed {
            tracing::info!(segment = %self.transaction.segment, chunk, node = target.name, "restored an unsealed chunk");
            // The new node relays nothing, so the copies that the old one supplied must be restored.
            if let Some(old) = self.targets[chunk].live_target().cloned() {
                self.targets[chunk] = TargetState::Lost { target: old, failure: TargetFailure::NotPlaced };
            }
            self.mark_failed_relays();
            self.holders.insert(&target);
            self.granted_bytes[chunk] = 0;
            let has_cells = self.tallies[chunk].cells > 0;
            self.targets[chunk] =
                if has_cells { TargetState::Started(target, stream) } else { TargetState::Unstarted(target) };
        } else {
            self.moves_paused_until = Some(Instant::now() + MOVE_PAUSE);
            if target.chunk.attempt > 0 {
                self.used_nodes.mark_failed(target.node, Instant::now());
            }
        }
        self.update_report();
    }

    /// Returns whether the lost chunks can be rebuilt.
    pub(crate) fn is_restorable(&self) -> bool {
        let is_gone = |chunk: &usize| self.tallies[*chunk].cells > 0 && self.health(*chunk) == ChunkHealth::Gone;
        let layout = self.coder.layout();
        self.copies.is_some() || (0..layout.chunks()).filter(is_gone).count() <= layout.chunks() - layout.data()
    }

    /// Updates the nodes that heartbeats report.
    pub(super) fn update_report(&self) {
        let filling = self.replacement.as_ref().map(|replacement| replacement.target.node);
        let nodes = self.used_nodes.roles(&self.targets, filling, Instant::now());
        let chunks = if self.is_restorable() { self.targets.len() } else { 0 };
        *self.transaction.report.lock() = NodeReport { nodes, chunks };
        self.report_sent_bytes();
    }

    /// Checks the chunks of restarted nodes, and starts a replacement or a move if a node is free.
    pub(crate) async fn apply_heartbeat(&mut self, degraded: &wire::DegradedSegment) -> Result<(), ClientError> {
        self.follow_restarts(&degraded.ended_boots).await;
        if self.replacement.as_ref().is_some_and(|new| self.used_nodes.has_boot(&new.target, &degraded.ended_boots)) {
            self.end_replacement(false);
        }
        self.mark_failed_relays();
        self.update_report();
        if self.replacement.is_some() || !self.is_restorable() {
            return Ok(());
        }
        let deadline = Instant::now() + REQUEST_DEADLINE;
        if !degraded.crowded_node.is_empty() {
            return self.start_move(&degraded.crowded_node, deadline).await;
        }
        if !degraded.has_free_node {
            return Ok(());
        }
        if self.has_missing_chunk() {
            return self.start_early_replacement(None, deadline).await;
        }
        // Replace a dead node only if the segment is complete, and only one at a time, because several may return
        // together.
        let is_dead = |target: &WriteTarget| self.used_nodes.has_boot(target, &degraded.dead_boots);
        match self.targets.iter().position(|state| state.target().is_some_and(is_dead)) {
            Some(dead) if self.coder.layout().chunks() > self.coder.layout().data() => {
                self.start_early_replacement(Some(dead), deadline).await
            }
            Some(_) | None => Ok(()),
        }
    }
}
