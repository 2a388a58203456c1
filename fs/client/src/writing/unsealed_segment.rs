//! The state of a segment between its opening and its seal.

mod grants;
pub(super) mod read_back;
mod replacement;
mod restarts;
mod routing;
mod row_copies;
mod sent_rows;
mod target_state;

pub(crate) use grants::SpaceNeed;
pub(crate) use replacement::ROWS_READ_BACK;

use std::num::NonZeroUsize;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::{Bytes, BytesMut};
use cairn_codec::{CellMark, Coder, Tally};
use cairn_proto::records::{Chunk, ChunkPlace, INLINE_DATA_LIMIT_BYTES, InlineData, Segment, wire_layout};
use cairn_proto::wire;
use futures_util::future::{join_all, poll_immediate};
use lru::LruCache;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

use self::replacement::{Replacement, ReplacementAttempts};
use self::row_copies::RowCopies;
use self::sent_rows::SentRows;
use self::target_state::{TargetState, UsedNodes};
use super::row_encoder::encode_row;
use super::row_relay::RowRelay;
use super::target_stream::{ChunkHolders, TargetStream};
use crate::commit::CommitCopy;
use crate::connection::Connection;
use crate::error::ClientError;
use crate::node_connections::{PlannedTarget, TargetFailure, WriteTarget};
use crate::reading::{ChunkHealth, SlicePolicy};
use crate::session::{ClientSession, OpenTransaction};

/// The free space without which a node starts no chunk.
const NEW_CHUNK_BYTES: u64 = 1 << 20;
/// Maximum size of a chunk whose cells wait for an expected seal without a task.
const SHORT_CHUNK_BYTES: u64 = 64 << 10;
/// Number of recent rows whose checksums are remembered, so that rewriting them needs no read.
const REMEMBERED_ROWS: NonZeroUsize = NonZeroUsize::new(64).expect("not 0");

/// The write targets, written rows and chunk totals of an open segment.
pub(crate) struct UnsealedSegment {
    pub(crate) connection: Arc<Connection>,
    pub(crate) session: Arc<ClientSession>,
    pub(crate) transaction: Arc<OpenTransaction>,
    pub(crate) coder: Coder,
    pub(crate) targets: Vec<TargetState>,
    /// Exists from the first full row on. It is dropped after `targets`, whose senders may be waiting for it.
    relay: Option<Box<RowRelay>>,
    pub(crate) tallies: Vec<Tally>,
    pub(crate) rows: SentRows,
    /// All of `rows`, or `None` once one did not fit.
    copies: Option<RowCopies>,
    holders: Arc<ChunkHolders>,
    pub(crate) has_rewritten_rows: bool,
    pub(crate) used_nodes: UsedNodes,
    /// The chunk that is being rebuilt or moved.
    pub(crate) replacement: Option<Replacement>,
    /// No chunk is moved before this time, because the last move failed.
    moves_paused_until: Option<Instant>,
    pub(crate) remembered: LruCache<u64, Vec<CellMark>>,
    slices: SlicePolicy,
    /// Row 0, held back while it is the only row and small enough to be stored inline.
    pub(crate) unsent: Option<Bytes>,
    /// Maximum length of `unsent`.
    pub(crate) inline_limit_bytes: usize,
    /// The rest of the space that the node of each chunk has granted.
    granted_bytes: Vec<u64>,
    /// The number of rows that the writer has accepted for this segment and not sent. Renewed grants still cover them.
    pub(super) promised_rows: u64,
    /// The time at which all grants were last renewed.
    grants_renewed_at: Instant,
    /// False once the write has continued in another segment.
    is_growing: bool,
    /// Whether the seal follows the next rows immediately.
    pub(super) expects_seal: bool,
}

impl std::fmt::Debug for UnsealedSegment {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("UnsealedSegment").field("transaction", &self.transaction).finish_non_exhaustive()
    }
}

/// The queue space for one cell, for each of the streams that [`UnsealedSegment::streams`] returns.
type QueuePermits = [Option<OwnedSemaphorePermit>; 2];

/// A chunk that has cells but no live node.
#[derive(Debug)]
pub(crate) struct Loss {
    pub(crate) name: String,
    pub(crate) failure: TargetFailure,
}

impl UnsealedSegment {
    pub(crate) fn new(
        connection: Arc<Connection>,
        session: Arc<ClientSession>,
        transaction: Arc<OpenTransaction>,
        coder: Coder,
        targets: Vec<Option<PlannedTarget>>,
    ) -> Self {
        let layout = *coder.layout();
        let copies = connection.keeps_open_files().then(RowCopies::default);
        let direct = targets.iter().flatten().filter(|planned| planned.via_chunk.is_none());
        let direct = direct.map(|planned| planned.target.clone()).collect();
        let holders = Arc::new(ChunkHolders::new(layout.data(), direct, copies.is_some()));
        let targets: Vec<_> =
            targets.into_iter().map(|planned| planned.map_or(TargetState::Hole, TargetState::from)).collect();
        let tallies = vec![Tally::EMPTY; layout.chunks()];
        let (rows, remembered) = (SentRows::new(layout), LruCache::new(REMEMBERED_ROWS));
        let used_nodes = UsedNodes::of(&targets);
        let inline_limit_bytes = connection.options.kept_contents_bytes.min(INLINE_DATA_LIMIT_BYTES);
        let unsealed = Self {
            connection,
            session,
            transaction,
            coder,
            targets,
            relay: None,
            tallies,
            rows,
            copies,
            holders,
            has_rewritten_rows: false,
            used_nodes,
            replacement: None,
            moves_paused_until: None,
            remembered,
            slices: SlicePolicy::default(),
            unsent: None,
            inline_limit_bytes,
            granted_bytes: vec![0; layout.chunks()],
            promised_rows: 0,
            grants_renewed_at: Instant::now(),
            is_growing: true,
            expects_seal: false,
        };
        unsealed.update_report();
        unsealed
    }

    /// Fails if more chunks are missing than the layout allows.
    pub(crate) fn check_losses(&self) -> Result<(), ClientError> {
        let losses = self.losses();
        if losses.len() <= self.coder.layout().most_holes() {
            return Ok(());
        }
        let describe = |loss: &Loss| format!("{} ({})", loss.name, loss.failure);
        let failures = losses.iter().map(describe).collect::<Vec<_>>().join(", ");
        let unplaced = losses.iter().filter(|loss| matches!(loss.failure, TargetFailure::NotPlaced)).count();
        let is_full = |loss: &&Loss| match &loss.failure {
            TargetFailure::RelayLost(relay) => losses.iter().any(|it| it.name == *relay && it.failure.is_full()),
            failure => failure.is_full(),
        };
        let full = losses.iter().filter(is_full).count();
        Err(if full > 0 && full + unplaced == losses.len() {
            ClientError::NoSpace { why: self.transaction.full_pool.lock().clone().unwrap_or(failures) }
        } else {
            let layout = self.coder.layout().to_string();
            ClientError::TargetsLost { segment: self.transaction.segment, layout, failures }
        })
    }

    pub(crate) fn losses(&self) -> Vec<Loss> {
        let chunks = self.targets.iter().zip(&self.tallies).enumerate();
        let with_cells = chunks.filter(|(_, (_, tally))| tally.cells > 0);
        let loss = |(chunk, (state, _)): (usize, (&TargetState, _))| {
            let name = state.target().map_or_else(|| format!("chunk {chunk}"), |target| target.name.clone());
            Some(Loss { name, failure: state.failure()? })
        };
        with_cells.filter_map(loss).collect()
    }

    /// Returns the targets to which the node of `chunk` relays its cells.
    pub(crate) fn relays_of(&self, chunk: usize) -> Vec<wire::RelayTarget> {
        let relayed = |state: &TargetState| match state {
            TargetState::Relayed { target, via_chunk } if *via_chunk == chunk => Some(target.as_relay()),
            _ => None,
        };
        self.targets.iter().filter_map(relayed).collect()
    }

    /// Switches relayed chunks to direct streams, for their seal. Returns whether there were any.
    pub(crate) fn start_relayed(&mut self) -> bool {
        let mut some = false;
        for chunk in 0..self.targets.len() {
            if let TargetState::Relayed { target, .. } = &self.targets[chunk] {
                self.targets[chunk] = TargetState::Started(target.clone(), self.new_stream(target, Vec::new()));
                some = true;
            }
        }
        some
    }

    /// Marks a chunk as lost if its relay node has failed, because some of its cells may not have arrived.
    pub(crate) fn mark_failed_relays(&mut self) {
        let lost_entry = |via_chunk: usize| {
            let entry = &self.targets[via_chunk];
            entry.failure().map(|_| entry.target().map_or_default(|target| target.name.clone()))
        };
        let entry_of = |state: &TargetState| match state {
            TargetState::Relayed { via_chunk, .. } => lost_entry(*via_chunk),
            _ => None,
        };
        let entries: Vec<Option<String>> = self.targets.iter().map(entry_of).collect();
        for (state, entry) in self.targets.iter_mut().zip(entries) {
            if let (TargetState::Relayed { target, .. }, Some(entry)) = (&*state, entry) {
                *state = TargetState::RelayFailed { target: target.clone(), entry };
            }
        }
    }

    /// Stops sending and aborts the transaction at the masters.
    pub(crate) async fn abort(&mut self) {
        self.targets.clear();
        (self.replacement, self.copies, self.relay) = (None, None, None);
        self.connection.abort_transaction(&self.session, self.transaction.id).await;
    }

    /// Rates a chunk as a source of cells.
    fn health(&self, chunk: usize) -> ChunkHealth {
        let rate = |target: &WriteTarget| {
            let has_failed = self.connection.nodes.unreachable.contains(&target.node, Instant::now());
            if has_failed { ChunkHealth::RecentlyFailed } else { ChunkHealth::Good { distance: 0 } }
        };
        match &self.targets[chunk] {
            TargetState::Started(target, stream) if stream.failure().is_none() => rate(target),
            TargetState::Sealed { target, .. } => rate(target),
            // A relayed cell may not have arrived. One that did is current, unless its row was written again.
            TargetState::Relayed { .. } | TargetState::RelayFailed { .. } if !self.has_rewritten_rows => {
                ChunkHealth::RecentlyFailed
            }
            TargetState::Started(..)
            | TargetState::Unstarted(_)
            | TargetState::Relayed { .. }
            | TargetState::RelayFailed { .. }
            | TargetState::Lost { .. }
            | TargetState::Hole => ChunkHealth::Gone,
        }
    }

    /// Writes a row. A first row that is small enough to be inline is held back until it grows or another row is
    /// written.
    pub(super) async fn write_row(&mut self, row: u64, mut data: Bytes) -> Result<(), ClientError> {
        let layout = *self.coder.layout();
        let last_row = layout.row_count(layout.largest_length_bytes());
        if data.is_empty() || data.len() > layout.row_size_bytes() || row >= last_row {
            let why = format!("row {row} with {} bytes does not fit a segment of layout {layout}", data.len());
            return Err(ClientError::InvalidRequest { why });
        }
        self.transaction.has_rows.store(true, Ordering::Relaxed);
        if row == 0 && self.rows.is_empty() {
            data = pad_with_zeros(data, self.unsent.as_ref().map_or(0, Bytes::len));
            if data.len() <= self.inline_limit_bytes {
                self.unsent = Some(data);
                return Ok(());
            }
        } else if let Some(first) = self.unsent.clone() {
            self.send_row(0, first).await?;
        }
        self.send_row(row, data).await?;
        self.unsent = None;
        Ok(())
    }

    async fn send_row(&mut self, row: u64, data: Bytes) -> Result<(), ClientError> {
        let old_length = self.rows.length(row);
        let replaced = match old_length {
            Some(length) => self.marks(row, length).await?,
            None => Vec::new(),
        };
        let data = pad_with_zeros(data, old_length.unwrap_or(0));
        let copy_memory = self.reserve_copy(row, data.len()).await?;
        self.add_streams(data.len());
        let longest_chunk = self.tallies[0].length_bytes + self.coder.layout().cell_length(data.len(), 0) as u64;
        if !self.expects_seal || longest_chunk > SHORT_CHUNK_BYTES {
            self.start_streams();
        }
        let entry = self.route(data.len()).await;
        let (queue_permits, budget) = {
            let mut reserved = pin!(self.reserve(row, data.len()));
            if let Some(reserved) = poll_immediate(&mut reserved).await {
                reserved
            } else {
                // The segment's own cells may hold the memory.
                self.start_streams();
                reserved.await
            }
        };
        // There is no await from here to the send, so cancellation cannot leave the totals and the queues inconsistent.
        let cells = encode_row(&self.coder, self.transaction.segment, row, &data);
        for mark in &replaced {
            self.tallies[usize::from(mark.id.chunk)].remove(mark);
            self.connection.cache.remove(&read_back::cell_key(self, row, usize::from(mark.id.chunk)));
        }
        for cell in &cells {
            self.tallies[cell.chunk()].add(&cell.mark);
            let granted = &mut self.granted_bytes[cell.chunk()];
            *granted = granted.saturating_sub(cell.frame.len() as u64);
        }
        self.rows.insert(row, data.len());
        self.promised_rows = self.promised_rows.saturating_sub(1);
        if let Some((copies, memory)) = self.copies.as_mut().zip(copy_memory) {
            copies.insert(row, data, memory);
        }
        self.has_rewritten_rows |= old_length.is_some();
        self.remembered.put(row, cells.iter().map(|cell| cell.mark).collect());
        self.send(row, entry, cells, queue_permits, budget);
        self.report_sent_bytes();
        let mut attempts = ReplacementAttempts::default();
        self.replace_lost_targets(&mut attempts).await
    }

    /// Returns the marks of the cells of a written row. Unless they are remembered, the row is read back and encoded
    /// again, which also works if the nodes of the code cells have failed.
    async fn marks(&mut self, row: u64, length: usize) -> Result<Vec<CellMark>, ClientError> {
        if let Some(marks) = self.remembered.get(&row) {
            return Ok(marks.clone());
        }
        let data = read_back::read_range(self, row, length, 0..length).await?;
        Ok(encode_row(&self.coder, self.transaction.segment, row, &data).iter().map(|cell| cell.mark).collect())
    }

    /// Reserves the memory for the copy of a row. If it does not fit, drops all copies once the nodes have their rows.
    async fn reserve_copy(&mut self, row: u64, length: usize) -> Result<Option<OwnedSemaphorePermit>, ClientError> {
        if self.copies.is_none() {
            return Ok(None);
        }
        let reserve = |this: &Self| RowCopies::reserve(&this.connection.copy_budget, this.coder.layout(), row, length);
        if let Some(memory) = reserve(self) {
            return Ok(Some(memory));
        }
        Box::pin(self.flush()).await?;
        // Concurrent writers reach the limit together, and the first to drop its copies frees memory for the others.
        let memory = reserve(self);
        if memory.is_none() {
            self.holders.forget_copy();
            self.copies = None;
        }
        Ok(memory)
    }

    fn new_stream(&self, target: &WriteTarget, relays: Vec<wire::RelayTarget>) -> TargetStream {
        TargetStream::new(target.clone(), relays, Arc::clone(&self.connection), Arc::clone(&self.holders))
    }

    fn start_stream(&self, target: &WriteTarget, relays: Vec<wire::RelayTarget>) -> TargetStream {
        let stream = self.new_stream(target, relays);
        stream.start();
        stream
    }

    fn start_streams(&self) {
        for state in &self.targets {
            if let TargetState::Started(_, stream) = state {
                stream.start();
            }
        }
    }

    /// Creates the streams of the chunks that get their first cell from a row of this length.
    fn add_streams(&mut self, row_length: usize) {
        for chunk in 0..self.targets.len() {
            if let TargetState::Unstarted(target) = &self.targets[chunk]
                && self.coder.layout().cell_length(row_length, chunk) > 0
            {
                let stream = self.new_stream(target, self.relays_of(chunk));
                self.targets[chunk] = TargetState::Started(target.clone(), stream);
            }
        }
    }

    /// Waits for space in the queue of every live target, then in the write budget.
    async fn reserve(&self, row: u64, row_length: usize) -> (Vec<QueuePermits>, OwnedSemaphorePermit) {
        let layout = *self.coder.layout();
        let (mut queue_permits, mut total) = (Vec::new(), 0);
        for chunk in 0..layout.chunks() {
            let (length, mut permits) = (layout.cell_length(row_length, chunk), QueuePermits::default());
            for (permit, stream) in permits.iter_mut().zip(self.streams(row, chunk)) {
                let Some(stream) = stream.filter(|_| length > 0) else { continue };
                *permit = stream.reserve(length).await;
                total += if permit.is_some() { length } else { 0 };
            }
            queue_permits.push(permits);
        }
        (queue_permits, self.connection.write_budget.take(total).await)
    }

    /// Returns the streams for a cell: that of its target, and that of a replacement whose rebuild has passed the row.
    fn streams(&self, row: u64, chunk: usize) -> [Option<&TargetStream>; 2] {
        let current = if let TargetState::Started(_, stream) = &self.targets[chunk] { Some(stream) } else { None };
        let replacement = self.replacement.as_ref().filter(|new| new.chunk == chunk && row < new.next_row);
        [current, replacement.map(|new| &new.stream)]
    }

    pub(super) async fn seal(&mut self, commit: Option<CommitCopy<'_>>) -> Result<Segment, ClientError> {
        if let Some(row) = self.unsent.take_if(|_| commit.is_some_and(|commit| commit.is_composed)) {
            self.send_row(0, row).await?;
        }
        let layout = wire_layout(self.coder.layout());
        if let Some(contents) = self.unsent.clone().and_then(InlineData::new) {
            return Ok(Segment::inline(self.transaction.segment, layout, contents, self.transaction.id));
        }
        let length_bytes =
            self.rows.segment_length().map_err(|error| ClientError::InvalidRequest { why: error.to_string() })?;
        if length_bytes == 0 {
            return Err(ClientError::InvalidRequest { why: "cannot seal an empty segment".to_owned() });
        }
        let (id, transaction) = (self.transaction.segment, self.transaction.id);
        let segment =
            |chunks| Segment { id, layout, length_bytes, chunks, contents: None, uses: 0, version: 0, transaction };
        let unplaced = self.tallies.iter().map(|tally| chunk_record(tally, None)).collect();
        let encoded_commit = commit.map_or_default(|commit| commit.encode_with(&segment(unplaced)));
        let mut attempts = ReplacementAttempts::default();
        loop {
            self.seal_targets(&encoded_commit).await;
            if self.check_losses().is_ok() {
                break;
            }
            self.replace_lost_targets(&mut attempts).await?;
        }
        let chunks = self.targets.iter().zip(&self.tallies).map(|(state, tally)| {
            let place = state.live_target().map(WriteTarget::place);
            chunk_record(tally, place)
        });
        Ok(segment(chunks.collect()))
    }

    /// Seals every unsealed chunk. Chunks that were sent directly go first, so that their relayed cells have arrived.
    /// Failures are recorded in the target states for `check_losses`.
    async fn seal_targets(&mut self, encoded_commit: &Bytes) {
        self.seal_started(encoded_commit).await;
        self.mark_failed_relays();
        if self.start_relayed() {
            self.seal_started(encoded_commit).await;
        }
    }

    async fn seal_started(&mut self, encoded_commit: &Bytes) {
        let seals = self.targets.iter_mut().zip(&self.tallies).map(async |(state, tally)| {
            if let TargetState::Started(target, stream) = state {
                let expected = chunk_record(tally, Some(target.place()));
                if let Some(tokens) = stream.seal(expected.clone(), encoded_commit.clone()).await {
                    *state = TargetState::Sealed { target: target.clone(), chunk: expected, tokens };
                }
            }
        });
        join_all(seals).await;
    }

    /// Returns the bytes of `row` that are in memory.
    pub(super) fn copy_of(&self, row: u64) -> Option<Bytes> {
        self.unsent.clone().filter(|_| row == 0).or_else(|| self.copies.as_ref()?.get(row))
    }

    /// Returns whether all written rows are in memory.
    pub(super) fn has_copies(&self) -> bool {
        self.copies.is_some() || self.rows.is_empty()
    }

    /// Waits until enough nodes have stored the written rows.
    pub(crate) async fn flush(&mut self) -> Result<(), ClientError> {
        let mut attempts = ReplacementAttempts::default();
        loop {
            let mut flushes = Vec::new();
            for state in &self.targets {
                if let TargetState::Started(_, stream) = state {
                    flushes.push(stream.flush());
                }
            }
            join_all(flushes).await;
            self.mark_failed_relays();
            if self.check_losses().is_ok() {
                return Ok(());
            }
            self.replace_lost_targets(&mut attempts).await?;
        }
    }
}

/// Pads `data` with zeros to `length`. A row cannot shrink, because its earlier cells are already on the nodes.
fn pad_with_zeros(data: Bytes, length: usize) -> Bytes {
    if data.len() >= length {
        return data;
    }
    let mut filled = BytesMut::with_capacity(length);
    filled.extend_from_slice(&data);
    filled.resize(length, 0);
    filled.freeze()
}

/// Returns the metadata record of a chunk stored at `place`. A chunk without cells has no place.
fn chunk_record(tally: &Tally, place: Option<ChunkPlace>) -> Chunk {
    let place = place.filter(|_| tally.cells > 0);
    Chunk { place, cells: tally.cells, length_bytes: tally.length_bytes, digest: *tally.digest.as_bytes() }
}
