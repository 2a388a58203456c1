//! The blob from which sealed rows are read. It is opened as rarely as possible, because a database commits many times
//! a second, and each open is a request.

use std::sync::Arc;

use cairn_client::is_log_layout;
use cairn_proto::records::ExtentPage;

use super::row_map::{RowLocation, RowMap};
use super::{CommitTarget, Contents};
use crate::filesystem::posix::FsError;
use crate::filesystem::store::Blob;

/// The source of an earlier commit. It still supplies the rows that have not changed since, and the next source need
/// not fetch its extent pages again.
pub(super) struct EarlierSource {
    blob: Arc<dyn Blob>,
    rows: RowMap,
    has_pages: bool,
}

impl Contents {
    /// Returns a blob that has the sealed `row`. The last commit then stays readable as after
    /// [`Contents::pin_source_blob`]. Only a file with short rows reuses an earlier source, because that keeps all of
    /// its overwritten rows from being collected.
    pub(super) async fn source_of(&mut self, target: &CommitTarget, row: u64) -> Result<Arc<dyn Blob>, FsError> {
        let place = self.rows.place(row).filter(|place| matches!(place, RowLocation::Sealed { .. }));
        if let (None, Some(earlier), Some(place)) = (&self.source, &self.earlier_source, place)
            && is_log_layout(&self.layout)
            && earlier.rows.place(row) == Some(place)
            && self.layout.row_length(earlier.blob.entry().size_bytes, row) >= self.row_length(row)
        {
            self.keeps_last_commit = true;
            return Ok(Arc::clone(&earlier.blob));
        }
        self.pin_source_blob(target).await?.ok_or(FsError::Unfinished)
    }

    /// Has the effect of [`Contents::pin_source_blob`], but leaves the request to the first read that needs it. Returns
    /// false if no hold keeps the last commit until then.
    pub(crate) fn pin_source_later(&mut self) -> bool {
        // The hold of a blob without rows has no effect.
        let is_held = self.hold.is_some() && self.rows.hole_rows() < self.rows.rows();
        self.keeps_last_commit |= is_held;
        is_held
    }

    /// Opens the blob that contains the sealed rows, so that they stay readable if the key is replaced or deleted.
    pub(in crate::filesystem::writing) async fn pin_source_blob(
        &mut self,
        target: &CommitTarget,
    ) -> Result<Option<Arc<dyn Blob>>, FsError> {
        let replaced = || FsError::Replaced { key: target.key.to_string() };
        if let (None, Some(saved)) = (&self.source, self.saved.as_ref().map(|(entry, _)| *entry)) {
            self.source = Some(self.store.open_former(saved).await?.ok_or_else(replaced)?);
        }
        let (None, Some(committed)) = (&self.source, self.committed) else { return Ok(self.source.clone()) };
        let blob = match self.earlier_source.as_ref().map(|earlier| Arc::clone(&earlier.blob)) {
            Some(earlier) => self.store.open_after(&target.key, earlier.as_ref()).await?,
            None => self.store.open(&target.key).await?,
        };
        let is_of_file = blob.as_ref().is_some_and(|blob| blob.entry().file == committed.file);
        let current = if is_of_file || self.keeps_last_commit { blob } else { target.open(&self.store).await? };
        // The masters accept a commit that is based on the blob from which the current one was recoded.
        let is_recoded = current.as_ref().is_some_and(|blob| blob.entry().is_recoding_of(&committed));
        let blob = match current.filter(|blob| blob.entry().blob == committed.blob) {
            None if is_recoded || self.keeps_last_commit => self.store.open_former(committed).await?,
            blob => blob,
        };
        (self.source, self.earlier_source) = (Some(blob.ok_or_else(replaced)?), None);
        Ok(self.source.clone())
    }

    /// Ends the use of the source after a commit. An open blob delays the collection of its data, so it stays open only
    /// if it has extent pages or the commit `is_small_overwrite`.
    pub(super) fn retire_source(&mut self, is_small_overwrite: bool) {
        self.keeps_last_commit = false;
        if let Some(blob) = self.source.take() {
            let extents = blob.extents();
            let (rows, has_pages) = (RowMap::from_extents(&extents), ExtentPage::are_needed_for(&extents));
            self.earlier_source = Some(EarlierSource { blob, rows, has_pages });
        }
        self.earlier_source.take_if(|earlier| !earlier.has_pages && !is_small_overwrite);
    }
}
