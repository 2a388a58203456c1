//! Preserves and reports the changes that a failed session had acknowledged.

use super::{BlobCommit, BlobStore, SessionState};

/// The state of the changes since the last commit.
#[derive(Debug, Default)]
pub(super) struct PendingChanges {
    /// Whether a change has succeeded for its program, and is neither committed nor reported as lost.
    pub(super) are_acknowledged: bool,
    /// The last attempt to commit the contents, if it lost a conflict.
    pub(super) refused: Option<BlobCommit>,
    /// The number of the refused version that holds the contents.
    kept_as: Option<u64>,
}

impl<S: BlobStore> SessionState<S> {
    /// Stores the contents as a refused version if the last attempt to commit them lost a conflict.
    pub(super) async fn keep_refused(&mut self) {
        let Some(commit) = self.pending.refused.take().filter(|commit| commit.size_bytes > 0) else { return };
        match Box::pin(self.store.keep_refused(commit, self.contents.source(), self.target.anchor)).await {
            Ok(version) => self.pending.kept_as = Some(version),
            Err(error) => tracing::warn!(key = %self.target.key, %error, "cannot keep the refused contents"),
        }
    }

    /// Releases the quota claim if no commit will follow, and reports a loss once. Runs after every operation, so that
    /// it covers each way in which a session can fail.
    pub(super) fn settle_pending_changes(&mut self) {
        let failure = self.check().err();
        let has_changes = self.is_dirty && !self.is_unlinked;
        if has_changes && failure.is_none() {
            return;
        }
        self.claim.release();
        let pending = std::mem::take(&mut self.pending);
        if let Some(error) = failure.filter(|_| has_changes && pending.are_acknowledged) {
            let cause = match pending.kept_as {
                Some(version) => format!(
                    "another client changed the file; cairn get --at version:{version} reads the refused contents"
                ),
                None => error.to_string(),
            };
            tracing::warn!(key = %self.target.key, cause, "acknowledged writes were not committed");
            self.store.report_lost_write(&self.target.key, cause);
        }
    }
}
