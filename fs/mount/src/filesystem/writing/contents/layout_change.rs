//! Gives a log or a database short rows, and gives it ordinary rows again if it is written in bulk.
//!
//! A commit stores whole rows, and all rows of a file have one size. Short rows make small commits cheap, but large
//! reads and writes slower. A change copies the file, so it waits until the old layout has cost about as much.

use std::ops::Range;

use cairn_client::{log_layout, ordinary_layout};
use cairn_codec::Layout;

use super::{CommitTarget, Contents};
use crate::filesystem::posix::FsError;
use crate::filesystem::store::{NewSegment, SegmentLayout};

/// The most bytes that are written for a small commit, for each of up to [`SMALL_COMMIT_PLACES`] places in the file.
const SMALL_COMMIT_BYTES: u64 = 16 << 10;
const SMALL_COMMIT_PLACES: u64 = 16;
/// The number of commits after an overwrite for which further ones are expected.
const OVERWRITTEN_COMMITS: u32 = 256;
/// The bytes that a small commit must store again for short rows to be cheaper.
const RESENT_MINIMUM_BYTES: u64 = 32 << 10;
/// The bytes that must be written without a small commit for a file to get ordinary rows again.
const BULK_MINIMUM_BYTES: u64 = 1 << 20;
/// The size of the largest file whose layout changes, because one system call waits for the copy.
const COPY_LIMIT_BYTES: u64 = 32 << 20;

/// The way in which a file has been written since it was opened or changed its layout.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct WritePattern {
    uncommitted_bytes: u64,
    /// The number of uncommitted writes that did not continue the previous one.
    uncommitted_places: u64,
    /// The end of the last write.
    end: u64,
    /// The number of commits that still count as those of an overwritten file.
    overwritten_commits: u32,
    /// The bytes written since the last small commit.
    bulk_bytes: u64,
    /// The bytes that small commits have stored again.
    resent_bytes: u64,
    /// Whether a change of the layout has failed. It is not repeated.
    has_failed: bool,
}

impl WritePattern {
    /// Counts a write. Returns true if a file of `size_bytes` should have ordinary rows.
    fn record_write(&mut self, range: Range<u64>, is_overwrite: bool, size_bytes: u64) -> bool {
        self.uncommitted_places += u64::from(self.uncommitted_bytes == 0 || range.start != self.end);
        self.end = range.end;
        self.uncommitted_bytes += range.end - range.start;
        self.bulk_bytes += range.end - range.start;
        if is_overwrite {
            self.overwritten_commits = OVERWRITTEN_COMMITS;
        }
        self.bulk_bytes >= BULK_MINIMUM_BYTES.max(size_bytes / 2)
    }

    /// Counts a commit that is about to append `length` to `size_bytes`. Returns true if the file should become a log.
    fn record_append(&mut self, length: u64, size_bytes: u64, row_size: u64) -> bool {
        if !(1..=SMALL_COMMIT_BYTES).contains(&length) {
            return false;
        }
        let resent = size_bytes % row_size;
        self.resent_bytes += resent;
        resent >= RESENT_MINIMUM_BYTES && size_bytes <= row_size + self.resent_bytes
    }

    /// Counts a small overwrite whose commit is about to store `stored_bytes`. Returns true if the file should get
    /// short rows. Earlier commits must have paid for the copy, so a single overwrite never changes the layout.
    fn record_overwrite(&mut self, stored_bytes: u64, size_bytes: u64) -> bool {
        let resent = stored_bytes.saturating_sub(self.uncommitted_bytes);
        let is_due = resent >= RESENT_MINIMUM_BYTES && size_bytes <= self.resent_bytes;
        self.resent_bytes += resent;
        is_due
    }

    fn is_small(&self) -> bool {
        self.uncommitted_bytes <= SMALL_COMMIT_BYTES * self.uncommitted_places.min(SMALL_COMMIT_PLACES)
    }

    /// Returns true if the uncommitted writes are small, and one of them has changed committed bytes.
    pub(super) fn is_small_overwrite(&self) -> bool {
        self.overwritten_commits == OVERWRITTEN_COMMITS && self.is_small()
    }

    /// Returns true if a recent write has changed committed bytes.
    pub(super) const fn is_overwritten(&self) -> bool {
        self.overwritten_commits > 0
    }

    pub(super) fn record_commit(&mut self) {
        if self.is_small() {
            self.bulk_bytes = 0;
        }
        (self.uncommitted_bytes, self.uncommitted_places) = (0, 0);
        self.overwritten_commits = self.overwritten_commits.saturating_sub(1);
    }
}

impl Contents {
    /// Adapts the layout to the commit that follows, which must only append. A single append does not make a log.
    pub(crate) async fn adapt_to_append(&mut self, target: &CommitTarget) {
        let Some(last) = self.committed.filter(|last| last.grown_since != last.serial) else { return };
        let length = self.size_bytes.saturating_sub(last.size_bytes);
        if self.pattern.record_append(length, last.size_bytes, self.layout.row_size_bytes() as u64)
            && let Some(layout) = log_layout(&self.layout)
        {
            Box::pin(self.change_layout(target, layout)).await;
        }
    }

    /// Adapts the layout to the commit that follows, if that is a small overwrite.
    pub(crate) async fn adapt_to_overwrite(&mut self, target: &CommitTarget) {
        if !self.pattern.is_small_overwrite() {
            return;
        }
        let stored_bytes = self.buffers.dirty_rows().iter().map(|(row, _)| self.row_length(*row) as u64).sum();
        if self.pattern.record_overwrite(stored_bytes, self.size_bytes)
            && let Some(layout) = log_layout(&self.layout)
        {
            Box::pin(self.change_layout(target, layout)).await;
        }
    }

    /// Returns true if both the file and its last commit have a byte at `offset`.
    pub(super) fn is_committed(&self, offset: u64) -> bool {
        self.committed.is_some_and(|last| offset < last.size_bytes.min(self.size_bytes))
    }

    /// Adapts the layout after a write of `range`.
    pub(super) async fn adapt_to_write(&mut self, target: &CommitTarget, range: Range<u64>, is_overwrite: bool) {
        if self.pattern.record_write(range, is_overwrite, self.size_bytes)
            && let Some(layout) = ordinary_layout(&self.layout)
        {
            Box::pin(self.change_layout(target, layout)).await;
        }
    }

    /// Rewrites the file in `layout` if that is cheap. The old contents stay in use unless the copy succeeds.
    async fn change_layout(&mut self, target: &CommitTarget, layout: Layout) {
        let is_cheap = self.size_bytes <= COPY_LIMIT_BYTES && self.hole_bytes() == 0;
        if !is_cheap || self.pattern.has_failed || self.store.is_low_on_space() {
            return;
        }
        let rewritten = match target.begin_for_rows(&self.store, SegmentLayout::Exact(layout), true).await {
            Ok(segment) => self.rewrite_in(target, segment).await,
            Err(error) => Err(error.into()),
        };
        if let Err(error) = rewritten {
            tracing::debug!(key = %target.key, %error, "cannot change the size of the file's rows; keeping it");
            self.pattern.has_failed = true;
        }
    }

    /// Copies all data to `segment`, which becomes the open one. Needs no memory from the row budget. A failure changes
    /// nothing.
    pub(super) async fn rewrite_in(
        &mut self,
        target: &CommitTarget,
        segment: Box<dyn NewSegment>,
    ) -> Result<(), FsError> {
        let mut copy = self.new_empty();
        copy.adopt(segment);
        let row_size = copy.row_size() as u64;
        while let Some(data) = self.next_data(copy.filled_bytes) {
            let rows = copy.split(data.start.max(copy.filled_bytes)).0..copy.layout.row_count(data.end);
            copy.fill(target, rows.start * row_size).await?;
            for row in rows {
                let bytes = self.read(target, row * row_size, copy.row_size()).await?;
                let end = row * row_size + bytes.len() as u64;
                copy.replace_row(target, row, bytes).await?;
                copy.extend_rows(end);
            }
        }
        copy.size_bytes = self.size_bytes;
        // Dropping the old segment aborts it in the background.
        let old = std::mem::replace(self, copy);
        (self.source, self.committed, self.hold) = (old.source, old.committed, old.hold);
        self.keeps_last_commit = old.keeps_last_commit;
        Ok(())
    }
}
