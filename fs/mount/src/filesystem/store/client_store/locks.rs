//! The [`LockService`] that is backed by a cluster client.

use std::sync::Arc;

use cairn_client::{Acquired, Client, ClientError, LockLease, ReleaseError};
use cairn_proto::records::LockSet;
use cairn_proto::wire::{self, RangeLock, WatchPosition};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;

use super::ClientStore;
use crate::filesystem::store::lock_service::{Lease, LockService, LockTarget};

struct ClientLease {
    client: Client,
    lease: Arc<LockLease>,
}

impl ClientStore {
    fn wire_target(&self, target: &LockTarget) -> Result<wire::LockTarget, ClientError> {
        let key = self.prefix.prepend(&target.key)?.to_string();
        Ok(wire::LockTarget { file: target.file, key, as_writer: target.as_writer })
    }
}

impl LockService for ClientStore {
    fn acquire<'a>(
        &'a self,
        target: &'a LockTarget,
        held: &'a LockSet,
        lock: RangeLock,
        watched: Option<u64>,
    ) -> BoxFuture<'a, Result<Acquired<Arc<dyn Lease>>, ClientError>> {
        let watch = watched.map(|index| WatchPosition { prefix: self.prefix.0.to_string(), index });
        Box::pin(async move {
            Ok(match self.client.acquire_lock((self.wire_target(target)?, held), lock, watch).await? {
                Acquired::Granted { lease, watch_index } => {
                    let lease: Arc<dyn Lease> = Arc::new(ClientLease { client: self.client.clone(), lease });
                    Acquired::Granted { lease, watch_index }
                }
                Acquired::Conflict => Acquired::Conflict,
                Acquired::Limit(limit) => Acquired::Limit(limit),
            })
        })
    }

    fn test<'a>(
        &'a self,
        target: &'a LockTarget,
        lock: RangeLock,
        waits: bool,
    ) -> BoxFuture<'a, Result<Option<RangeLock>, ClientError>> {
        Box::pin(async move { self.client.test_lock(self.wire_target(target)?, lock, waits).await })
    }
}

impl Lease for ClientLease {
    fn is_lost(&self) -> bool {
        self.lease.is_lost()
    }

    fn release<'a>(&'a self, file: u64, keep: &'a LockSet) -> BoxFuture<'a, Result<(), ReleaseError>> {
        self.client.release_locks(&self.lease, file, keep).boxed()
    }
}
