//! Commits the data of an open file before another process deletes or replaces it, so that `cairn undo` can bring back
//! what a local disk had. A process that removes a file which it is writing discards a temporary file.

use std::sync::Arc;
use std::time::Duration;

use cairn_client::Client;
use futures_util::FutureExt;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::FileSystem;
use crate::filesystem::posix::{
    FsError, calling_thread, check_caller, file_is_waiting, has_writable_descriptor, while_caller_waits,
};
use crate::filesystem::store::REPLACE_RIGHTS;
use crate::filesystem::writing::{SessionGuard, WriteSession};

/// The time without progress after which a deletion continues without the commit.
const SAVE_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout after a recent outage, so that the open files of a tree do not each wait for the full time.
const OUTAGE_SAVE_TIMEOUT: Duration = Duration::from_secs(2);
/// The time for which an outage counts as recent.
const RECENT_OUTAGE: Duration = Duration::from_secs(30);

impl FileSystem {
    /// Prepares the deletion or the replacement of the file of `session`. Fails only if the caller has timed out.
    pub(super) async fn prepare_removal(
        &self,
        session: &Arc<WriteSession>,
        state: &mut SessionGuard<'_>,
    ) -> Result<(), FsError> {
        let is_written = session.was_opened() && !session.has_ended() && state.has_uncommitted_data();
        if is_written && !self.is_written_by_caller(session, state.last_writer()).await {
            state.set_saving(true);
            let saved = Box::pin(self.save_or_record_loss(session, state)).await;
            state.set_saving(false);
            self.files.publish(session, state, None);
            check_caller()?;
            if let Err(error) = saved {
                let key = session.key();
                tracing::warn!(%key, %error, "the history gets no record of a deleted file's uncommitted data");
                let cause = format!("{}, and the history cannot record that: {error}", Client::UNRECORDED_DELETION);
                self.store.report_lost_write(&key, cause);
            }
        }
        state.keep_last_commit().await;
        Ok(())
    }

    /// Returns true only if the calling process is known to contain the thread `writer`, or to have a descriptor of the
    /// file, as the children of its creator do.
    async fn is_written_by_caller(&self, session: &WriteSession, writer: Option<u32>) -> bool {
        let Some(caller) = calling_thread() else { return false };
        let process_of = |thread| self.callers.process_of(thread);
        writer == Some(caller)
            || writer.and_then(process_of).is_some_and(|process| process_of(caller) == Some(process))
            || has_writable_descriptor(caller, [session.inode(), session.shown_inode()]).await
    }

    async fn save_or_record_loss(&self, session: &WriteSession, state: &mut SessionGuard<'_>) -> Result<(), FsError> {
        let key = session.key();
        let is_kept = while_caller_waits(async {
            if !self.store.keeps_history().await? {
                return Ok(false);
            }
            // A commit would otherwise make the deletion of a new file fail.
            self.store.check_rights(&key, REPLACE_RIGHTS).await.map(|()| true)
        });
        // Only the deletion of a file that was never committed needs no master.
        let is_kept = if state.is_in_store() {
            is_kept.await?
        } else {
            let outage = self.store.outage_since();
            timeout_at(outage.unwrap_or_else(Instant::now) + self.save_timeout(), is_kept)
                .await
                .map_err(|_| file_is_waiting())??
        };
        if !is_kept {
            return Ok(());
        }
        // Half of an update under a lock is worse than the last commit.
        if !(state.is_changed_in_place() && self.is_locked_here(session)) {
            match state.commit_before_deletion(self.lack_of_progress().boxed()).await {
                Ok(()) => return Ok(()),
                Err(error) => tracing::warn!(%key, %error, "cannot commit an open file before its deletion"),
            }
        }
        Ok(state.record_loss().await?)
    }

    /// Leaves most of a short deadline to the deletion itself.
    fn save_timeout(&self) -> Duration {
        self.stall_limit.map_or(SAVE_TIMEOUT, |deadline| SAVE_TIMEOUT.min(deadline / 3))
    }

    /// Completes when no data has been transferred for the timeout.
    async fn lack_of_progress(&self) {
        let mut since = Instant::now();
        let had_outage = since.checked_sub(RECENT_OUTAGE).is_some_and(|at| self.store.had_outage_since(at));
        let limit = if had_outage { self.save_timeout().min(OUTAGE_SAVE_TIMEOUT) } else { self.save_timeout() };
        loop {
            sleep_until(since + limit).await;
            let Some(at) = self.last_useful_transfer().filter(|at| *at > since) else { return };
            since = at;
        }
    }
}
