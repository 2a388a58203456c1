//! Collects writes in memory, and decides when their rows are sent.

use std::ops::Range;

use bytes::Bytes;
use cairn_client::is_log_layout;
use cairn_codec::{Digest, row_digest};

use super::patches::{PATCH_OVERHEAD_BYTES, Patches};
use super::row_buffers::{Base, RowState};
use super::row_map::RowLocation;
use super::{CommitTarget, Contents};
use crate::filesystem::posix::FsError;
use crate::filesystem::store::SegmentLayout;

/// Complete rows that would start an extent wait until they form a run of this size. Otherwise a file that is written
/// in several places would get one extent per row.
const RUN_BYTES: u64 = 4 << 20;
/// The number of rows that stay buffered after a commit, because logs and databases change the same rows again.
pub(super) const KEPT_ROWS: usize = 32;

impl Contents {
    /// Writes `piece` at offset `within` of `row`. All earlier rows must be full.
    pub(super) async fn write_in_row(
        &mut self,
        target: &CommitTarget,
        row: u64,
        within: usize,
        piece: Bytes,
    ) -> Result<(), FsError> {
        let end = row * self.row_size() as u64 + (within + piece.len()) as u64;
        self.revisits_rows |=
            matches!(self.rows.place(row), Some(RowLocation::Open { .. })) && !self.was_sent_partial(row);
        if piece.len() == self.row_size() && !self.revisits_rows && self.is_in_order(row) {
            self.replace_row(target, row, piece).await?;
        } else {
            self.patch_row(target, row, within, &piece).await?;
        }
        self.extend_rows(end);
        if self.revisits_rows {
            return Ok(());
        }
        let is_due =
            |run: &Range<u64>| self.is_in_order(run.start) || run.end - run.start >= self.layout.row_count(RUN_BYTES);
        for row in self.buffers.complete_run(row).filter(is_due).unwrap_or_default() {
            self.evict(target, row).await?;
        }
        Ok(())
    }

    /// Returns true if `row` is the one that a sequential writer would send next.
    fn is_in_order(&self, row: u64) -> bool {
        let Some(next) = self.next_in_order else {
            // The rows of a log wait for the commit, which keeps them in memory for their first merge.
            let is_only_change = self.buffers.dirty_count() == usize::from(self.buffers.is_dirty(row));
            return is_only_change && !is_log_layout(&self.layout);
        };
        row == next || self.was_sent_partial(row)
    }

    fn was_sent_partial(&self, row: u64) -> bool {
        self.partial.is_some_and(|partial| self.rows.place(row) == Some(RowLocation::Open { row: partial.row }))
    }

    /// Sends `bytes` as the whole of `row`. Needs no memory from the row budget.
    pub(super) async fn replace_row(&mut self, target: &CommitTarget, row: u64, bytes: Bytes) -> Result<(), FsError> {
        self.begin_for_eviction(target).await?;
        let replaced = self.read_base(target, row).await?.1;
        self.send_and_release(target, row, bytes, replaced).await
    }

    async fn patch_row(&mut self, target: &CommitTarget, row: u64, within: usize, piece: &[u8]) -> Result<(), FsError> {
        let (layout, row_size, end) = (self.layout, self.row_size(), within + piece.len());
        if let (Base::Unread { length }, Some(RowLocation::Sealed { .. })) = (self.base(row), self.rows.place(row)) {
            // The old bytes must stay readable until the row is sent.
            self.source_of(target, row).await?;
            // Appends outlive the version that they extend, so they must not need its bytes later.
            if end > length {
                Box::pin(self.load(target, row, self.row_length(row))).await?;
            }
        }
        self.reserve_memory(target, row, |patches| patches.memory_bytes_with(&layout, within..end)).await?;
        if matches!(self.rows.place(row), None | Some(RowLocation::Hole)) {
            self.rows.set(row, RowLocation::Buffered);
        }
        let ends_partial_row = end == row_size && self.was_sent_partial(row);
        self.buffers.update(row, |buffered| {
            let had_gaps = buffered.patches.covered_bytes() < row_size;
            buffered.patches.write(&layout, within, piece);
            if ends_partial_row || (buffered.patches.covered_bytes() == row_size && (had_gaps || end == row_size)) {
                buffered.state = RowState::Complete;
            } else if buffered.state == RowState::Clean {
                buffered.state = RowState::Dirty;
            }
        });
        Ok(())
    }

    /// Buffers the first `length` bytes of `row`, which must not be a hole, and drops the rest.
    pub(super) async fn load(&mut self, target: &CommitTarget, row: u64, length: usize) -> Result<(), FsError> {
        self.reserve_memory(target, row, |_| length + PATCH_OVERHEAD_BYTES).await?;
        let (bytes, digest) = self.assemble(target, row).await?;
        self.buffers.update(row, |buffered| {
            buffered.patches = Patches::whole(Bytes::copy_from_slice(&bytes[..length]));
            buffered.base = Base::Superseded { digest };
            if length < bytes.len() {
                buffered.state = RowState::Dirty;
            }
        });
        Ok(())
    }

    /// Gives `row` a buffer with the memory that `needed` computes from its patches. Evicts the file's own rows if
    /// memory is short, and waits only when it has none left.
    async fn reserve_memory(
        &mut self,
        target: &CommitTarget,
        row: u64,
        needed: impl Fn(&Patches) -> usize,
    ) -> Result<(), FsError> {
        let (row_size, none) = (self.row_size(), Patches::default());
        loop {
            let bytes = needed(self.buffers.get(row).map_or(&none, |buffered| &buffered.patches));
            if self.buffers.try_reserve(row, bytes, row_size) {
                break;
            }
            if self.buffered_bytes() == 0 {
                self.buffers.reserve_first(bytes, row_size).await;
                break;
            }
            Box::pin(self.evict_rows(target, 1)).await?;
        }
        self.buffers.add(row, self.base(row), row_size);
        Ok(())
    }

    /// Releases the memory of up to `count` rows, and writes the dirty ones to the open segment.
    pub(crate) async fn evict_rows(&mut self, target: &CommitTarget, count: usize) -> Result<(), FsError> {
        for _ in 0..count {
            let Some(row) = self.buffers.victim(self.next_in_order) else { break };
            self.evict(target, row).await?;
        }
        Ok(())
    }

    async fn evict(&mut self, target: &CommitTarget, row: u64) -> Result<(), FsError> {
        if !self.buffers.is_dirty(row) {
            self.buffers.remove(row..row + 1);
            return Ok(());
        }
        self.begin_for_eviction(target).await?;
        let (bytes, replaced) = self.assemble(target, row).await?;
        self.send_and_release(target, row, bytes, replaced).await
    }

    async fn send_and_release(
        &mut self,
        target: &CommitTarget,
        row: u64,
        bytes: Bytes,
        replaced: Digest,
    ) -> Result<(), FsError> {
        let digest = row_digest(row, &bytes);
        self.send(target, row, bytes).await?;
        self.digest.remove(&replaced);
        self.digest.add(&digest);
        self.buffers.remove(row..row + 1);
        Ok(())
    }

    /// Writes the dirty rows to the open segment, and keeps their buffers. The caller must then seal them.
    /// Leaves a conflict to the commit, which can then keep the contents.
    pub(super) async fn send_dirty_rows(&mut self, target: &CommitTarget) -> Result<(), FsError> {
        self.begin_for_dirty_rows(target, true).await?;
        if let Some(segment) = &mut self.segment {
            segment.expect_seal();
        }
        for (row, base) in self.buffers.dirty_rows() {
            let (bytes, replaced) = self.assemble(target, row).await?;
            let (length, digest) = (bytes.len(), row_digest(row, &bytes));
            self.send(target, row, bytes.clone()).await?;
            self.digest.remove(&replaced);
            self.digest.add(&digest);
            let was_unread = matches!(base, Base::Unread { .. });
            let loads = was_unread
                && self.buffers.dirty_count() <= KEPT_ROWS
                && self.buffers.try_reserve(row, length + PATCH_OVERHEAD_BYTES, self.row_size());
            self.buffers.update(row, |buffered| {
                if loads {
                    buffered.patches = Patches::whole(Bytes::copy_from_slice(&bytes));
                }
                buffered.base =
                    if was_unread && !loads { Base::Unread { length } } else { Base::Superseded { digest } };
                buffered.state = RowState::Clean;
            });
        }
        Ok(())
    }

    /// Opens a segment for a row that is sent before the commit. Reporting a conflict here discards the dirty rows, so a
    /// file that has several leaves that to the commit.
    async fn begin_for_eviction(&mut self, target: &CommitTarget) -> Result<(), FsError> {
        self.begin_for_dirty_rows(target, target.only_appends || self.buffers.dirty_count() > 1).await
    }

    /// Opens a segment if a dirty row needs one. After a refusal, the rows are still readable.
    async fn begin_for_dirty_rows(&mut self, target: &CommitTarget, defers_conflict: bool) -> Result<(), FsError> {
        if self.segment.is_none() && self.buffers.dirty_count() > 0 {
            let layout = SegmentLayout::Exact(self.layout);
            let segment = Box::pin(target.begin_for_rows(&self.store, layout, defers_conflict)).await?;
            self.adopt(segment);
        }
        Ok(())
    }
}
