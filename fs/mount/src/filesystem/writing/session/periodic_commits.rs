//! Commits that no program has requested, and that an outage therefore only postpones.

use std::sync::Arc;

use super::{SessionState, WriteSession};
use crate::filesystem::posix::FsError;
use crate::filesystem::store::BlobStore;

impl<S: BlobStore> WriteSession<S> {
    /// Opens a segment without holding the session's lock. The session uses it unless it is filling another one.
    pub(crate) async fn renew_segment(&self) -> Result<(), FsError> {
        let state = self.lock().await;
        let (store, target, layout) = (Arc::clone(&state.store), state.target.clone(), state.contents.layout());
        drop(state);
        let segment = target.begin(&*store, Some(layout), target.only_appends).await?;
        let mut state = self.lock().await;
        let is_same = state.contents.layout() == layout && state.target.precondition == target.precondition;
        // The first transaction of an exclusive create may hold its name.
        if is_same
            && state.check().is_ok()
            && !self.has_ended()
            && !state.reserves_key()
            && !state.contents.has_sent_rows()
        {
            state.contents.adopt(segment);
        }
        Ok(())
    }
}

impl<S: BlobStore> SessionState<S> {
    /// Commits a file that has a name and uncommitted changes. A temporary error leaves the session intact if all
    /// changes are still in memory.
    pub(crate) async fn commit_or_postpone(&mut self) -> Result<(), FsError> {
        self.check()?;
        let (checkpoint, base) = (self.contents.checkpoint(), self.committed);
        self.is_changing = true;
        let committed = self.commit_or_reapply(0).await;
        if committed.as_ref().is_err_and(FsError::is_temporary)
            && self.committed == base
            && checkpoint.is_some_and(|checkpoint| self.contents.roll_back(checkpoint))
        {
            (self.is_changing, self.pending.refused) = (false, None);
            return committed;
        }
        self.finish_operation(committed).await
    }
}
