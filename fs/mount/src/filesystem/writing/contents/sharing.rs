//! Copies a committed blob by sharing its rows, in one step or in several.

use std::ops::Range;
use std::sync::Arc;

use cairn_codec::{Digest, row_digest};

use super::Contents;
use super::row_map::RowMap;
use crate::filesystem::posix::FsError;
use crate::filesystem::store::Blob;

/// The start of a blob, which a file shares at the same offsets. Only the digest of the whole blob is known, so the
/// file's digest omits these rows for as long as the copy may continue.
#[derive(Clone)]
pub(crate) struct SharedPrefix {
    blob: Arc<dyn Blob>,
    /// All rows of the blob.
    rows: Arc<RowMap>,
    /// The end of a row, or of the blob.
    end_bytes: u64,
}

impl SharedPrefix {
    pub(crate) const fn end_bytes(&self) -> u64 {
        self.end_bytes
    }

    /// Returns the shared bytes outside holes.
    pub(crate) fn stored_bytes(&self) -> u64 {
        let Some(layout) = self.blob.layout() else { return 0 };
        let row_size = layout.row_size_bytes() as u64;
        let length = |rows: Range<u64>| (rows.end * row_size).min(self.end_bytes) - rows.start * row_size;
        self.rows.data_in(0..layout.row_count(self.end_bytes)).map(length).sum()
    }

    /// Computes the digest of the shared rows. Reads them unless they are all the data of the blob.
    async fn digest(&self) -> Result<Digest, FsError> {
        let Some(layout) = self.blob.layout().filter(|_| self.blob.next_data(self.end_bytes).is_some()) else {
            return Ok(self.blob.digest());
        };
        let (row_size, mut digest) = (layout.row_size_bytes(), Digest::ZERO);
        let data: Vec<Range<u64>> = self.rows.data_in(0..layout.row_count(self.end_bytes)).collect();
        for row in data.into_iter().flatten() {
            digest.add(&row_digest(row, &self.blob.read(row * row_size as u64, row_size).await?));
        }
        Ok(digest)
    }
}

impl Contents {
    /// Returns the prefix of `blob` that the file shares after a copy of `range` to the same offset. It ends with the
    /// last whole row of the range. Returns `None` unless the copy starts in a file without data, or continues the
    /// previous one, and skips nothing but holes.
    pub(crate) fn plan_share(&self, blob: Arc<dyn Blob>, range: &Range<u64>) -> Option<SharedPrefix> {
        let (entry, row_size) = (blob.entry(), blob.layout().unwrap_or(self.layout).row_size_bytes() as u64);
        let end_bytes = if range.end < entry.size_bytes { range.end - range.end % row_size } else { entry.size_bytes };
        let earlier = self.shared.as_ref().filter(|earlier| earlier.blob.entry().blob == entry.blob);
        let from = earlier.map_or(0, SharedPrefix::end_bytes);
        let skips_data = blob.next_data(from).is_some_and(|data| data.start.max(from) < range.start);
        if self.filled_bytes != from || !(from..end_bytes).contains(&range.start) || skips_data {
            return None;
        }
        let rows = earlier.map_or_else(|| Arc::new(RowMap::from_extents(&blob.extents())), |it| Arc::clone(&it.rows));
        Some(SharedPrefix { blob, rows, end_bytes })
    }

    /// Applies a plan of [`Contents::plan_share`], without transferring data. The file must not have changed since.
    pub(crate) async fn share(&mut self, prefix: SharedPrefix) {
        self.size_bytes = self.size_bytes.max(prefix.end_bytes);
        // A blob that is one hole has no rows.
        let Some(layout) = prefix.blob.layout() else { return };
        if layout != self.layout {
            self.abort_segment().await;
            self.layout = layout;
        }
        self.rows.extend_from(&prefix.rows, layout.row_count(prefix.end_bytes));
        (self.filled_bytes, self.source) = (prefix.end_bytes, Some(Arc::clone(&prefix.blob)));
        self.shared = Some(prefix);
    }

    /// Ends a copy by adding its rows to the digest. After an error or a cancellation, the file is unchanged.
    pub(super) async fn finish_sharing(&mut self) -> Result<(), FsError> {
        if let Some(prefix) = self.shared.clone() {
            let digest = Box::pin(prefix.digest()).await?;
            self.digest.add(&digest);
            self.shared = None;
        }
        Ok(())
    }
}
