//! Makes the mount show all that other clients did before a lock was granted.

use std::sync::Arc;

use cairn_client::{ClientError, WatchEvent};

use super::FileSystem;
use crate::filesystem::locks::WatchProgress;
use crate::filesystem::posix::{FsError, Inode, while_caller_waits};
use crate::filesystem::store::BlobStore;
use crate::filesystem::writing::WriteSession;

impl<S: BlobStore> FileSystem<S> {
    /// Records a result of the watch whose invalidations have been queued.
    pub(super) fn record_watch_progress(&self, event: Option<&WatchEvent>) {
        let Some(progress) = self.cluster_locks.as_ref().map(|locks| &locks.progress) else { return };
        match event {
            Some(WatchEvent::Changes { changes, applied_index }) => {
                let foreign = changes.iter().filter(|change| !self.store.made_change(change.index));
                foreign.for_each(|change| progress.mark_changed(&change.key));
                progress.set_position(Some(*applied_index));
            }
            Some(WatchEvent::Begun { applied_index } | WatchEvent::HistoryLost { applied_index }) => {
                progress.mark_all_changed();
                progress.set_position(Some(*applied_index));
            }
            Some(WatchEvent::CutOff) | None => progress.set_position(None),
        }
    }

    /// Waits until the kernel caches no name or attribute from before log index `index`. The kernel locks a directory
    /// to invalidate a name, which cannot deadlock because it holds no such lock during a lock request.
    pub(super) async fn catch_up_names(&self, progress: &WatchProgress, index: u64) -> Result<(), FsError> {
        let caught_up = async {
            if !progress.reach(index).await {
                progress.mark_all_changed();
                self.handle_watch_gap().await;
            }
            if let Some(kernel) = self.kernel.kernel() {
                kernel.flush().await;
            }
            Ok(())
        };
        while_caller_waits(caught_up).await
    }

    /// Moves the write sessions without uncommitted changes to their current versions, because their names refer to
    /// them (S7). `locked` is the session of the locked file, which is checked even if it has changes.
    pub(super) async fn catch_up_sessions(
        &self,
        progress: &WatchProgress,
        locked: Option<&WriteSession<S>>,
    ) -> Result<(), FsError> {
        let _comparison = while_caller_waits(async { Ok(progress.comparison.lock().await) }).await?;
        let mut sessions = self.sessions.between(None, None);
        let is_locked = |session: &WriteSession<S>| locked.is_some_and(|locked| locked.number() == session.number());
        sessions.retain(|(_, session)| session.clean_commit().is_some() || is_locked(session));
        let mut new = progress.mark_compared(sessions.iter().map(|(key, it)| (key.clone(), it.number())).collect());
        new.sort_unstable();
        for (key, session) in sessions.iter().filter(|(_, session)| new.binary_search(&session.number()).is_ok()) {
            match self.catch_up_session(session).await {
                Ok(true) => {}
                Ok(false) => progress.mark_changed(key),
                // Without the right to read it, the program cannot see the outdated data either.
                Err(FsError::Store(error @ ClientError::AccessDenied { .. })) => {
                    tracing::debug!(%key, %error, "cannot check an open file for a newer version");
                }
                Err(error) => {
                    progress.mark_all_changed();
                    return Err(error);
                }
            }
        }
        for (_, session) in sessions {
            session.renew_handles();
        }
        Ok(())
    }

    /// Returns true if the session is based on the current version afterwards.
    async fn catch_up_session(&self, session: &Arc<WriteSession<S>>) -> Result<bool, FsError> {
        let current = while_caller_waits(self.entry(&session.key())).await?.map(|current| current.entry);
        if current.map(|entry| entry.blob) == session.stored().map(|stored| stored.blob) {
            return Ok(true);
        }
        if current.map(|entry| entry.file) != session.stored().map(|stored| stored.file) {
            self.follow_session(session).await?;
        }
        let mut state = session.lock().await;
        let before = state.final_entry().map(|(entry, _)| entry);
        let followed = if session.has_ended() { Ok(true) } else { state.follow_key().await };
        if let Some(old) = before.filter(|old| state.final_entry().is_some_and(|(new, _)| new.blob != old.blob))
            && state.final_entry().is_some_and(|(new, _)| !new.is_recoding_of(&old))
            && let (Some(locks), Ok(id)) = (&self.cluster_locks, Inode::of_file(old.file))
        {
            locks.mark_outdated(id);
        }
        if followed == Ok(false) {
            self.sessions.unbind(session);
        }
        let is_clean = state.is_clean();
        self.unlock(session, state, None).await;
        followed.map(|_| is_clean)
    }
}
