//! Commits appends before a reader gets them.
//!
//! Uncommitted appends have *provisional* offsets: they move if another client commits its own appends first. A reader
//! that had passed them would then miss the other client's bytes, and get this mount's again.

use std::fmt::Display;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use cairn_client::OnOutage;
use lru::LruCache;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until, timeout};

use super::OpenFiles;
use crate::filesystem::posix::FsError;
use crate::filesystem::writing::{SaveTerms, SessionGuard, SessionState, WriteSession};

/// The time after which a reader stops waiting for the cluster. The watch detects an outage within the same time.
pub(crate) const READER_TIMEOUT: Duration = Duration::from_secs(3);
/// The time for which readers do not ask again after a failure, or after the terms have ruled a commit out.
const RETRY_DELAY: Duration = Duration::from_secs(3);
/// The pause after a commit, as a multiple of its duration. A reader that follows a busy writer would otherwise cause a
/// commit for each write.
const PAUSE_FACTOR: u32 = 4;
const PAUSE_LIMIT: Duration = Duration::from_millis(200);
/// The maximum number of sessions whose last attempt is remembered.
const SESSIONS_LIMIT: NonZeroUsize = NonZeroUsize::new(1024).unwrap();

/// The outcome of the last attempt to commit each session for a reader, by the session's number.
pub(super) struct ReaderCommits(Mutex<LruCache<u64, Outcome>>);

#[derive(Debug, Clone, Copy)]
enum Outcome {
    Committed {
        pause_end: Instant,
        writer: Option<u32>,
    },
    /// The commit would add an object version or enter a queue, or the access key may not replace the file.
    RuledOut {
        at: Instant,
        was_shared: bool,
    },
    Failed {
        at: Instant,
    },
}

impl Default for ReaderCommits {
    fn default() -> Self {
        Self(Mutex::new(LruCache::new(SESSIONS_LIMIT)))
    }
}

impl ReaderCommits {
    fn last(&self, session: &WriteSession) -> Option<Outcome> {
        self.0.lock().get(&session.number()).copied()
    }

    fn record(&self, session: &WriteSession, outcome: Outcome) {
        self.0.lock().put(session.number(), outcome);
    }
}

/// Returns the offset from which the bytes of `session` are provisional, if it has such bytes.
pub(crate) fn provisional_from(session: &WriteSession) -> Option<u64> {
    let (file, committed_bytes) = (session.file_attributes(), session.stored().map_or(0, |entry| entry.size_bytes));
    let may_move = session.only_appends() && file.has_name && !session.has_failed();
    (may_move && file.size_bytes > committed_bytes).then_some(committed_bytes)
}

impl OpenFiles {
    /// Locks `session` for a read up to `end`, and first commits the provisional bytes before `end`. They stay
    /// provisional during an outage, and if the commit would have effects beyond the file. The pages that the commit
    /// makes stale are left to the next request for the attributes, because a READ must not wait for them.
    pub(crate) async fn lock_for_read<'a>(&self, session: &'a Arc<WriteSession>, end: u64) -> SessionGuard<'a> {
        let state = session.lock().await;
        let is_due = |state: &SessionState| {
            state.has_uncommitted_data() && provisional_from(session).is_some_and(|from| from < end)
        };
        if !is_due(&state) || !self.may_try_commit(session) {
            return state;
        }
        drop(state);
        let start = Instant::now();
        let terms = self.prepare_commit(session).await;
        let mut state = session.lock().await;
        if is_due(&state) && !session.has_ended() && terms.is_some_and(|terms| self.may_commit(session, &state, &terms))
        {
            Box::pin(self.commit_for_reader(session, &mut state, start)).await;
        }
        state
    }

    /// Lets the writers of `session` work before the thread `reader` causes the next commit. The caller must hold no page
    /// locked, because a write waits for that.
    pub(crate) async fn yield_to_writers(&self, session: &WriteSession, reader: u32) {
        if let Some(Outcome::Committed { pause_end, writer }) = self.reader_commits.last(session)
            && writer != Some(reader)
        {
            sleep_until(pause_end).await;
        }
    }

    /// Returns true if another client is known to have changed the file of `session` since that began.
    fn is_shared(&self, session: &WriteSession) -> bool {
        let known = self.store.known_stamped_entry(&session.key()).map(|known| known.entry);
        let is_behind = known.is_some_and(|known| {
            session.stored().is_none_or(|own| known.file == own.file && known.size_bytes > own.size_bytes)
        });
        is_behind || session.moves().all > 0
    }

    /// Returns false while a commit for a reader is known to be impossible.
    pub(crate) fn may_try_commit(&self, session: &WriteSession) -> bool {
        self.store.outage_since().is_none()
            && match self.reader_commits.last(session) {
                Some(Outcome::Failed { at }) => at.elapsed() >= RETRY_DELAY,
                Some(Outcome::RuledOut { at, was_shared }) => {
                    at.elapsed() >= RETRY_DELAY || (!was_shared && self.is_shared(session))
                }
                Some(Outcome::Committed { .. }) | None => true,
            }
    }

    /// A reader must not add object versions or queue entries to a log with one writer. In a shared log, they are the
    /// price of the right bytes.
    fn may_commit(&self, session: &WriteSession, state: &SessionState, terms: &SaveTerms) -> bool {
        let is_shared = self.is_shared(session);
        let may_commit = state.may_commit_early(terms) || (is_shared && terms.may_replace);
        if !may_commit && state.has_uncommitted_data() {
            self.reader_commits.record(session, Outcome::RuledOut { at: Instant::now(), was_shared: is_shared });
        }
        may_commit
    }

    /// Sends the requests that an outage would delay, without the session's lock. Returns `None` if the commit must not
    /// begin.
    async fn prepare_commit(&self, session: &WriteSession) -> Option<SaveTerms> {
        let preparing = async {
            let terms = session.fetch_save_terms().await?;
            if !self.may_commit(session, &*session.lock().await, &terms) {
                return Ok(None);
            }
            session.renew_segment().await?;
            Ok::<_, FsError>(Some(terms))
        };
        match timeout(READER_TIMEOUT, Box::pin(preparing)).await {
            Ok(Ok(terms)) => return terms,
            Ok(Err(error)) => self.record_failed_commit(session, &error),
            Err(elapsed) => self.record_failed_commit(session, &elapsed),
        }
        None
    }

    fn record_failed_commit(&self, session: &WriteSession, error: &dyn Display) {
        tracing::debug!(key = %session.key(), %error, "cannot commit appends for their reader");
        self.reader_commits.record(session, Outcome::Failed { at: Instant::now() });
    }

    /// Commits `session`. Its writers may have been waiting for a locked page since `start`.
    async fn commit_for_reader(&self, session: &Arc<WriteSession>, state: &mut SessionGuard<'_>, start: Instant) {
        let writer = state.last_writer();
        state.set_saving(true);
        let committed = OnOutage::Wait.apply_to(state.commit_or_postpone()).await;
        state.set_saving(false);
        self.publish_commit(session, state).await;
        match committed {
            Ok(()) => {
                let pause_end = Instant::now() + (start.elapsed() * PAUSE_FACTOR).min(PAUSE_LIMIT);
                self.reader_commits.record(session, Outcome::Committed { pause_end, writer });
            }
            Err(error) if state.check().is_err() => self.record_lost_file(session.key(), error),
            Err(error) => self.record_failed_commit(session, &error),
        }
    }
}
