//! Supplies the lost data of a blob from its copy. The blob stays the same, so no lock forbids that, and its snapshots
//! become readable too.

use std::collections::HashSet;

use bytes::Bytes;
use cairn_client::{ClientError, FoundBlob};
use cairn_proto::records::{BlobState, Key, KeyEntry};
use cairn_report::Failure;
use futures_util::TryStreamExt;

use super::restorer::Restorer;
use crate::copies::CopyPart;
use crate::error::ends_restore;
use crate::list::saved_file::SavedFile;

/// Maximum number of attempts for one blob. Its lost segments change if a node returns, or a copy of it is supplied.
const ATTEMPTS_LIMIT: usize = 3;

impl Restorer<'_> {
    /// Makes `found` readable again. The copy of `file` must have the same bytes.
    pub(super) async fn supply(&self, file: &SavedFile, found: &FoundBlob) -> Result<(), Failure> {
        let mut result = Box::pin(self.supply_once(file, found)).await;
        for _ in 1..ATTEMPTS_LIMIT {
            if !matches!(result, Err(Failure::Client(ClientError::KeyChanged { .. }))) {
                break;
            }
            let Some(current) = self.client.look_up_blob(*found.entry()).await? else { break };
            result = Box::pin(self.supply_once(file, &current)).await;
        }
        result
    }

    /// Like [`Self::supply`], for data that no lock protects. Returns false if the caller must replace it instead.
    pub(super) async fn try_supply(&self, file: &SavedFile, found: &FoundBlob) -> Result<bool, Failure> {
        if found.layout().is_some_and(|layout| !self.keeps_layout(file, layout)) {
            return Ok(false);
        }
        self.report(file, self.supply(file, found).await)
    }

    /// Supplies the blob from which `file` was saved, if it is still unreadable. A snapshot or another key may have it.
    pub(super) async fn supply_original(&self, file: &SavedFile) -> Result<(), Failure> {
        if !self.may_have_lost_data {
            return Ok(());
        }
        if let Some(original) = self.original(file).await? {
            self.supply_if_lost(file, original).await?;
        }
        // A recoding since the backup has given the contents another blob id.
        let Ok(key) = Key::try_from(file.key.as_str()) else { return Ok(()) };
        let versions = match self.client.versions(&key).await {
            Err(ClientError::AccessDenied { .. }) => Vec::new(),
            versions => versions?,
        };
        for version in versions.iter().filter(|version| version.until_index.is_some()) {
            let KeyEntry { blob, size_bytes, .. } = version.entry.entry;
            if size_bytes != file.size || blob.to_string() == file.uuid {
                continue;
            }
            match self.client.look_up_version(version).await {
                Ok(Some(found)) => self.supply_if_lost(file, found).await?,
                Ok(None) | Err(ClientError::AccessDenied { .. }) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    async fn supply_if_lost(&self, file: &SavedFile, found: FoundBlob) -> Result<(), Failure> {
        // A live blob is usually the key's own, whose chunks the restore has just read.
        let is_suspect = found.blob().state != BlobState::Live || !found.is_readable();
        if is_suspect
            && !self.has_enough_chunks(&found).await?
            && self.has_same_bytes(file, &found).await?
            && self.report(file, self.supply(file, &found).await)?
        {
            (self.notify)(format_args!("backup restore: also repaired the original of {:?}", file.key));
        }
        Ok(())
    }

    /// Returns whether an optional supply has succeeded, and reports an unexpected failure.
    fn report(&self, file: &SavedFile, result: Result<(), Failure>) -> Result<bool, Failure> {
        match result {
            Ok(()) => Ok(true),
            Err(error) if ends_restore(&error) => Err(error),
            Err(Failure::Client(ClientError::AccessDenied { .. } | ClientError::BlobNotFound { .. })) => Ok(false),
            Err(error) => {
                (self.notify)(format_args!("backup restore: cannot repair {:?} in place: {error}", file.key));
                Ok(false)
            }
        }
    }

    async fn supply_once(&self, file: &SavedFile, found: &FoundBlob) -> Result<(), Failure> {
        let mut lost = HashSet::new();
        for segment in found.segments() {
            if !self.can_read(found, segment).await? {
                lost.insert(segment.id);
            }
        }
        if lost.is_empty() {
            return Ok(());
        }
        let mut writer = self.client.begin_supply(found, &lost).await?;
        // `held` is the last part that was read, unless that was a hole, and `end` is the offset after that part.
        let (mut parts, mut held, mut end) = (self.copies.read(file), None::<Bytes>, 0);
        for range in writer.lost_rows() {
            let mut row = vec![0; usize::try_from(range.end - range.start).expect("a row fits in memory")];
            loop {
                if let Some(bytes) = &held {
                    copy_overlap(bytes, end - bytes.len() as u64, &mut row, range.start);
                }
                if end >= range.end {
                    break;
                }
                (end, held) = match parts.try_next().await? {
                    Some(CopyPart::Data(bytes)) => (end + bytes.len() as u64, Some(bytes)),
                    Some(CopyPart::Hole(length)) => (end + length, None),
                    None => return Err(self.copies.damaged(file)),
                };
            }
            writer.write_row(row).await?;
        }
        Ok(writer.finish().await?)
    }
}

/// Copies the bytes that `source` and `target` have in common, given the offset of each in their file.
fn copy_overlap(source: &[u8], source_start: u64, target: &mut [u8], target_start: u64) {
    let skipped = |from: u64, to: u64| usize::try_from(to.saturating_sub(from)).unwrap_or(usize::MAX);
    let source = source.get(skipped(source_start, target_start)..).unwrap_or_default();
    let target = target.get_mut(skipped(target_start, source_start)..).unwrap_or_default();
    let length = source.len().min(target.len());
    target[..length].copy_from_slice(&source[..length]);
}

#[test]
fn only_the_overlap_is_copied() {
    for (start, expected) in [(0, [0; 4]), (8, [3, 0, 0, 0]), (11, [0, 1, 2, 3]), (13, [0, 0, 0, 1]), (20, [0; 4])] {
        let mut row = [0; 4];
        copy_overlap(&[1, 2, 3], start, &mut row, 10);
        assert_eq!(row, expected, "{start}");
    }
}
