//! Stores the changes of files that stay open: periodically, and when the mount stops.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use cairn_client::OnOutage;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep_until};

use super::FileSystem;
use crate::filesystem::posix::FsError;
use crate::filesystem::writing::{SaveTerms, SessionState, WriteSession};

/// The maximum number of concurrent periodic commits and saves. They leave most of the client's request slots to
/// programs.
const CONCURRENCY_LIMIT: usize = 16;
/// The maximum number of searches for due files per interval.
const SEARCHES_PER_INTERVAL: u32 = 32;
/// The number of attempts per interval for a file that lacks masters, nodes or space.
const RETRIES_PER_INTERVAL: u32 = 10;
/// A longer interval has the same effect, and could not be added to an [`Instant`].
const INTERVAL_LIMIT: Duration = Duration::from_hours(365 * 24);

/// The treatment of an open file's changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Treatment {
    Commit,
    Save,
    Skip,
}

impl FileSystem {
    /// Stores the changes that no program commits, until dropped.
    pub(crate) async fn store_periodically(&self) {
        tokio::join!(self.store_due_files(), self.files.repeat_postponed_commits());
    }

    /// Stores each open file whose oldest unsaved change is one interval old, until dropped. Returns immediately if
    /// there is no interval.
    async fn store_due_files(&self) {
        let Some(interval) = self.options.commit_interval.filter(|interval| !interval.is_zero()) else { return };
        let (interval, turns) = (interval.min(INTERVAL_LIMIT), &Semaphore::new(CONCURRENCY_LIMIT));
        let (mut running, mut started) = (FuturesUnordered::new(), HashSet::new());
        let (mut next_search, mut retries) = (Instant::now(), HashMap::new());
        loop {
            tokio::select! {
                Some((number, pause)) = running.next() => {
                    let retry: Instant = Instant::now() + pause;
                    started.remove(&number);
                    retries.insert(number, retry);
                    next_search = next_search.min(retry);
                    continue;
                }
                () = sleep_until(next_search) => {}
            }
            // A file that changes after this search is due after the next one.
            let now = Instant::now();
            next_search = now + interval;
            retries.retain(|_, retry| *retry > now);
            for session in self.sessions.live().into_iter().filter(|session| !session.has_ended()) {
                let (number, Some(since)) = (session.number(), session.unsaved_since()) else { continue };
                let due = retries.get(&number).copied().unwrap_or(now).max(since + interval);
                if due > now {
                    next_search = next_search.min(due);
                } else if started.insert(number) {
                    running.push(async move {
                        let _turn = turns.acquire().await;
                        (number, self.store_or_postpone(&session, interval).await)
                    });
                }
            }
            next_search = next_search.max(now + interval / SEARCHES_PER_INTERVAL);
        }
    }

    /// Stores an open file, and returns the time until the next attempt may begin.
    async fn store_or_postpone(&self, session: &Arc<WriteSession>, interval: Duration) -> Duration {
        let Err(error) = Box::pin(self.store_open_file(session)).await else { return interval / SEARCHES_PER_INTERVAL };
        tracing::warn!(key = %session.key(), %error, "periodic commit postponed; the file keeps its uncommitted data");
        if error.is_temporary() { interval / RETRIES_PER_INTERVAL } else { interval }
    }

    /// Commits or saves a session, or records its loss. Fails if that has to wait for another attempt. The requests
    /// that an outage would delay come first, and do not block the writer.
    async fn store_open_file(&self, session: &Arc<WriteSession>) -> Result<(), FsError> {
        let is_stored = !session.has_failed() && session.file_attributes().has_name;
        let terms = if is_stored { session.fetch_save_terms().await? } else { SaveTerms::default() };
        let mut state = session.lock().await;
        if !state.is_clean() && state.resume().await.is_ok() {
            state.restrict_stored_mode().await?;
        }
        let treatment = self.treatment(session, &state, &terms);
        if treatment == Treatment::Skip {
            state.skip_save().await;
            return Ok(());
        }
        drop(state);
        let spare = if treatment == Treatment::Save { Some(session.open_spare_segments().await?) } else { None };
        // The commit reports all other errors.
        if treatment == Treatment::Commit
            && let Err(error) = session.renew_segment().await
            && error.is_temporary()
        {
            return Err(error);
        }
        let mut state = session.lock().await;
        if session.has_ended() || self.treatment(session, &state, &terms) != treatment {
            return Ok(());
        }
        state.set_saving(true);
        if self.options.commits_all {
            state.mark_finished();
        }
        let stored = match spare {
            Some(spare) => OnOutage::Wait.apply_to(state.save(&terms, spare)).await,
            None => OnOutage::Wait.apply_to(state.commit_or_postpone()).await,
        };
        state.set_saving(false);
        self.files.unlock_after_commit(session, state).await;
        match stored {
            Err(error) if session.has_failed() => self.files.record_lost_file(session.key(), error),
            Ok(()) if treatment == Treatment::Commit => {
                // With an open segment, the next writes need no master.
                if let Err(error) = session.renew_segment().await {
                    tracing::debug!(key = %session.key(), %error, "cannot open a segment; the next full row retries");
                }
                self.copy_to_links(session).await?;
            }
            stored => return stored,
        }
        Ok(())
    }

    /// Saves each file that has uncommitted data, and ignores refusals.
    #[cfg(test)]
    pub(crate) async fn save_open_files(&self) {
        for session in self.sessions.live() {
            let (terms, spare) = (session.fetch_save_terms().await.unwrap(), session.open_spare_segments().await);
            let mut state = session.lock().await;
            if let (true, Ok(spare)) = (state.has_uncommitted_data(), spare)
                && let Err(error) = state.save(&terms, spare).await
            {
                assert!(state.check().is_ok(), "{error}");
            }
        }
    }

    fn treatment(&self, session: &WriteSession, state: &SessionState, terms: &SaveTerms) -> Treatment {
        let is_usable = state.check().is_ok() && !state.is_unlinked() && session.was_opened();
        let is_log = state.has_log_changes(session) || self.is_committable_wal(session);
        // `job >result` keeps the old result until the job writes something.
        let is_requested = self.options.commits_all && (is_log || state.has_uncommitted_data());
        // The commit of a closed file is being repeated already.
        let may_commit = state.check_replacement().is_ok() && !session.waits_for_space();
        if !is_usable {
            Treatment::Skip
        } else if may_commit && ((is_requested && terms.may_replace) || (is_log && state.may_commit_early(terms))) {
            Treatment::Commit
        } else if state.has_uncommitted_data() && !self.is_wal_index(session) {
            Treatment::Save
        } else {
            Treatment::Skip
        }
    }

    /// Keeps a stopping mount from committing a file that is still open, unless it is a log. If the mount `is_unused`,
    /// the kernel has only dropped the release that commits an empty file.
    pub(super) async fn stop_writers(&self, session: &WriteSession, is_unused: bool) {
        let mut state = session.lock().await;
        let has_data = state.has_uncommitted_data();
        let is_open = session.has_writers() && state.check().is_ok() && !state.is_unlinked();
        let is_log = state.has_log_changes(session) || (state.is_clean() && !session.has_positional_handles());
        if is_open && !is_unused && !self.options.commits_all {
            state.interrupt(FsError::Abandoned);
        }
        if !is_open || is_log || (if has_data { self.options.commits_all } else { is_unused }) {
            return;
        }
        // An ended session reports no failure of its own.
        session.end();
        if let Some(error) = state.stop(self.is_wal_index(session)).await {
            self.files.record_uncommitted_file(session.key(), error);
        }
    }
}
