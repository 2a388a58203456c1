//! Continues a write session after the client session has ended, or saves its data if it must not be committed.

use cairn_client::{ClientError, OnOutage, SessionFence};
use cairn_proto::records::Usage;

use super::SessionState;
use super::losses::KeptContents;
use crate::filesystem::posix::FsError;

impl SessionState {
    /// Returns the fence of the uncommitted changes. The first call binds them to the current client session.
    pub(super) fn bind_to_client_session(&mut self) -> &SessionFence {
        self.pending.fence.get_or_insert_with(|| self.store.session_fence())
    }

    fn check_fence(&self) -> Result<(), ClientError> {
        self.pending.fence.as_ref().map_or(Ok(()), |fence| fence.check("store the file"))
    }

    /// Returns true if an operation that has failed with `error` can be repeated after [`Self::resume`].
    pub(super) async fn may_resume_after(&mut self, error: &FsError) -> bool {
        let may_have_applied = matches!(error, FsError::Store(ClientError::OutcomeUnknown { .. }));
        self.check_fence().is_err() && !may_have_applied && self.contents.is_intact().await
    }

    /// Moves the uncommitted changes to the current client session if theirs has timed out. After an eviction or the loss
    /// of a lock, another client may rely on the file's last commit, so this saves them and fails the session.
    pub(crate) async fn resume(&mut self) -> Result<(), FsError> {
        self.check()?;
        match self.store.check_locks().and_then(|()| self.check_fence()) {
            Ok(()) => Ok(()),
            Err(ended) => Box::pin(OnOutage::Wait.apply_to(self.resume_after(ended.into()))).await,
        }
    }

    async fn resume_after(&mut self, ended: FsError) -> Result<(), FsError> {
        // An empty file with a reserved name is a lock, which another client may have taken meanwhile.
        let was_lock = self.reservation.take().is_some() && self.contents.size_bytes() == 0;
        let may_commit = match self.pending.fence.clone() {
            Some(fence) if self.store.check_locks().is_ok() && !was_lock && self.contents.is_intact().await => {
                self.store.has_timed_out(&fence).await.map_err(FsError::from)
            }
            _ => Ok(false),
        };
        match may_commit {
            Ok(true) => {}
            Ok(false) => return Err(self.save_and_fail(ended).await),
            Err(error) => return Err(self.fail(error).await),
        }
        tracing::info!(key = %self.target.key, "the session has timed out; continuing the file in a new one");
        (self.pending.fence, self.pending.is_late) = (Some(self.store.session_fence()), true);
        self.saves.set_usage(Usage::default());
        Ok(())
    }

    /// Stores the uncommitted data beside the file if the mount still has it, and fails the session with `error`.
    pub(crate) async fn save_and_fail(&mut self, error: FsError) -> FsError {
        if self.has_uncommitted_data() && self.contents.is_intact().await {
            match self.save_finally().await {
                Ok(outcome) => self.pending.kept_as = Some(KeptContents::Saved(outcome)),
                Err(error) => tracing::warn!(key = %self.target.key, %error, "cannot save the uncommitted data"),
            }
        }
        // The creation or truncation by `open` is lost too.
        self.pending.are_acknowledged = true;
        self.fail(error).await
    }
}
