use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use cairn_master::store::{LeaderStatus, ReplicatedStore, Store};
use parking_lot::Mutex;
use tokio::sync::watch;

/// A registry of the running masters of a group.
#[derive(Clone)]
pub struct MasterRegistry {
    running: Arc<Mutex<BTreeMap<u64, Arc<ReplicatedStore>>>>,
    changes: watch::Sender<()>,
}

impl Default for MasterRegistry {
    fn default() -> Self {
        Self { running: Arc::default(), changes: watch::Sender::new(()) }
    }
}

impl fmt::Debug for MasterRegistry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.running.lock().keys()).finish()
    }
}

impl MasterRegistry {
    pub(super) fn register(&self, id: u64, store: Arc<ReplicatedStore>) {
        self.running.lock().insert(id, store);
        self.changes.send_replace(());
    }

    pub(super) fn unregister(&self, id: u64) {
        self.running.lock().remove(&id);
        self.changes.send_replace(());
    }

    pub(super) fn store(&self, id: u64) -> Option<Arc<ReplicatedStore>> {
        self.running.lock().get(&id).cloned()
    }

    /// Returns a master that considers itself elected. If two do, one of them is partitioned and has not noticed yet.
    pub fn elected_now(&self) -> Option<u64> {
        let running = self.running.lock();
        let elected = running.iter().find(|(_, store)| is_elected(&store.leader_status().borrow()));
        elected.map(|(id, _)| *id)
    }

    /// Waits until a master is elected and returns its ID.
    pub async fn elected(&self) -> u64 {
        let mut changes = self.changes.subscribe();
        loop {
            changes.mark_unchanged();
            if let Some(id) = self.elected_now() {
                return id;
            }
            let statuses: Vec<_> = self.running.lock().values().map(|store| store.leader_status()).collect();
            let elections = statuses.into_iter().map(|mut leader_status| {
                Box::pin(async move {
                    if leader_status.wait_for(is_elected).await.is_err() {
                        std::future::pending::<()>().await;
                    }
                })
            });
            let elections: Vec<_> = elections.collect();
            if elections.is_empty() {
                changes.changed().await.expect("the registry was dropped");
                continue;
            }
            tokio::select! {
                _ = futures_util::future::select_all(elections) => {}
                notice = changes.changed() => notice.expect("the registry was dropped"),
            }
        }
    }
}

fn is_elected(leader_status: &LeaderStatus) -> bool {
    matches!(leader_status, LeaderStatus::Elected { .. })
}
