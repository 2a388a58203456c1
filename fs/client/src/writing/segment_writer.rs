use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use cairn_codec::Layout;
use cairn_proto::ids::{NodeId, SegmentId, TransactionId};
use cairn_proto::records::Segment;
use cairn_proto::wire;
use tokio::sync::{Mutex, watch};

use super::unsealed_segment::read_back::{self, Caching, IfUnreachable};
use super::unsealed_segment::{ROWS_READ_BACK, SpaceNeed, UnsealedSegment};
use crate::commit::{BlobCommit, CommitCopy};
use crate::connection::Connection;
use crate::dormant_task::DormantTask;
use crate::error::ClientError;
use crate::retry::RetryLog;
use crate::session::{ClientSession, OpenTransaction};

/// Length of a segment at which the quotas are first checked. The interval then doubles, up to the second value.
const FIRST_QUOTA_CHECK_BYTES: u64 = 4 << 20;
const QUOTA_CHECK_INTERVAL_BYTES: u64 = 64 << 20;
/// Copies of a row in memory while one cell is rebuilt: as received, assembled, and encoded.
const ROW_COPIES: usize = 3;

/// Writes one segment: encodes rows and streams their cells to the target nodes.
///
/// Rows are numbered from 0 within the segment. Before the seal they may be written in any order and rewritten. At the
/// seal, the written rows must be contiguous from row 0, and all but the last must be full. A row that is rewritten
/// with fewer bytes is padded with zeros to its old length; to truncate, shorten the extent. A segment of one short row
/// is stored inline at the masters and uses no node.
///
/// Until the seal, a background task rebuilds any chunks that nodes lose, even while the writer is idle.
#[derive(Debug)]
pub struct SegmentWriter {
    /// Segment state, shared with the background restorer.
    unsealed: Arc<Mutex<UnsealedSegment>>,
    /// Started by the first heartbeat, which most small writes never see.
    restorer: Arc<DormantTask>,
    pub(super) connection: Arc<Connection>,
    pub(super) session: Arc<ClientSession>,
    pub(super) transaction: Arc<OpenTransaction>,
    layout: Layout,
    /// Whether the segment was sealed or aborted, so that dropping the writer must not abort it.
    has_ended: bool,
    expects_seal: bool,
    pub(super) is_sealed: bool,
    failed: Option<ClientError>,
    /// The length of the write at which the quotas are checked next.
    quota_check_at: u64,
    /// The number of rows in earlier segments of the same write.
    earlier_rows: u64,
}

impl SegmentWriter {
    pub(super) fn new(unsealed: UnsealedSegment) -> Self {
        let (connection, session) = (Arc::clone(&unsealed.connection), Arc::clone(&unsealed.session));
        let (transaction, layout) = (Arc::clone(&unsealed.transaction), *unsealed.coder.layout());
        let unsealed = Arc::new(Mutex::new(unsealed));
        let restorer = run_restorer(Arc::clone(&unsealed), transaction.degraded.subscribe());
        let restorer = Arc::new(DormantTask::new(restorer));
        *transaction.restorer.lock() = Arc::downgrade(&restorer);
        Self {
            unsealed,
            restorer,
            connection,
            session,
            transaction,
            layout,
            has_ended: false,
            expects_seal: false,
            is_sealed: false,
            failed: None,
            quota_check_at: FIRST_QUOTA_CHECK_BYTES,
            earlier_rows: 0,
        }
    }

    /// Returns the segment's erasure coding layout.
    pub fn layout(&self) -> &Layout {
        &self.layout
    }

    /// Returns the segment's id.
    pub fn segment(&self) -> SegmentId {
        self.transaction.segment
    }

    /// Returns the file number to pass in [`crate::FileChange::number`] if the key is new, or 0 if the masters
    /// assigned none.
    pub fn new_file(&self) -> u64 {
        self.transaction.file
    }

    /// Returns the id of the segment's transaction.
    pub fn transaction(&self) -> TransactionId {
        self.transaction.id
    }

    /// Sends one row, which must be full unless it is the last. Returns once its cells are queued, and waits while the
    /// write budget or a node's queue is full. After an error, all later calls fail with the same error.
    pub async fn write_row(&mut self, row: u64, data: Bytes) -> Result<(), ClientError> {
        self.check()?;
        let bytes = data.len();
        let offset = row.saturating_add(self.earlier_rows).saturating_mul(self.layout.row_size_bytes() as u64);
        let allowed = self.check_quotas(offset.saturating_add(bytes as u64)).await;
        self.record_error(allowed).await?;
        let mut unsealed = self.unsealed.lock().await;
        unsealed.expects_seal = self.expects_seal;
        let result = unsealed.write_row(row, data).await;
        drop(unsealed);
        self.connection.spend(bytes).await;
        self.record_error(result).await
    }

    /// Announces that a seal or an abort follows the next rows immediately. The seal of a short segment then
    /// sends its cells itself, instead of one task for each chunk.
    #[doc(hidden)]
    pub fn expect_seal(&mut self) {
        self.expects_seal = true;
    }

    /// Checks the quotas at intervals, so that a file that is never committed cannot fill the cluster.
    async fn check_quotas(&mut self, length_bytes: u64) -> Result<(), ClientError> {
        if length_bytes < self.quota_check_at || !self.session.cluster().has_quotas {
            return Ok(());
        }
        self.quota_check_at = length_bytes.saturating_add(length_bytes.min(QUOTA_CHECK_INTERVAL_BYTES));
        self.connection.check_quotas(&self.transaction.key, length_bytes).await
    }

    /// Continues the quota checks of `previous`, after `earlier_rows` of the same write.
    pub(super) fn count_after(&mut self, previous: &Self, earlier_rows: u64) {
        (self.quota_check_at, self.earlier_rows) = (previous.quota_check_at, earlier_rows);
    }

    /// See [`UnsealedSegment::obtain_space`].
    pub(super) async fn obtain_space(&mut self, need: SpaceNeed) -> Result<Vec<NodeId>, ClientError> {
        self.check()?;
        let result = self.unsealed.lock().await.obtain_space(need).await;
        self.record_error(result).await
    }

    /// See [`UnsealedSegment::can_omit`].
    pub(super) async fn can_omit(&self, full: &[NodeId]) -> bool {
        self.unsealed.lock().await.can_omit(full)
    }

    pub(super) async fn promised_rows(&self) -> u64 {
        self.unsealed.lock().await.promised_rows
    }

    /// Keeps the space for `rows` further rows, which has been obtained.
    pub(super) async fn promise(&self, rows: u64) {
        self.unsealed.lock().await.promised_rows = rows;
    }

    /// See [`UnsealedSegment::stop_growing`]. Returns the row that was held back, which the segment no longer has.
    pub(super) async fn stop_growing(&mut self) -> Result<Option<Bytes>, ClientError> {
        let mut unsealed = self.unsealed.lock().await;
        let result = if self.is_sealed { Ok(()) } else { unsealed.stop_growing().await };
        let result = result.map(|()| unsealed.unsent.take());
        drop(unsealed);
        self.record_error(result).await
    }

    /// Returns whether no commit can use the segment, because it has failed, was aborted or has lost its session.
    pub(super) fn is_lost(&self) -> bool {
        self.check().is_err() || !self.session.has_transaction(self.transaction.id)
    }

    /// See [`UnsealedSegment::copy_of`].
    pub(super) async fn copy_of(&self, row: u64) -> Option<Bytes> {
        self.unsealed.lock().await.copy_of(row)
    }

    /// See [`UnsealedSegment::has_copies`].
    pub(super) async fn has_copies(&self) -> bool {
        self.unsealed.lock().await.has_copies()
    }

    /// Reads back the first `row_length` bytes of a row written before.
    pub async fn read_row(&mut self, row: u64, row_length: usize) -> Result<Bytes, ClientError> {
        self.read_range(row, 0..row_length, Caching::Bypass).await
    }

    pub(super) async fn read_range(
        &mut self,
        row: u64,
        range: Range<usize>,
        caching: Caching,
    ) -> Result<Bytes, ClientError> {
        let (mut unsealed, row_length) = (self.unsealed.lock().await, range.end);
        // The copies outlast a failure, so that the writer can continue in another segment.
        if let Some(bytes) = unsealed.copy_of(row).filter(|bytes| row_length <= bytes.len()) {
            return Ok(bytes.slice(range));
        }
        self.check()?;
        let missing = || ClientError::InvalidRequest {
            why: format!("cannot read back {row_length} bytes of row {row}: they were not written"),
        };
        let length = unsealed.rows.length(row).filter(|length| row_length <= *length).ok_or_else(missing)?;
        let bytes = match caching {
            Caching::Use => read_back::read_range(&mut unsealed, row, length, range).await,
            Caching::Bypass => {
                read_back::read(&unsealed, row, length, IfUnreachable::Wait).await.map(|bytes| bytes.slice(range))
            }
        };
        drop(unsealed);
        self.record_error(bytes).await
    }

    /// Makes the rows durable on their nodes. The transaction stays open until [`crate::Client::commit`] or
    /// [`crate::Client::discard`].
    pub async fn seal(self) -> Result<Segment, ClientError> {
        self.seal_and_finish(None).await
    }

    /// Like [`Self::seal`], but the nodes also store `commit` with their chunks. An administrator can then recover the
    /// blob if the masters lose the commit.
    pub async fn seal_for(self, commit: &BlobCommit) -> Result<Segment, ClientError> {
        self.seal_and_finish(Some(CommitCopy::of(commit))).await
    }

    /// Like [`Self::seal_for`], but the rows stay readable, even if the commit is refused because its key has changed.
    /// Dropping the writer aborts the segment unless it was committed.
    #[doc(hidden)]
    pub async fn seal_readable(&mut self, commit: &BlobCommit) -> Result<Segment, ClientError> {
        self.transaction.survives_conflict.store(true, Ordering::Relaxed);
        self.seal_rows(Some(CommitCopy::of(commit))).await
    }

    pub(super) async fn seal_and_finish(mut self, commit: Option<CommitCopy<'_>>) -> Result<Segment, ClientError> {
        let segment = self.seal_rows(commit).await?;
        self.has_ended = true;
        Ok(segment)
    }

    pub(super) async fn seal_rows(&mut self, commit: Option<CommitCopy<'_>>) -> Result<Segment, ClientError> {
        self.check()?;
        self.restorer.abort();
        let result = self.unsealed.lock().await.seal(commit).await;
        let segment = self.record_error(result).await?;
        self.is_sealed = true;
        self.stop_restoring().await;
        Ok(segment)
    }

    /// Aborts the segment. Dropping the writer does the same in the background.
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

    async fn record_error<T>(&mut self, result: Result<T, ClientError>) -> Result<T, ClientError> {
        if let Err(error) = &result {
            self.failed = Some(error.clone());
            self.stop_restoring().await;
        }
        result
    }

    /// Stops the restorer, and reports to the masters that `cairn ready` need not wait for this segment.
    async fn stop_restoring(&self) {
        self.restorer.abort();
        // Holding the lock prevents the restorer from updating the report again.
        let _unsealed = self.unsealed.lock().await;
        self.transaction.report.lock().chunks = 0;
    }

    /// Leaves the quotas to the caller, which knows the file's size and current key.
    #[doc(hidden)]
    #[must_use]
    pub fn without_quota_checks(mut self) -> Self {
        self.quota_check_at = u64::MAX;
        self
    }

    /// Waits until enough nodes have stored the written rows. That does not make them durable.
    #[cfg(test)]
    pub(crate) async fn flush(&mut self) -> Result<(), ClientError> {
        self.check()?;
        self.expects_seal = false;
        let result = self.unsealed.lock().await.flush().await;
        self.record_error(result).await
    }
}

impl Drop for SegmentWriter {
    fn drop(&mut self) {
        self.restorer.abort();
        let is_open = !self.has_ended && self.session.has_transaction(self.transaction.id);
        // Without a runtime the process is ending, and so is the session.
        if let (true, Ok(runtime)) = (is_open, tokio::runtime::Handle::try_current()) {
            let unsealed = Arc::clone(&self.unsealed);
            runtime.spawn(async move { unsealed.lock().await.abort().await });
        }
    }
}

/// Checks the segment after every heartbeat and restores what it can, until the task is aborted.
async fn run_restorer(segment: Arc<Mutex<UnsealedSegment>>, mut heartbeats: watch::Receiver<wire::DegradedSegment>) {
    let mut log = RetryLog::default();
    while heartbeats.changed().await.is_ok() {
        if let Err(error) = restore(&segment, &mut heartbeats).await {
            let id = segment.lock().await.transaction.segment;
            log.record_failure(format_args!("cannot restore an unsealed chunk of segment {id}"), &error);
        } else {
            log.record_success();
        }
    }
}

/// Rebuilds or moves one chunk if needed. Releases the segment between steps, so that its writer can continue.
async fn restore(
    segment: &Mutex<UnsealedSegment>,
    heartbeats: &mut watch::Receiver<wire::DegradedSegment>,
) -> Result<(), ClientError> {
    let (connection, step_bytes) = {
        let mut segment = segment.lock().await;
        let degraded = heartbeats.borrow_and_update().clone();
        segment.apply_heartbeat(&degraded).await?;
        if segment.replacement.is_none() || !segment.is_restorable() {
            return Ok(());
        }
        (Arc::clone(&segment.connection), ROW_COPIES * ROWS_READ_BACK * segment.coder.layout().row_size_bytes())
    };
    loop {
        let _memory = connection.restore_budget.take(step_bytes).await;
        let mut segment = segment.lock().await;
        segment.fill_replacement(IfUnreachable::Fail).await?;
        if segment.replacement.is_none() {
            return Ok(());
        }
    }
}
