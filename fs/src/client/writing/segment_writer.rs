use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::{Bytes, BytesMut};
use cairn_codec::{Coder, Layout};
use cairn_proto::ids::{SegmentId, TransactionId};
use cairn_proto::records::{KEPT_CONTENTS_LIMIT_BYTES, KeptContents, Segment};
use futures_util::future::join_all;
use tokio::sync::{Mutex, OwnedSemaphorePermit};
use tokio_util::task::AbortOnDropHandle;

use super::blob_commit::BlobCommit;
use super::lost_targets::REPLACEMENTS_LIMIT;
use super::outgoing::QueuedCell;
use super::restorer;
use super::target_state::TargetState;
use super::target_stream::TargetStream;
use super::unsealed_row;
use super::unsealed_segment::UnsealedSegment;
use crate::client::client_session::{ClientSession, OpenTransaction};
use crate::client::coding::{CellMark, EncodedCell, encode_row, wire_layout};
use crate::client::error::ClientError;
use crate::client::node::{PlannedTarget, WriteTarget};
use crate::client::shared::Connection;

/// Writes one segment: encodes rows and streams their cells to the target nodes.
///
/// Rows count from 0 in this segment and may be written in any order and again before the seal. At the
/// seal, rows 0 to some n must all have been written, all but the last of them full. A row written
/// again with fewer bytes keeps its old length in the segment, filled up with zeros: shorten the
/// extent, not the row. A segment of one short row is kept by the masters, and nothing of it is sent to a node.
///
/// Until the seal, a background task rebuilds the chunks that nodes lose, also while nothing is written.
#[derive(Debug)]
pub struct SegmentWriter {
    /// Shared with the restorer.
    unsealed: Arc<Mutex<UnsealedSegment>>,
    restorer: AbortOnDropHandle<()>,
    connection: Arc<Connection>,
    session: Arc<ClientSession>,
    transaction: Arc<OpenTransaction>,
    layout: Layout,
    /// The segment was sealed or aborted, so dropping the writer does not abort it.
    has_ended: bool,
    failed: Option<ClientError>,
}

impl SegmentWriter {
    pub(crate) fn new(
        connection: Arc<Connection>,
        session: Arc<ClientSession>,
        transaction: Arc<OpenTransaction>,
        coder: Coder,
        targets: Vec<Option<PlannedTarget>>,
    ) -> Self {
        let layout = *coder.layout();
        let unsealed = UnsealedSegment::new(
            Arc::clone(&connection),
            Arc::clone(&session),
            Arc::clone(&transaction),
            coder,
            targets,
        );
        let unsealed = Arc::new(Mutex::new(unsealed));
        let restorer = tokio::spawn(restorer::run(Arc::clone(&unsealed), transaction.degraded.subscribe()));
        let restorer = AbortOnDropHandle::new(restorer);
        Self { unsealed, restorer, connection, session, transaction, layout, has_ended: false, failed: None }
    }

    /// How the segment is cut and coded.
    pub fn layout(&self) -> &Layout {
        &self.layout
    }

    /// Its id.
    pub fn segment(&self) -> SegmentId {
        self.transaction.segment
    }

    /// A number for the file that is written, should the key not be there yet: for
    /// [`crate::client::FileChange::number`]. 0 if the masters give none.
    pub fn new_file(&self) -> u64 {
        self.transaction.file
    }

    /// Its transaction.
    pub fn transaction(&self) -> TransactionId {
        self.transaction.id
    }

    /// Sends one row: full, or the part-filled last one. Returns when its cells are queued; waits while
    /// the write budget or a target's queue is full. An error stays.
    pub async fn write_row(&mut self, row: u64, data: Bytes) -> Result<(), ClientError> {
        self.check()?;
        let bytes = data.len();
        let result = self.unsealed.lock().await.write_row(row, data).await;
        self.connection.spend(bytes).await;
        self.keep(result).await
    }

    /// Reads back the first `row_length` bytes of a row written before.
    pub async fn read_row(&mut self, row: u64, row_length: usize) -> Result<Bytes, ClientError> {
        self.check()?;
        let unsealed = self.unsealed.lock().await;
        let missing =
            || ClientError::InvalidRequest { why: format!("row {row} has no {row_length} bytes to read back") };
        if let Some(bytes) = unsealed.unsent.as_ref().filter(|bytes| row == 0 && row_length <= bytes.len()) {
            return Ok(bytes.slice(..row_length));
        }
        let length = unsealed.rows.length(row).filter(|length| row_length <= *length).ok_or_else(missing)?;
        let bytes = unsealed_row::read(&unsealed, row, length).await;
        drop(unsealed);
        self.keep(bytes).await.map(|bytes| bytes.slice(..row_length))
    }

    /// Makes the rows durable on their nodes. The transaction goes on until [`crate::client::Client::commit`]
    /// or [`crate::client::Client::discard`].
    pub async fn seal(self) -> Result<Segment, ClientError> {
        self.seal_and_note(None).await
    }

    /// As [`Self::seal`], for a commit that is to follow: nodes keep it with their chunks, so that an administrator can
    /// repeat it if the masters lose it.
    pub async fn seal_for(self, commit: &BlobCommit) -> Result<Segment, ClientError> {
        self.seal_and_note(Some(commit)).await
    }

    /// As [`Self::seal_for`], but the rows stay readable, even if the commit is refused because its key has changed.
    /// Dropping the writer aborts the segment unless it was committed.
    pub(crate) async fn seal_readable(&mut self, commit: &BlobCommit) -> Result<Segment, ClientError> {
        self.transaction.survives_conflict.store(true, Ordering::Relaxed);
        self.seal_rows(Some(commit)).await
    }

    async fn seal_and_note(mut self, commit: Option<&BlobCommit>) -> Result<Segment, ClientError> {
        let segment = self.seal_rows(commit).await?;
        self.has_ended = true;
        Ok(segment)
    }

    async fn seal_rows(&mut self, commit: Option<&BlobCommit>) -> Result<Segment, ClientError> {
        self.check()?;
        self.restorer.abort();
        let result = self.unsealed.lock().await.seal(commit).await;
        let segment = self.keep(result).await?;
        self.stop_restoring().await;
        Ok(segment)
    }

    /// Gives the segment up. So does dropping it, in the background.
    pub async fn abort(mut self) {
        self.restorer.abort();
        let mut unsealed = self.unsealed.lock().await;
        self.has_ended = true;
        unsealed.abort().await;
    }

    fn check(&self) -> Result<(), ClientError> {
        self.failed.clone().map_or(Ok(()), Err)?;
        self.session.check_alive()
    }

    async fn keep<T>(&mut self, result: Result<T, ClientError>) -> Result<T, ClientError> {
        if let Err(error) = &result {
            self.failed = Some(error.clone());
            self.stop_restoring().await;
        }
        result
    }

    /// Stops the restorer, and reports to the masters that `cairn ready` need not wait for this segment.
    async fn stop_restoring(&self) {
        self.restorer.abort();
        // With the lock, the restorer cannot update the report once more.
        let _unsealed = self.unsealed.lock().await;
        self.transaction.report.lock().chunks = 0;
    }
}

impl Drop for SegmentWriter {
    fn drop(&mut self) {
        // Without a runtime the process is ending, and so is the session.
        if let (false, Ok(runtime)) = (self.has_ended, tokio::runtime::Handle::try_current()) {
            self.restorer.abort();
            let unsealed = Arc::clone(&self.unsealed);
            runtime.spawn(async move { unsealed.lock().await.abort().await });
        }
    }
}

impl UnsealedSegment {
    /// The first row waits if the masters may keep it, until the seal or until it is not short or alone any more.
    async fn write_row(&mut self, row: u64, mut data: Bytes) -> Result<(), ClientError> {
        let layout = *self.coder.layout();
        let last_row = layout.row_count(layout.largest_length_bytes());
        if data.is_empty() || data.len() > layout.row_size_bytes() || row >= last_row {
            let why = format!("row {row} of {} bytes in a segment of layout {layout}", data.len());
            return Err(ClientError::InvalidRequest { why });
        }
        if row == 0 && self.rows.is_empty() {
            data = fill_up(data, self.unsent.as_ref().map_or(0, Bytes::len));
            if data.len() <= self.connection.options.kept_contents_bytes.min(KEPT_CONTENTS_LIMIT_BYTES) {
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
        let data = fill_up(data, old_length.unwrap_or(0));
        let (rooms, budget) = self.reserve(row, data.len()).await;
        // Nothing waits from here on, so a caller that goes away leaves the accounts and the queues in step.
        let cells = encode_row(&self.coder, self.transaction.segment, row, &data);
        for mark in &replaced {
            self.accounts[usize::from(mark.id.chunk)].remove(mark);
        }
        for cell in &cells {
            self.accounts[cell.chunk()].add(&cell.mark);
        }
        self.rows.insert(row, data.len());
        self.has_rewritten_rows |= old_length.is_some();
        self.remembered.put(row, cells.iter().map(|cell| cell.mark).collect());
        self.send(row, cells, rooms, budget);
        let sent = self.accounts.iter().map(|account| account.length_bytes).max().unwrap_or(0);
        self.transaction.sent_bytes_per_node.store(sent, Ordering::Relaxed);
        let mut replacements_left = REPLACEMENTS_LIMIT;
        self.replace_lost_targets(&mut replacements_left).await
    }

    /// What a row written before counts for in the accounts. A code is a function of the data, so a row that is read
    /// back tells its code cells too, whether or not their nodes are still there.
    async fn marks(&mut self, row: u64, length: usize) -> Result<Vec<CellMark>, ClientError> {
        if let Some(marks) = self.remembered.get(&row) {
            return Ok(marks.clone());
        }
        let data = unsealed_row::read(self, row, length).await?;
        Ok(encode_row(&self.coder, self.transaction.segment, row, &data).iter().map(|cell| cell.mark).collect())
    }

    /// Waits for room in the queue of every live target, then in the write budget.
    async fn reserve(
        &mut self,
        row: u64,
        row_length: usize,
    ) -> (Vec<Option<OwnedSemaphorePermit>>, OwnedSemaphorePermit) {
        let layout = *self.coder.layout();
        let (mut rooms, mut total) = (Vec::new(), 0);
        for chunk in 0..layout.chunks() {
            let length = layout.cell_length(row_length, chunk);
            let room = if length > 0 { self.room(row, chunk, length).await } else { None };
            total += if room.is_some() { length } else { 0 };
            rooms.push(room);
        }
        (rooms, self.connection.write_budget.take(total).await)
    }

    async fn room(&mut self, row: u64, chunk: usize, length: usize) -> Option<OwnedSemaphorePermit> {
        if let TargetState::Quiet(target) = &self.targets[chunk] {
            let nodes = Arc::clone(&self.connection.nodes);
            let stream = TargetStream::start(target.clone(), self.relays_of(chunk), nodes);
            self.targets[chunk] = TargetState::Started(target.clone(), stream);
        }
        self.stream(row, chunk)?.room(length).await
    }

    /// Returns the stream for a cell. A replacement gets only the rows that its rebuild has passed.
    fn stream(&self, row: u64, chunk: usize) -> Option<&TargetStream> {
        match (&self.replacement, &self.targets[chunk]) {
            (Some(replacement), _) if replacement.chunk == chunk => {
                (row < replacement.next_row).then_some(&replacement.stream)
            }
            (_, TargetState::Started(_, stream)) => Some(stream),
            _ => None,
        }
    }

    fn send(
        &self,
        row: u64,
        cells: Vec<EncodedCell>,
        mut rooms: Vec<Option<OwnedSemaphorePermit>>,
        mut budget: OwnedSemaphorePermit,
    ) {
        for cell in cells {
            let room = rooms[cell.chunk()].take();
            if let (Some(room), Some(stream)) = (room, self.stream(row, cell.chunk())) {
                let share = budget.split(budget.num_permits().min(cell.mark.length as usize));
                stream.send(QueuedCell { frame: cell.frame, room, budget: share });
            }
        }
    }

    async fn seal(&mut self, commit: Option<&BlobCommit>) -> Result<Segment, ClientError> {
        let layout = wire_layout::to_wire(self.coder.layout());
        if let Some(contents) = self.unsent.clone().and_then(KeptContents::new) {
            return Ok(Segment::kept(self.transaction.segment, layout, contents, self.transaction.id));
        }
        let length_bytes =
            self.rows.segment_length().map_err(|error| ClientError::InvalidRequest { why: error.to_string() })?;
        if length_bytes == 0 {
            return Err(ClientError::InvalidRequest { why: "a segment without bytes is not sealed".to_owned() });
        }
        let (id, transaction) = (self.transaction.segment, self.transaction.id);
        let segment =
            |chunks| Segment { id, layout, length_bytes, chunks, contents: None, uses: 0, version: 0, transaction };
        let unplaced = self.accounts.iter().map(|account| account.record(None)).collect();
        let noted = commit.map(|commit| commit.encode_with(segment(unplaced))).unwrap_or_default();
        let mut replacements_left = REPLACEMENTS_LIMIT;
        loop {
            self.seal_targets(&noted).await;
            if self.check_losses().is_ok() {
                break;
            }
            self.replace_lost_targets(&mut replacements_left).await?;
        }
        let chunks = self.targets.iter().zip(&self.accounts).map(|(state, account)| {
            let place = state.live_target().map(WriteTarget::place);
            account.record(place)
        });
        Ok(segment(chunks.collect()))
    }

    /// Makes each chunk durable that is not; first those that were sent to, so that what they pass on has come. A lost
    /// target keeps its own failure, which `check_losses` looks at.
    async fn seal_targets(&mut self, noted: &Bytes) {
        self.seal_started(noted).await;
        self.cut_off();
        if self.start_relayed() {
            self.seal_started(noted).await;
        }
    }

    async fn seal_started(&mut self, noted: &Bytes) {
        let seals = self.targets.iter_mut().zip(&self.accounts).map(async |(state, account)| {
            if let TargetState::Started(target, stream) = state {
                let expected = account.record(Some(target.place()));
                if let Some(token) = stream.seal(expected.clone(), noted.clone()).await {
                    *state = TargetState::Sealed { target: target.clone(), chunk: expected, token };
                }
            }
        });
        join_all(seals).await;
    }
}

/// A row keeps the length it had once: cells that it would lose are already at their nodes.
fn fill_up(data: Bytes, length: usize) -> Bytes {
    if data.len() >= length {
        return data;
    }
    let mut filled = BytesMut::with_capacity(length);
    filled.extend_from_slice(&data);
    filled.resize(length, 0);
    filled.freeze()
}
