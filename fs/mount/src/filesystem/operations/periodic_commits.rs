//! Commits the files that stay open for appending, if the mount has a commit interval.

use std::collections::HashSet;
use std::sync::Arc;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::sync::Semaphore;
use tokio::time::{MissedTickBehavior, interval};

use super::FileSystem;
use crate::filesystem::posix::FsError;
use crate::filesystem::store::BlobStore;
use crate::filesystem::writing::WriteSession;

/// The maximum number of concurrent periodic commits. They leave most of the client's request slots to programs.
const PERIODIC_COMMITS_LIMIT: usize = 16;

impl<S: BlobStore> FileSystem<S> {
    /// Commits the appended files once per interval, until dropped. Returns immediately if there is no interval.
    pub async fn commit_periodically(&self) {
        let Some(period) = self.features.commit_interval.filter(|period| !period.is_zero()) else { return };
        let (mut ticks, turns) = (interval(period), &Semaphore::new(PERIODIC_COMMITS_LIMIT));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut commits, mut started) = (FuturesUnordered::new(), HashSet::new());
        loop {
            tokio::select! {
                Some(number) = commits.next() => {
                    started.remove(&number);
                    continue;
                }
                _ = ticks.tick() => {}
            }
            for session in self.sessions.live() {
                if is_due(&session) && started.insert(session.number()) {
                    commits.push(async move {
let _turn = turns.acquire().await;
if let Err(error) = self.commit_appends(&session).await {
                            tracing::warn!(key = %session.key(), %error, "periodic commit postponed; the file keeps its uncommitted data");
}
session.number()
});
                }
            }
        }
    }

    /// Commits a session, or records its loss. Fails if the commit has to wait for the next interval.
    async fn commit_appends(&self, session: &Arc<WriteSession<S>>) -> Result<(), FsError> {
        // During an outage this fails without blocking the writer. The commit reports all other errors.
        if let Err(error) = session.renew_segment().await
            && error.is_temporary()
        {
            return Err(error);
        }
        let mut state = session.lock().await;
        if !is_due(session) {
            return Ok(());
        }
        let committed = state.commit_or_postpone().await;
        self.unlock_after_commit(session, state).await;
        match committed {
            Err(error) if session.has_failed() => self.record_lost_file(session.key(), error),
            Err(error) => return Err(error),
            // With an open segment, the next writes need no master.
            Ok(()) => {
                if let Err(error) = session.renew_segment().await {
                    tracing::debug!(key = %session.key(), %error, "cannot open a segment; the next full row retries");
                }
            }
        }
        Ok(())
    }
}

fn is_due<S: BlobStore>(session: &WriteSession<S>) -> bool {
    let can_commit = !session.has_failed() && !session.has_ended() && session.file_attributes().has_name;
    can_commit && session.has_appending_handles() && session.clean_commit().is_none()
}
