//! Preserves and reports the writes that a mount could not commit.

use cairn_proto::ids::BlobId;
use cairn_proto::records::Precondition;
use cairn_proto::wire;

use super::blob_commit::{BlobCommit, FileChange, commit_request};
use crate::directories::Anchor;
use crate::error::ClientError;
use crate::shared::Client;

impl Client {
    /// Stores a commit that lost a conflict as a refused version, and returns the version's number. Its transaction must
    /// still be open. `source` is the blob whose extents it reuses.
    #[doc(hidden)]
    pub async fn keep_refused(
        &self,
        commit: BlobCommit,
        source: Option<BlobId>,
        anchor: Option<Anchor>,
    ) -> Result<u64, ClientError> {
        // This precondition never holds, so a master that ignores `keeps_refused` changes nothing.
        let commit = BlobCommit { precondition: Precondition::Blob(commit.blob), ..commit };
        let file = FileChange { source, ..FileChange::default() };
        let request = wire::CommitBlobRequest {
            pages: self.connection.pages_to_send(&commit, file).await?,
            anchor: anchor.map(Into::into),
            keeps_refused: true,
            ..commit_request(&commit, file)
        };
        Ok(self.connection.send_commit(&commit, request).await?.applied_index)
    }

    /// Reports to the masters that an acknowledged change of `key` was not stored.
    #[doc(hidden)]
    pub fn report_lost_write(&self, key: String, cause: String) {
        self.connection.sessions.add_lost_write(key, cause);
    }

    /// Returns the number of acknowledged changes that a mount on this client could not store.
    pub fn lost_writes(&self) -> u64 {
        self.connection.sessions.lost_writes().map_or(0, |report| report.count)
    }
}
