//! Restores the saved contents of open files as unfinished versions, which replace no file.

use cairn_client::Precondition;
use cairn_proto::records::Key;
use cairn_proto::wire::{VersionEnd, VersionImport};
use cairn_report::Failure;

use super::restorer::{RestoreOutcome, Restorer};
use crate::list::saved_file::SavedFile;

impl Restorer<'_> {
    /// Stores `file` as an abandoned version, unless the key's file or one of its unfinished versions has those bytes.
    pub(super) async fn store_unfinished(&self, file: &SavedFile) -> Result<RestoreOutcome, Failure> {
        let key = Key::try_from(file.key.as_str())?;
        let mut existing = Vec::from_iter(self.client.look_up(&key).await?);
        for version in self.client.uncommitted_versions(&key).await? {
            let stays = version.end == VersionEnd::Unfinished && version.until_index == Some(version.since_index);
            if stays && version.entry.entry.size_bytes == file.size {
                existing.extend(self.client.look_up_version(&version).await?);
            }
        }
        for found in &existing {
            if self.has_same_bytes(file, found).await? && self.has_enough_chunks(found).await? {
                return Ok(RestoreOutcome::Present);
            }
        }
        let import = VersionImport { is_unfinished: true, ..VersionImport::default() };
        Ok(match self.upload(key, file, Precondition::None, Some(import)).await? {
            RestoreOutcome::StoredFile { size, .. } => RestoreOutcome::StoredUnfinished { size },
            other => other,
        })
    }
}
