//! The write sessions of a mount, indexed by key.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use cairn_client::{Anchor, FollowedKey};
use cairn_proto::records::Key;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::quota_claims::{QuotaClaim, QuotaClaims};
use super::row_budget::RowBudget;
use super::session::{SessionName, SessionParams, WriteSession};
use super::unsynced_losses::UnsyncedLosses;
use crate::filesystem::kernel::KernelCache;
use crate::filesystem::posix::Inode;

/// Time after which the eviction of one row stops delaying the next.
const EVICTION_TURN: Duration = Duration::from_secs(1);

/// The active write sessions of a mount.
pub(crate) struct SessionTable {
    next_number: AtomicU64,
    claims: Arc<QuotaClaims>,
    pub(crate) losses: Arc<UnsyncedLosses>,
    sessions: Mutex<LiveSessions>,
    /// Notified whenever a key is bound to a session or unbound.
    kernel: Arc<KernelCache>,
    /// Notified when [`LiveSessions::deleted`] or [`LiveSessions::moved`] grows.
    name_changes: Notify,
    /// Notified when [`LiveSessions::postponed`] grows.
    postponements: Notify,
}

#[derive(Default)]
struct LiveSessions {
    /// The sessions that are bound to a key.
    by_key: BTreeMap<Key, Arc<WriteSession>>,
    /// All sessions by number, including unlinked ones.
    live: HashMap<u64, Arc<WriteSession>>,
    /// The numbers of the sessions whose files other clients have deleted or replaced, until they are examined.
    deleted: HashSet<u64>,
    /// The numbers of the sessions that have got another key, until they are examined.
    moved: HashSet<u64>,
    /// The numbers of the sessions whose last commit must be repeated.
    postponed: HashSet<u64>,
}

impl LiveSessions {
    fn unbind(&mut self, session: &WriteSession) {
        let key = session.key();
        if self.by_key.get(&key).is_some_and(|bound| bound.number() == session.number()) {
            self.by_key.remove(&key);
        }
        session.set_name(SessionName { key, is_displaced: true });
    }

    fn rebind(&mut self, to: &Key, session: &Arc<WriteSession>) {
        let from = session.key();
        if self.by_key.get(&from).is_some_and(|bound| bound.number() == session.number()) {
            self.by_key.remove(&from);
        }
        if from != *to {
            self.moved.insert(session.number());
        }
        if let Some(displaced) = self.by_key.insert(to.clone(), Arc::clone(session)) {
            displaced.set_name(SessionName { key: to.clone(), is_displaced: true });
        }
        session.set_name(SessionName { key: to.clone(), is_displaced: false });
    }
}

impl SessionTable {
    pub(crate) fn new(kernel: Arc<KernelCache>) -> Self {
        Self {
            next_number: AtomicU64::new(0),
            claims: Arc::default(),
            losses: Arc::default(),
            sessions: Mutex::default(),
            kernel,
            name_changes: Notify::new(),
            postponements: Notify::new(),
        }
    }

    /// Creates a session and binds it to its key. Returns `None` if another session has the key and has not failed.
    pub(crate) fn open(&self, inode: Inode, opening: SessionParams) -> Option<Arc<WriteSession>> {
        let number = self.next_number.fetch_add(1, Ordering::Relaxed);
        let claim = QuotaClaim::new(Arc::clone(&self.claims));
        let session = Arc::new(WriteSession::new(number, inode, opening, claim, Arc::clone(&self.losses)));
        let mut sessions = self.sessions.lock();
        let key = session.key();
        if sessions.by_key.get(&key).is_some_and(|bound| !bound.has_failed()) {
            return None;
        }
        sessions.by_key.insert(key, session.clone());
        sessions.live.insert(session.number(), session.clone());
        self.kernel.names_changed();
        Some(session)
    }

    /// Returns the session that is bound to `key`, unless that session has failed.
    pub(crate) fn bound(&self, key: &Key) -> Option<Arc<WriteSession>> {
        self.sessions.lock().by_key.get(key).filter(|session| !session.has_failed()).cloned()
    }

    /// Takes its key from `session`.
    pub(crate) fn unbind(&self, session: &WriteSession) {
        self.sessions.lock().unbind(session);
        self.kernel.names_changed();
    }

    /// Binds `session` to the key `to`, to which this mount has renamed its file.
    pub(crate) fn rebind(&self, to: &Key, session: &Arc<WriteSession>) {
        self.sessions.lock().rebind(to, session);
        self.name_changes.notify_one();
        self.kernel.names_changed();
    }

    /// Applies what the store has reported about a session that had the name `known` and `anchor`. Returns false, and
    /// changes nothing, if it no longer has them.
    pub(crate) fn relocate(
        &self,
        session: &Arc<WriteSession>,
        (known, anchor): (&SessionName, Anchor),
        followed: &FollowedKey,
    ) -> bool {
        let mut sessions = self.sessions.lock();
        if session.has_ended() || session.name() != *known || session.anchor() != Some(anchor) {
            return false;
        }
        let key = followed.key.as_ref().unwrap_or(&known.key);
        let rival = sessions.by_key.get(key).filter(|bound| bound.number() != session.number() && !bound.has_failed());
        let gets_key = match anchor {
            _ if followed.key.is_none() || session.has_failed() => false,
            Anchor::File(_) => followed.exists && rival.is_none_or(|rival| rival.anchor() != Some(anchor)),
            _ => rival.is_none(),
        };
        if gets_key {
            sessions.rebind(key, session);
        } else {
            sessions.unbind(session);
            session.set_name(SessionName { key: key.clone(), is_displaced: true });
        }
        if matches!(anchor, Anchor::File(_)) && !followed.exists {
            sessions.deleted.insert(session.number());
            self.name_changes.notify_one();
        }
        if session.name() != *known {
            self.name_changes.notify_one();
            self.kernel.names_changed();
        }
        true
    }

    /// Removes a session that has ended.
    pub(crate) fn remove(&self, session: &WriteSession) {
        self.unbind(session);
        self.sessions.lock().live.remove(&session.number());
    }

    /// Records that the last commit of `session` must be repeated.
    pub(crate) fn postpone(&self, session: &WriteSession) {
        self.sessions.lock().postponed.insert(session.number());
        self.postponements.notify_one();
    }

    /// Waits until a commit is postponed, and then for `pause`. Returns the sessions of all such commits.
    pub(crate) async fn take_postponed(&self, pause: Duration) -> Vec<Arc<WriteSession>> {
        self.postponements.notified().await;
        sleep(pause).await;
        let postponed = std::mem::take(&mut self.sessions.lock().postponed);
        postponed.into_iter().filter_map(|number| self.get(number)).collect()
    }

    /// Returns the active session with this number.
    pub(crate) fn get(&self, number: u64) -> Option<Arc<WriteSession>> {
        self.sessions.lock().live.get(&number).cloned()
    }

    /// Returns true if any session is active.
    pub(crate) fn has_live(&self) -> bool {
        !self.sessions.lock().live.is_empty()
    }

    /// Returns all active sessions.
    pub(crate) fn live(&self) -> Vec<Arc<WriteSession>> {
        self.sessions.lock().live.values().cloned().collect()
    }

    /// Returns the sessions whose keys are greater than `after` and at most `until`, in key order.
    pub(crate) fn between(&self, after: Option<&Key>, until: Option<&Key>) -> Vec<(Key, Arc<WriteSession>)> {
        let start = after.map_or(Bound::Unbounded, Bound::Excluded);
        let end = until.map_or(Bound::Unbounded, Bound::Included);
        if let (Some(after), Some(until)) = (after, until)
            && after >= until
        {
            return Vec::new();
        }
        let sessions = self.sessions.lock();
        let in_range = sessions.by_key.range((start, end));
        let sound = in_range.filter(|(_, session)| !session.has_failed());
        sound.map(|(key, session)| (key.clone(), session.clone())).collect()
    }

    /// Returns the sessions whose keys start with `marker`.
    pub(crate) fn below(&self, marker: &Key) -> Vec<Arc<WriteSession>> {
        let sessions = self.sessions.lock();
        let below = sessions.by_key.range(marker..).take_while(|(key, _)| key.as_str().starts_with(marker.as_str()));
        below.map(|(_, session)| session.clone()).filter(|session| !session.has_failed()).collect()
    }

    /// Writes the loss records of the open files that other clients delete, and holds those in their queues that
    /// are renamed. Runs until dropped.
    pub(crate) async fn follow_name_changes(self: Arc<Self>) {
        // Each file has a task of its own, because its lock may wait for an outage.
        let mut tasks = JoinSet::new();
        loop {
            self.name_changes.notified().await;
            while tasks.try_join_next().is_some() {}
            let deleted = std::mem::take(&mut self.sessions.lock().deleted);
            for session in deleted.into_iter().filter_map(|number| self.get(number)) {
                tasks.spawn(record_loss(session));
            }
            let moved = std::mem::take(&mut self.sessions.lock().moved);
            for session in moved.into_iter().filter_map(|number| self.get(number)) {
                tasks.spawn(async move { session.hold_in_new_queues().await });
            }
        }
    }

    /// Evicts the buffered rows of idle files while memory is short, from the largest holder on. Runs until dropped.
    pub(crate) async fn reclaim_memory(self: Arc<Self>, budget: Arc<RowBudget>) {
        let mut evictions = JoinSet::new();
        loop {
            budget.wait_for_shortage().await;
            let (mut holders, mut lacks_space) = (self.live(), false);
            holders.retain(|session| budget.reclaims_from(session.buffered_bytes()));
            holders.sort_by_cached_key(|session| Reverse(session.buffered_bytes()));
            for session in holders {
                while budget.reclaims_from(session.buffered_bytes()) && session.try_lock().is_some() {
                    // A file has at most one eviction in the set, because that holds its lock.
                    while evictions.try_join_next().is_some() {}
                    evictions.spawn(evict_row(Arc::clone(&session)));
                    match timeout(EVICTION_TURN, evictions.join_next()).await {
                        Ok(Some(Ok(false))) => {
                            lacks_space = true;
                            break;
                        }
                        Ok(_) => {}
                        Err(_) => tracing::debug!("a buffered row waits for its nodes; evicting those of other files"),
                    }
                }
            }
            if lacks_space {
                sleep(EVICTION_TURN).await;
                budget.notify_idle();
            }
        }
    }
}

async fn record_loss(session: Arc<WriteSession>) {
    let mut state = session.lock().await;
    if let Err(error) = state.record_loss_after_remote_deletion().await {
        tracing::info!(key = %session.key(), %error, "cannot record that a deleted file has uncommitted data");
    }
}

/// Returns false if the row stays in memory because the nodes lack space.
async fn evict_row(session: Arc<WriteSession>) -> bool {
    let Some(mut state) = session.try_lock() else { return true };
    let Err(error) = state.evict_rows(1).await else { return true };
    let is_lost = state.check().is_err();
    if is_lost {
        tracing::warn!(key = %session.key(), inode = %session.inode(), %error, "cannot write out a buffered row; the file's uncommitted data is lost");
    }
    is_lost
}
