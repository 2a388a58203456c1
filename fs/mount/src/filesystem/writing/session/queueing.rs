//! Keeps a file from being processed, or from replacing another, before its writer has finished it.

use std::ops::Range;
use std::time::Duration;

use cairn_client::{OnOutage, Precondition};

use super::limits::PlannedSize;
use super::{SessionState, WriteSession};
use crate::filesystem::posix::FsError;

/// The time within which the kernel's release of a closed file arrives. Programs rename such files immediately.
const RELEASE_DELAY: Duration = Duration::from_millis(100);

/// The evidence on whether the contents are all that the writer means to store.
#[derive(Debug, Default)]
pub(super) struct Completeness {
    /// Whether the writer that started the file still has it open, and has not synced it.
    pub(super) awaits_close: bool,
    /// The refusal or the kill that followed the last successful change.
    pub(super) interruption: Option<FsError>,
    /// The size and the written range of the change whose refusal is the last interruption, if it lacked space.
    pub(super) refused_change: Option<(PlannedSize, Option<Range<u64>>)>,
}

impl WriteSession {
    /// Commits an unfinished file again after a rename has added it to a queue, so that the queue waits for its writer.
    pub(crate) async fn hold_in_new_queues(&self) {
        let is_due = |state: &SessionState| {
            let is_usable = state.check().is_ok() && !state.is_unlinked() && self.has_writers();
            is_usable && state.stays_open() && matches!(state.target.precondition, Precondition::Blob(_))
        };
        let held = async {
            tokio::time::sleep(RELEASE_DELAY).await;
            if !is_due(&*self.lock().await) || !self.fetch_save_terms().await?.may_hold_in_queue() {
                return Ok(());
            }
            let mut state = self.lock().await;
            if !is_due(&state) {
                return Ok(());
            }
            state.is_dirty = true;
            OnOutage::Wait.apply_to(state.commit_or_postpone()).await
        };
        if let Err(error) = Box::pin(held).await {
            tracing::warn!(key = %self.key(), %error, "a queue may run a renamed file that is still open");
        }
    }
}

impl SessionState {
    /// Returns true if the file's queues must not take the next commit yet.
    pub(super) const fn stays_open(&self) -> bool {
        self.completeness.awaits_close || self.completeness.interruption.is_some()
    }

    /// Lets the queues take the following commits, unless those are incomplete.
    pub(crate) const fn mark_finished(&mut self) {
        self.completeness.awaits_close = false;
    }

    /// Records that `cause` has ended the writer, so that a file which it has started is incomplete.
    pub(crate) fn interrupt(&mut self, cause: FsError) {
        if self.completeness.awaits_close {
            self.completeness.interruption.get_or_insert(cause);
        }
    }

    /// Records the `result` of a change, if that is a refusal.
    pub(crate) fn note_refusal<T>(&mut self, result: Result<T, FsError>) -> Result<T, FsError> {
        if let Some(refusal) = result.as_ref().err().filter(|error| error.is_refusal()) {
            (self.completeness.interruption, self.completeness.refused_change) = (Some(refusal.clone()), None);
        }
        result
    }

    /// Fails if the file was opened with `O_TRUNC` and its last change was refused. A commit would replace its contents
    /// with a part, as after a failed `cp`.
    pub(crate) fn check_replacement(&self) -> Result<(), FsError> {
        let replaces = self.target.precondition == Precondition::None
            && self.life.has_name()
            && self.stored.is_some_and(|stored| stored.size_bytes > 0);
        self.completeness.interruption.clone().filter(|cause| replaces && cause.is_refusal()).map_or(Ok(()), Err)
    }

    /// Allows the commit of a refused replacement if its refused change would fit now. The check keeps a program that
    /// syncs after its failure, such as `dd conv=fsync`, from replacing a file with a part.
    pub(super) async fn readmit_replacement(&mut self) -> Result<(), FsError> {
        let is_refused = self.check().is_ok() && self.check_replacement().is_err();
        if let Some((size, written)) = self.completeness.refused_change.clone().filter(|_| is_refused) {
            self.admit(size, written).await?;
            self.completeness.interruption = None;
        }
        Ok(())
    }

    /// Lets the queues take the last commit if it is complete, or with `is_final` sets it aside if it is not.
    pub(crate) async fn release_from_queues(&mut self, is_final: bool) {
        let Some(stored) = self.stored.filter(|_| is_final || !self.stays_open()) else { return };
        let is_incomplete = self.completeness.interruption.is_some() || self.check().is_err();
        if let Err(error) = OnOutage::Wait.apply_to(self.store.end_write(stored.file, is_incomplete)).await {
            tracing::warn!(key = %self.target.key, %error, "cannot report a closed file; it waits in its queues");
        }
    }
}
