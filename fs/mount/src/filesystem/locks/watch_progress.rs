//! Tracks how current a mount's caches and write sessions are, for requests that must see all earlier changes.

use std::collections::HashMap;

use cairn_proto::records::Key;
use parking_lot::Mutex;
use tokio::sync::{Mutex as AsyncMutex, watch};

/// The position of the watch, and the write sessions that it has not outdated.
#[derive(Default)]
pub(crate) struct WatchProgress {
    /// The log index up to which all invalidations are queued. `None` while the watch is disconnected.
    position: watch::Sender<Option<u64>>,
    /// The keys that no other client has changed since they were compared with a session, and that session's number.
    compared: Mutex<HashMap<Key, u64>>,
    /// Held while sessions are compared, because a session is marked before it is up to date.
    pub(crate) comparison: AsyncMutex<()>,
}

impl WatchProgress {
    pub(crate) fn position(&self) -> Option<u64> {
        *self.position.borrow()
    }

    pub(crate) fn set_position(&self, position: Option<u64>) {
        self.position.send_replace(position);
    }

    /// Waits until the watch has reached `index`. Returns false if it is disconnected instead.
    pub(crate) async fn reach(&self, index: u64) -> bool {
        let mut position = self.position.subscribe();
        let reached = position.wait_for(|position| position.is_none_or(|position| position >= index)).await;
        reached.is_ok_and(|position| position.is_some())
    }

    /// Marks `sessions`, and no others, as compared. Returns the numbers of those that were not marked yet.
    pub(crate) fn mark_compared(&self, sessions: HashMap<Key, u64>) -> Vec<u64> {
        let mut compared = self.compared.lock();
        let new = sessions.iter().filter(|(key, number)| compared.get(*key) != Some(number));
        let new = new.map(|(_, number)| *number).collect();
        *compared = sessions;
        new
    }

    pub(crate) fn mark_changed(&self, key: &Key) {
        self.compared.lock().remove(key);
    }

    pub(crate) fn mark_all_changed(&self) {
        self.compared.lock().clear();
    }
}
