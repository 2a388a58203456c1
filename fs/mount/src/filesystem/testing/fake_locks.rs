//! In-memory locks for tests, shared by several mounts of a fake store.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cairn_client::{Acquired, ClientError, ReleaseError};
use cairn_proto::records::LockSet;
use cairn_proto::wire::RangeLock;
use futures_util::future::BoxFuture;
use tokio::sync::watch;

use crate::filesystem::store::{Lease, LockService, LockTarget};

/// The state of the masters.
#[derive(Default)]
pub(crate) struct FakeLockState {
    /// The locks by file and mount.
    pub(crate) held: BTreeMap<(u64, usize), LockSet>,
    /// The mounts whose sessions have ended.
    pub(crate) expired: BTreeSet<usize>,
    /// Whether responses to acquisitions and releases are delayed. An acquisition is applied before its delay.
    pub(crate) is_paused: bool,
}

/// One mount's access to the locks.
#[derive(Clone)]
pub(crate) struct FakeLocks {
    pub(crate) state: watch::Sender<FakeLockState>,
    pub(crate) mount: usize,
}

impl FakeLocks {
    fn conflict(&self, state: &FakeLockState, file: u64, lock: RangeLock) -> Option<RangeLock> {
        let applies = |(of, by): &(u64, usize)| *of == file && *by != self.mount && !state.expired.contains(by);
        state.held.iter().filter(|(holder, _)| applies(holder)).find_map(|(_, held)| held.conflict(lock))
    }

    async fn wait_for(&self, holds: impl FnMut(&FakeLockState) -> bool) {
        self.state.subscribe().wait_for(holds).await.map(drop).expect("`self` owns a sender");
    }
}

impl LockService for FakeLocks {
    fn acquire<'a>(
        &'a self,
        target: &'a LockTarget,
        held: &'a LockSet,
        lock: RangeLock,
        _watched: Option<u64>,
    ) -> BoxFuture<'a, Result<Acquired<Arc<dyn Lease>>, ClientError>> {
        Box::pin(async move {
            if self.conflict(&self.state.borrow(), target.file, lock).is_some() {
                return Ok(Acquired::Conflict);
            }
            self.state.send_modify(|state| {
                let stored = state.held.insert((target.file, self.mount), held.with(lock));
                assert_eq!(stored.unwrap_or_default(), *held, "the mount must know its locks");
            });
            self.wait_for(|state| !state.is_paused).await;
            Ok(Acquired::Granted { lease: Arc::new(self.clone()) as Arc<dyn Lease>, watch_index: 0 })
        })
    }

    fn test<'a>(
        &'a self,
        target: &'a LockTarget,
        lock: RangeLock,
        waits: bool,
    ) -> BoxFuture<'a, Result<Option<RangeLock>, ClientError>> {
        Box::pin(async move {
            self.wait_for(|state| !waits || self.conflict(state, target.file, lock).is_none()).await;
            Ok(self.conflict(&self.state.borrow(), target.file, lock))
        })
    }
}

impl Lease for FakeLocks {
    fn is_lost(&self) -> bool {
        self.state.borrow().expired.contains(&self.mount)
    }

    fn release<'a>(&'a self, file: u64, keep: &'a LockSet) -> BoxFuture<'a, Result<(), ReleaseError>> {
        Box::pin(async move {
            self.wait_for(|state| !state.is_paused).await;
            self.state.send_modify(|state| {
                state.held.insert((file, self.mount), keep.clone());
                state.held.retain(|_, held| !held.is_empty());
            });
            if self.is_lost() { Err(ReleaseError::Lost) } else { Ok(()) }
        })
    }
}
