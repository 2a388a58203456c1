//! Gives the history the uncommitted data of a file that loses its name, or else a record that the history lacks it.
//!
//! That *loss record* is an empty refused version. It needs no node, and `cairn undo` names the files that have one.

use cairn_client::{Anchoring, BlobCommit, ClientError, FileChange, OnOutage, Precondition, RequestContext};
use cairn_proto::records::StampedEntry;
use futures_util::future::BoxFuture;

use super::SessionState;
use crate::filesystem::posix::FsError;

impl SessionState {
    /// Returns true if the file has a name, and bytes that its last commit may lack.
    pub(crate) fn has_uncommitted_data(&self) -> bool {
        self.check().is_ok() && self.is_dirty && !self.is_unlinked() && self.contents.size_bytes() > 0
    }

    pub(crate) const fn last_writer(&self) -> Option<u32> {
        self.last_writer
    }

    /// Returns true if the uncommitted changes have modified bytes of the last commit without replacing the whole file.
    pub(crate) fn is_changed_in_place(&self) -> bool {
        matches!(self.target.precondition, Precondition::Blob(_)) && !self.has_only_appended()
    }

    /// Commits the file, unless `give_up` completes before the nodes have its data. After a failure, the handles keep
    /// working if the mount can still store all changes.
    pub(crate) async fn commit_before_deletion(&mut self, give_up: BoxFuture<'_, ()>) -> Result<(), FsError> {
        self.resume().await?;
        let (checkpoint, base) = (self.contents.checkpoint(), self.committed);
        self.is_changing = true;
        let commit = async {
            let attempt = self.try_commit_unless(0, give_up).await;
            self.resolve_conflicts(attempt, 0).await
        };
        // A request that was sent must not end with an unknown outcome, or the file could appear after its deletion.
        let committed = OnOutage::Wait.apply_to(commit).await;
        if committed.is_err() && self.roll_back(checkpoint, base) {
            return committed;
        }
        self.finish_change(committed).await
    }

    /// Writes a loss record. A file that was never committed first gets an empty version, so that the history has its
    /// deletion.
    pub(crate) async fn record_loss(&mut self) -> Result<(), ClientError> {
        let empty = || BlobCommit::of_new_empty_key(self.target.key.clone(), self.attributes);
        let (placeholder, record) = (empty(), empty());
        if self.stored.is_none() {
            let change = FileChange { number: self.new_file, ..FileChange::default() };
            let commit = self.store.commit_blob(placeholder, change, None, Anchoring::from(self.target.anchor));
            let entry = OnOutage::Wait.apply_to(RequestContext::with_origin(self.origin.clone(), commit)).await?;
            self.set_stored(StampedEntry::committed(entry, Some(self.stored_changed)));
            self.target.precondition = Precondition::None;
            if let Some(reservation) = self.reservation.take() {
                reservation.finish();
            }
        }
        // The masters refuse a version whose source was purged, so the record cannot bring back a purged name.
        let source = self.stored.map(|stored| stored.blob);
        self.store.keep_refused(record, source, self.target.anchor).await.map(drop)
    }

    /// Writes a loss record after another client has deleted or replaced the file, if its next commit will be refused.
    /// Appends and the first commit after a truncating open still find a place.
    pub(crate) async fn record_loss_after_remote_deletion(&mut self) -> Result<(), ClientError> {
        let is_doomed = matches!(self.target.precondition, Precondition::Blob(_)) && !self.target.only_appends;
        if is_doomed && self.has_uncommitted_data() && !self.pending.is_loss_recorded {
            self.record_loss().await?;
            self.pending.is_loss_recorded = true;
        }
        Ok(())
    }
}
