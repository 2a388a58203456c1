//! Rewrites a stored file in another layout.

use std::sync::Arc;

use cairn_codec::Layout;
use cairn_proto::RefusalCause;
use cairn_proto::records::{Key, Precondition};

use super::blob_writer::BlobWriter;
use crate::capabilities::Feature;
use crate::client::Client;
use crate::commit::Origin;
use crate::error::ClientError;
use crate::reading::{FoundBlob, VersionLookup};

const OPERATION: &str = "recode the file";

/// The result of [`Client::recode`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Recoded {
    /// The file was rewritten.
    Rewritten,
    /// The file already has these numbers of data and code chunks, or has no data.
    Unchanged,
}

impl Client {
    /// Rewrites the file under `key` in `layout`, and calls `progress` with the length of each piece that is done.
    ///
    /// The file keeps its number and attributes. A writer that has it open can still commit, which returns the file to
    /// its old layout. Fails with [`ClientError::KeyChanged`], and changes nothing, if the file was written meanwhile.
    pub async fn recode(&self, key: &Key, layout: Layout, progress: impl FnMut(u64)) -> Result<Recoded, ClientError> {
        self.connection.require(Feature::History, OPERATION).await?;
        let VersionLookup::Found(found, version) = self.look_up_object_version(key, None).await? else {
            return Err(ClientError::KeyNotFound { key: key.to_string() });
        };
        let found = Arc::new(found);
        if found.layout().is_none_or(|old| (old.data(), old.code()) == (layout.data(), layout.code())) {
            return Ok(Recoded::Unchanged);
        }
        // The masters would refuse only the commit, after the whole file was copied.
        if version.is_some_and(|version| version.is_locked) {
            let refusal = RefusalCause::VersionLocked.refusal("; recode it once its lock has ended");
            return Err(ClientError::from_refusal(OPERATION, refusal));
        }
        self.check_replace(key, OPERATION).await?;
        let mut writer = self.writer(key.clone(), Precondition::Blob(found.blob().id), Some(layout));
        if let Err(error) = self.copy_rows(&found, &mut writer, progress).await {
            writer.abort().await;
            return Err(error);
        }
        writer.set_user_attributes(found.user_attributes().clone());
        if let Some(etag) = found.stamped_entry().etag {
            writer.set_etag(etag);
        }
        writer.commit_as(Origin::Recoded, found.entry().attributes, found.blob().writer_killed_by_signal).await?;
        Ok(Recoded::Rewritten)
    }

    /// Copies the whole blob, and fails unless it matches its digest.
    async fn copy_rows(
        &self,
        found: &Arc<FoundBlob>,
        writer: &mut BlobWriter,
        mut progress: impl FnMut(u64),
    ) -> Result<(), ClientError> {
        let reader = self.reader(Arc::clone(found));
        let mut rows = reader.verified_rows();
        loop {
            let hole = rows.skip_hole();
            writer.write_zeros(hole).await?;
            progress(hole);
            let Some(row) = rows.next().await? else { return Ok(()) };
            writer.write(&row).await?;
            progress(row.len() as u64);
        }
    }
}
