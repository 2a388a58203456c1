//! Preserves and reports the changes that a failed session had acknowledged.

use cairn_client::{BlobCommit, ClientError, OnOutage, Precondition, SessionFence};
use cairn_proto::records::Key;
use tokio::time::Instant;

use super::SessionState;
use crate::filesystem::posix::FsError;
use crate::filesystem::writing::contents::{CommitTarget, FrozenContents};

/// The system calls that have changed the data since the last commit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum ChangeKind {
    /// Only `O_APPEND` writes, if any.
    #[default]
    Appends,
    /// A truncation to length 0 and later `O_APPEND` writes, which fit any version.
    Truncation,
    Other,
}

/// The place where contents that were not committed are stored.
#[derive(Debug)]
pub(super) enum KeptContents {
    /// The refused version of this key that has this number.
    Version(Key, u64),
    /// The file with this name in the same directory.
    File(String),
    /// The place that this text describes, after another failure than a conflict.
    Saved(String),
}

/// The state of the changes since the last commit.
#[derive(Debug, Default)]
#[allow(clippy::struct_excessive_bools, reason = "the flags are independent")]
pub(super) struct PendingChanges {
    /// Whether a change has succeeded for its program, and is neither committed nor reported as lost.
    pub(super) are_acknowledged: bool,
    pub(super) kind: ChangeKind,
    /// The last attempt to commit the contents, if it lost a conflict, and the time of the last write before it.
    pub(super) refused: Option<(BlobCommit, Instant)>,
    /// Whether the history has a record that it lacks the changes.
    pub(super) is_loss_recorded: bool,
    pub(super) kept_as: Option<KeptContents>,
    /// Whether the changes have outlasted their client session or their last handle. No later write then makes their
    /// commit replace another client's.
    pub(super) is_late: bool,
    /// Whether the commit was refused because an outage had delayed it.
    was_late: bool,
    /// The client session in which the first of the changes was accepted.
    pub(super) fence: Option<SessionFence>,
}

impl SessionState {
    /// Fails the session of a change that no program believes to have succeeded, which loses nothing.
    pub(crate) async fn revoke(&mut self, error: FsError) -> FsError {
        self.pending.are_acknowledged = false;
        self.fail(error).await
    }

    /// Fails the session of a file whose replacement was refused. The part becomes a refused version, or without a history
    /// an unfinished one.
    pub(super) async fn give_up_replacement(&mut self, refusal: FsError) {
        if self.has_uncommitted_data() {
            let keep = async {
                if self.store.keeps_history().await? { self.keep_as_refused().await } else { self.save_finally().await }
            };
            match OnOutage::Wait.apply_to(keep).await {
                Ok(outcome) => self.pending.kept_as = Some(KeptContents::Saved(outcome)),
                Err(error) => tracing::info!(key = %self.target.key, %error, "cannot keep the part of a refused file"),
            }
        }
        self.fail(refusal).await;
    }

    /// Stores the contents as a refused version, and returns a description of it.
    pub(super) async fn keep_as_refused(&mut self) -> Result<String, FsError> {
        let commit = self.seal_contents(0, true).await?;
        let version = self.store.keep_refused(commit, self.contents.source(), self.target.anchor).await?;
        self.saves.is_superseded = true;
        Ok(format!("cairn get KEY FILE --at version:{version} reads its contents"))
    }

    /// Stores the changes as a refused version if `error` denies access to the file, or if the last attempt to commit
    /// them lost a conflict. A late commit becomes a file of its own if the history cannot keep it.
    pub(super) async fn keep_refused(&mut self, error: &FsError) {
        let (refused, written_at) = self.pending.refused.take().unzip();
        self.pending.was_late = written_at.is_some_and(|at| self.pending.is_late || self.store.had_outage_since(at));
        let kept = if matches!(error, FsError::Store(ClientError::AccessDenied { .. })) {
            let Some(from) = self.start_of_own_bytes() else { return };
            self.keep_own_bytes(from).await
        } else {
            let Some(commit) = refused.filter(|commit| commit.size_bytes > 0) else { return };
            self.keep_commit(commit).await
        };
        match kept {
            Ok(kept) => (self.pending.kept_as, self.saves.is_superseded) = (Some(kept), true),
            Err(error) => tracing::warn!(key = %self.target.key, %error, "cannot keep the refused contents"),
        }
    }

    async fn keep_commit(&mut self, commit: BlobCommit) -> Result<KeptContents, FsError> {
        let replaces_any_version =
            self.commit_precondition() == Precondition::None || self.pending.kind == ChangeKind::Truncation;
        // A late replacement follows no rename, so its version belongs to the key that the report names.
        let anchor = self.target.anchor.filter(|_| !(self.pending.was_late && replaces_any_version));
        match self.store.keep_refused(commit.clone(), self.contents.source(), anchor).await {
            Ok(version) => Ok(KeptContents::Version(self.target.key.clone(), version)),
            Err(error) if self.pending.was_late && !matches!(error, ClientError::OutcomeUnknown { .. }) => {
                tracing::info!(key = %self.target.key, %error, "cannot keep a refused version; storing a conflict copy");
                self.keep_as_conflict_copy(commit).await.map(KeptContents::File)
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Returns the offset of the acknowledged changes, if they reach the end of the file without holes or stored bytes.
    fn start_of_own_bytes(&self) -> Option<u64> {
        let (from, size_bytes) = (self.unchanged_bytes, self.contents.size_bytes());
        let replaces_all =
            self.pending.kind == ChangeKind::Truncation || !matches!(self.target.precondition, Precondition::Blob(_));
        let are_contiguous =
            self.target.only_appends || ((replaces_all || self.has_only_appended()) && self.contents.hole_bytes() == 0);
        let are_pending = self.pending.are_acknowledged && !self.is_unlinked() && from < size_bytes;
        (are_pending && are_contiguous).then_some(from)
    }

    /// Copies the bytes after `from` into a refused version of the key that the program opened. The version shares
    /// nothing with the file, which the access key may no longer read.
    async fn keep_own_bytes(&mut self, from: u64) -> Result<KeptContents, FsError> {
        let key = self.opened_key.clone();
        let target = CommitTarget { key, anchor: None, precondition: Precondition::None, only_appends: false };
        let mut own = self.contents.new_empty();
        own.append_from(&target, &mut self.contents, from).await?;
        let FrozenContents { extents, size_bytes, digest } = own.freeze(&target).await?;
        let empty = BlobCommit::of_new_empty_key(target.key.clone(), self.attributes);
        let mut commit = BlobCommit { extents, size_bytes, digest, ..empty };
        commit.sealed = own.seal(&commit).await?;
        Ok(KeptContents::Version(target.key, self.store.keep_refused(commit, None, None).await?))
    }

    /// Releases the quota claim if no commit will follow, and reports a loss once. Runs after every operation, so that
    /// it covers each way in which a session can fail. Returns true if it has reported a loss.
    pub(super) fn settle_pending_changes(&mut self) -> bool {
        let failure = self.check().err();
        let has_changes = self.is_dirty && !self.is_unlinked();
        if has_changes && failure.is_none() {
            self.bind_to_client_session();
            return false;
        }
        self.claim.release();
        let pending = std::mem::take(&mut self.pending);
        if self.is_dirty && failure.is_none() {
            // The data of an unlinked file may still be committed to its links.
            self.pending.fence = pending.fence;
            self.bind_to_client_session();
            return false;
        }
        let Some(error) = failure.filter(|_| has_changes && pending.are_acknowledged) else { return false };
        let when = if pending.was_late { " while an outage delayed the commit" } else { "" };
        let (key, conflict) = (&self.target.key, format!("another client changed the file{when}"));
        let (key, cause) = match &pending.kept_as {
            Some(KeptContents::Version(key, version)) => {
                (key, format!("{conflict}; cairn get KEY FILE --at version:{version} reads the refused contents"))
            }
            Some(KeptContents::File(name)) => {
                (key, format!("{conflict}; the refused contents are beside it in {name:?}"))
            }
            Some(KeptContents::Saved(outcome)) => (key, format!("{error}; {outcome}")),
            None if self.keeps_unfinished() => {
                (key, format!("{error}; cairn versions lists an unfinished version with the earlier writes"))
            }
            None => (key, error.to_string()),
        };
        tracing::warn!(%key, cause, "acknowledged writes were not committed");
        self.store.report_lost_write(key, cause);
        true
    }
}
