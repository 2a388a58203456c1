//! The data of a file that is being written: the location of each row, the buffered rows, and the extents for the next
//! commit.

mod buffering;
mod holes;
mod layout_change;
mod length;
mod merge_plan;
mod open_segment;
mod patches;
mod placement;
mod rebase;
mod row_buffers;
mod row_map;
mod rows;
mod sharing;
mod source;

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use cairn_client::{Anchor, BlobCommit, BlobHold, ClientError, Precondition, SegmentChain};
use cairn_codec::{Digest, Layout};
use cairn_proto::ids::BlobId;
use cairn_proto::records::{Extent, Key, KeyEntry, PAGED_EXTENTS_LIMIT};
use tokio::time::Instant;

use super::payload::Payload;
use super::row_budget::RowBudget;
use crate::filesystem::posix::FsError;
use crate::filesystem::store::{Blob, NewSegment, SegmentLayout, Store};
use buffering::KEPT_ROWS;
use layout_change::WritePattern;
use merge_plan::plan_merges;
use open_segment::PartialRow;
use row_buffers::RowBuffers;
use row_map::RowMap;
use sharing::SharedPrefix;
use source::EarlierSource;

pub(super) use open_segment::Checkpoint;

/// The key and the precondition of the next commit.
#[derive(Debug, Clone)]
pub(crate) struct CommitTarget {
    pub(crate) key: Key,
    /// Leads to the file if another client has renamed `key`.
    pub(crate) anchor: Option<Anchor>,
    pub(crate) precondition: Precondition,
    /// Whether all changes since the last commit are `O_APPEND` writes, which can be reapplied on another version.
    pub(crate) only_appends: bool,
}

impl CommitTarget {
    /// Returns the precondition for opening another transaction. The first transaction of an exclusive create may still
    /// reserve the name, even after it was aborted, so absence is only checked at the commit.
    const fn reopen_precondition(&self) -> Precondition {
        match self.precondition {
            Precondition::Absent => Precondition::None,
            known => known,
        }
    }

    /// Opens the blob that the next commit would replace.
    pub(crate) async fn open(&self, store: &Store) -> Result<Option<Arc<dyn Blob>>, ClientError> {
        match self.anchor {
            Some(anchor) => Box::pin(store.open_anchored(&self.key, anchor)).await,
            None => store.open(&self.key).await,
        }
    }

    /// Opens a transaction for rows that are already written. If `defers_conflict` is set, it succeeds even if the file
    /// was changed or deleted, so one that was opened in advance will do.
    pub(super) async fn begin_for_rows(
        &self,
        store: &Store,
        layout: SegmentLayout,
        defers_conflict: bool,
    ) -> Result<Box<dyn NewSegment>, ClientError> {
        if defers_conflict
            && matches!(self.precondition, Precondition::Blob(_))
            && let SegmentLayout::Exact(own) | SegmentLayout::Preferred(own, _) = layout
            && let Some(prepared) = store.take_prepared(&self.key, own).await?
        {
            return Ok(prepared);
        }
        match self.begin(store, layout, defers_conflict).await {
            Err(ClientError::KeyNotFound { .. }) if defers_conflict => {
                Self { precondition: Precondition::None, ..self.clone() }.begin(store, layout, false).await
            }
            begun => begun,
        }
    }

    /// Opens another `CreateBlob` transaction. If `accepts_any_version` is set, it succeeds even if the key has changed.
    pub(crate) async fn begin(
        &self,
        store: &Store,
        layout: SegmentLayout,
        accepts_any_version: bool,
    ) -> Result<Box<dyn NewSegment>, ClientError> {
        let begin = |precondition| store.create_blob(&self.key, self.anchor, precondition, layout);
        // The precondition comes first: without it, a write-once cluster refuses a file's own later commits.
        match begin(self.reopen_precondition()).await {
            Err(ClientError::KeyChanged { .. }) if accepts_any_version => begin(Precondition::None).await,
            result => result,
        }
    }
}

/// The extents, size and digest to commit.
#[derive(Debug)]
pub(crate) struct FrozenContents {
    pub(crate) extents: Vec<Extent>,
    pub(crate) size_bytes: u64,
    pub(crate) digest: Digest,
}

/// The data of a file that is being written. After an error, it may be used only if a write, an eviction or a commit
/// has lacked space or its client session, and [`Contents::is_intact`] returns true.
///
/// Invariants between calls:
/// - The first `filled_bytes` are in rows, and each row has a location. The rest of the file is implicit zeros.
/// - Every row except the last is full. Only the stored version of a dirty row may have another length.
/// - A buffered row is not a hole. If it is dirty and needs sealed bytes, `source` or `earlier_source` has them.
/// - `digest` is the sum over the stored versions of the rows, minus the digest of the rows in `shared`.
/// - In the open segment, only the row `partial` is not full. At the seal it must be the last row.
#[allow(clippy::struct_excessive_bools, reason = "the flags are independent")]
pub(crate) struct Contents {
    pub(super) store: Arc<Store>,
    budget: Arc<RowBudget>,
    layout: Layout,
    size_bytes: u64,
    filled_bytes: u64,
    rows: RowMap,
    buffers: RowBuffers,
    digest: Digest,
    /// The part of `source` that an unfinished copy has shared.
    shared: Option<SharedPrefix>,
    pattern: WritePattern,
    segment: Option<Box<dyn NewSegment>>,
    /// The time at which the segment was opened, if it was opened before its first row was written.
    begun: Instant,
    /// Whether the last request for a segment was refused or gave another layout. The next write then repeats it.
    is_unplaced: bool,
    /// Whether the nodes of the segment keep space for the dirty rows.
    is_reserved: bool,
    next_open_row: u64,
    /// The row of the file after the one that the open segment received last.
    next_in_order: Option<u64>,
    /// Whether a full row of the open segment was changed again. Complete rows then wait like all others.
    revisits_rows: bool,
    partial: Option<PartialRow>,
    /// The blob from which sealed rows are read: the last commit or save, or the source of a copy.
    source: Option<Arc<dyn Blob>>,
    earlier_source: Option<EarlierSource>,
    /// Whether the last commit must become the `source` even if the key has changed.
    keeps_last_commit: bool,
    /// The entry of the last commit.
    committed: Option<KeyEntry>,
    /// Keeps the rows of the last commit, which stay in use until a commit finds that it has been recoded.
    hold: Option<BlobHold>,
    /// The last save since that commit, which has all sealed rows. The hold outlasts a discard of its version.
    saved: Option<(KeyEntry, Option<BlobHold>)>,
}

impl Contents {
    /// Creates an empty file, which needs [`Contents::offer`] before its first write.
    pub(crate) fn empty(store: Arc<Store>, budget: Arc<RowBudget>) -> Self {
        Self::without_segment(store, budget, Layout::default())
    }

    fn without_segment(store: Arc<Store>, budget: Arc<RowBudget>, layout: Layout) -> Self {
        Self {
            store,
            buffers: RowBuffers::new(Arc::clone(&budget)),
            budget,
            layout,
            size_bytes: 0,
            filled_bytes: 0,
            rows: RowMap::default(),
            digest: Digest::ZERO,
            shared: None,
            pattern: WritePattern::default(),
            segment: None,
            begun: Instant::now(),
            is_unplaced: false,
            is_reserved: false,
            next_open_row: 0,
            next_in_order: None,
            revisits_rows: false,
            partial: None,
            source: None,
            earlier_source: None,
            keeps_last_commit: false,
            committed: None,
            hold: None,
            saved: None,
        }
    }

    /// Creates the contents of a committed blob. They are readable, and [`Contents::offer`] adds a segment for writing.
    pub(crate) fn from_blob(store: Arc<Store>, budget: Arc<RowBudget>, blob: Arc<dyn Blob>) -> Self {
        let mut contents = Self::without_segment(store, budget, blob.layout().unwrap_or_default());
        contents.committed = Some(blob.entry());
        contents.set_source(blob);
        contents
    }

    /// Creates the contents of `blob` with the same store and memory budget as `self`.
    pub(super) fn with_blob(&self, blob: Arc<dyn Blob>) -> Self {
        let mut contents = Self::from_blob(Arc::clone(&self.store), Arc::clone(&self.budget), blob);
        // A blob without rows has no layout.
        contents.layout = contents.fixed_layout().unwrap_or(self.layout);
        contents
    }

    /// Creates an empty file with the same store, memory budget and layout as `self`.
    pub(super) fn new_empty(&self) -> Self {
        Self::without_segment(Arc::clone(&self.store), Arc::clone(&self.budget), self.layout)
    }

    /// Takes the rows of `blob` as the whole file.
    fn set_source(&mut self, blob: Arc<dyn Blob>) {
        self.rows = RowMap::from_extents(&blob.extents());
        self.size_bytes = blob.entry().size_bytes;
        // A blob that is one hole has no rows, so the next segment chooses the layout.
        self.filled_bytes = if self.rows.rows() == 0 { 0 } else { self.size_bytes };
        self.digest = blob.digest();
        self.source = Some(blob);
    }

    pub(crate) const fn layout(&self) -> Layout {
        self.layout
    }

    pub(crate) const fn size_bytes(&self) -> u64 {
        self.size_bytes
    }

    /// Returns the file's part of the row budget.
    pub(super) const fn buffered_bytes(&self) -> usize {
        self.buffers.charged_bytes()
    }

    /// Writes `data` at `offset`, and turns any gap before it into zeros or a hole.
    pub(crate) async fn write(&mut self, target: &CommitTarget, offset: u64, mut data: Bytes) -> Result<(), FsError> {
        let end = offset.saturating_add(data.len() as u64);
        self.check_size(end)?;
        // A gap within the row that contains `offset` is zero-filled when that row is written.
        self.fill(target, offset - offset % self.row_size() as u64).await?;
        let mut at = offset;
        while !data.is_empty() {
            let (row, within) = self.split(at);
            let taken = data.len().min(self.row_size() - within);
            self.write_in_row(target, row, within, data.split_to(taken)).await?;
            at += taken as u64;
        }
        Ok(())
    }

    /// Works like [`Self::write`], with one piece of a spooled payload in memory at a time.
    pub(crate) async fn write_payload(
        &mut self,
        target: &CommitTarget,
        offset: u64,
        payload: &Payload,
    ) -> Result<(), FsError> {
        let (mut written, is_overwrite) = (0, self.is_committed(offset));
        while written < payload.len() {
            let (piece, at) = (payload.piece_at(written).await?, offset.saturating_add(written as u64));
            written += piece.len();
            self.write(target, at, piece).await?;
        }
        self.adapt_to_write(target, offset..offset.saturating_add(written as u64), is_overwrite).await;
        Ok(())
    }

    /// Reads `length` bytes at `offset`, or fewer at the end of the file.
    pub(crate) async fn read(&mut self, target: &CommitTarget, offset: u64, length: usize) -> Result<Bytes, FsError> {
        let end = offset.saturating_add(length as u64).min(self.size_bytes);
        let mut pieces = Vec::new();
        let mut at = offset;
        while at < end {
            let (row, within) = self.split(at);
            let piece = if at < self.filled_bytes {
                let wanted = self.layout.row_length(end.min(self.filled_bytes), row) - within;
                self.read_row_range(target, row, within, wanted).await?
            } else {
                Bytes::from(vec![0; usize::try_from(end - at).expect("the remainder is at most the requested length")])
            };
            at += piece.len() as u64;
            pieces.push(piece);
        }
        Ok(concatenate(pieces))
    }

    /// Appends the bytes of `other` from offset `from` on, one row at a time. These bytes must be in the open segment
    /// or the buffered rows of `other`.
    pub(super) async fn append_from(
        &mut self,
        target: &CommitTarget,
        other: &mut Self,
        from: u64,
    ) -> Result<(), FsError> {
        // A writer that waits for row memory must hold none.
        other.evict_rows(target, usize::MAX).await?;
        let mut at = from;
        while at < other.size_bytes {
            let piece = other.read(target, at, other.row_size() - other.split(at).1).await?;
            at += piece.len() as u64;
            self.write(target, self.size_bytes, piece).await?;
        }
        Ok(())
    }

    /// Drops the buffered rows. The file must have no uncommitted changes.
    pub(crate) fn release_buffers(&mut self) {
        self.earlier_source = None;
        self.hold.take_if(|_| !self.keeps_last_commit);
        self.buffers.keep_latest(0);
    }

    /// Writes all remaining data to the open segment and returns the description for the commit. [`Contents::seal`]
    /// then makes the data durable. Needs no memory from the row budget.
    pub(crate) async fn freeze(&mut self, target: &CommitTarget) -> Result<FrozenContents, FsError> {
        self.check_hole(self.size_bytes)?;
        self.finish_sharing().await?;
        self.prepare_sending(target).await?;
        self.zero_fill_to_size(target).await?;
        self.send_dirty_rows(target).await?;
        if self.rows.hole_rows() == self.rows.rows() {
            (self.rows, self.filled_bytes) = (RowMap::default(), 0);
        }
        // Each further segment may split an extent, and the merges themselves may begin one.
        let has_several = self.segment.as_ref().is_some_and(|segment| segment.first_writable_row() > 0);
        let splits = if has_several || self.store.is_low_on_space() { SegmentChain::SEGMENTS_LIMIT } else { 0 };
        let (limit, is_overwritten) = (PAGED_EXTENTS_LIMIT - splits, self.pattern.is_overwritten());
        self.merge(target, plan_merges(self.rows.runs(), &self.layout, is_overwritten, limit)).await?;
        if self.rows.uses_open_segment() {
            self.pad_partial_row(self.next_open_row).await?;
        } else {
            self.abort_segment().await;
        }
        let open = self.segment.as_deref().map(NewSegment::id);
        let extents = self.rows.extents(self.size_bytes, self.row_size() as u64, open);
        let extents = if let Some(segment) = &self.segment { segment.locate(extents) } else { extents };
        Ok(FrozenContents { extents, size_bytes: self.size_bytes, digest: self.digest })
    }

    /// Returns the ID of the blob that contains the previously sealed rows.
    pub(crate) fn source(&self) -> Option<BlobId> {
        let saved = self.saved.as_ref().map(|(entry, _)| *entry);
        self.source.as_ref().map(|blob| blob.entry()).or(saved).or(self.committed).map(|entry| entry.blob)
    }

    /// Records that the rows which [`Contents::seal`] made durable were committed as `entry`.
    pub(crate) fn mark_committed(&mut self, entry: KeyEntry, commit: &BlobCommit) {
        self.mark_stored(commit);
        self.retire_source(self.pattern.is_small_overwrite());
        self.pattern.record_commit();
        (self.committed, self.hold, self.saved) = (Some(entry), self.store.hold(commit), None);
    }

    /// Records that the rows which [`Contents::seal`] made durable were saved as the unfinished version `entry`.
    pub(super) fn mark_saved(&mut self, entry: KeyEntry, commit: &BlobCommit) {
        self.mark_stored(commit);
        (self.saved, self.source) = (Some((entry, self.store.hold(commit))), None);
    }

    fn mark_stored(&mut self, commit: &BlobCommit) {
        if commit.sealed.is_some() {
            self.rows = RowMap::from_extents(&commit.extents);
            self.take_segment();
        }
        self.buffers.keep_latest(KEPT_ROWS);
    }

    /// Returns the layout of the existing rows, if there are any. Later segments must use the same layout.
    pub(crate) fn fixed_layout(&self) -> Option<Layout> {
        (self.rows.rows() > 0).then_some(self.layout)
    }

    /// Discards everything written since the last commit.
    pub(super) async fn abandon(&mut self) {
        (self.source, self.earlier_source, self.hold, self.shared) = (None, None, None, None);
        self.saved = None;
        self.buffers.clear();
        self.abort_segment().await;
    }

    const fn row_size(&self) -> usize {
        self.layout.row_size_bytes()
    }

    /// Records that the rows reach at least `end`.
    fn extend_rows(&mut self, end: u64) {
        (self.filled_bytes, self.size_bytes) = (self.filled_bytes.max(end), self.size_bytes.max(end));
    }

    /// Splits a file offset into a row number and an offset within that row.
    fn split(&self, offset: u64) -> (u64, usize) {
        let row_size = self.row_size() as u64;
        let within = usize::try_from(offset % row_size).expect("an offset within a row fits in usize");
        (offset / row_size, within)
    }

    /// Returns the current length of `row`, or 0 if it is after the last row.
    fn row_length(&self, row: u64) -> usize {
        self.layout.row_length(self.filled_bytes, row)
    }
}

fn concatenate(mut pieces: Vec<Bytes>) -> Bytes {
    if pieces.len() <= 1 {
        return pieces.pop().unwrap_or_default();
    }
    let mut bytes = BytesMut::with_capacity(pieces.iter().map(Bytes::len).sum());
    for piece in &pieces {
        bytes.extend_from_slice(piece);
    }
    bytes.freeze()
}
