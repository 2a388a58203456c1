//! Locks and unlocks ranges within a wide lock, which costs a request but no Raft command.
//!
//! The masters apply such a change only in memory, and may decline it. The client then ends the wide lock with a stored
//! release. That also withdraws a change whose outcome is unknown, and makes a delayed one ineffective.

use std::sync::Arc;
use std::time::Duration;

use cairn_proto::records::LockSet;
use cairn_proto::wire::locks_client::LocksClient;
use cairn_proto::wire::{self, LockTarget};
use tokio::sync::OwnedMutexGuard;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::{ACQUIRE, RELEASE, ReleaseError};
use crate::client::Client;
use crate::error::ClientError;
use crate::session::{ClientSession, WideLock};

/// Time without a change after which a wide lock is reduced to its used ranges. Only the master that granted it knows
/// those, so the next one would have to refuse the whole file.
const IDLE_TIME: Duration = Duration::from_secs(1);

impl Client {
    /// Records that the masters have granted `used` as part of a wide lock, and ends that lock once it is idle.
    pub(super) fn adopt_wide_lock(&self, session: &Arc<ClientSession>, file: u64, ticket: u64, used: LockSet) {
        session.wide_locks.add(file, ticket, used);
        let (client, session) = (self.clone(), Arc::clone(session));
        cairn_proto::spawn(async move {
            while let Some(wide) = session.wide_locks.turn(file).await.filter(|wide| wide.ticket == ticket) {
                let idle_at = wide.changed_at + IDLE_TIME;
                if idle_at <= Instant::now() {
                    client.narrow(&session, file, wide).await;
                    return;
                }
                drop(wide);
                sleep_until(idle_at).await;
            }
        });
    }

    /// Adds the lock of `request` within the file's wide lock. Returns `None` if the file has none afterwards, so that
    /// the request must be sent as a mutation.
    pub(super) async fn acquire_within_wide_lock(
        &self,
        session: &ClientSession,
        file: u64,
        request: &wire::AcquireLockRequest,
    ) -> Result<Option<wire::AcquireLockResponse>, ClientError> {
        let turn = timeout_at(self.connection.deadline(), session.wide_locks.turn(file)).await.map_err(|_| {
            let why = "no master has responded to an earlier request on this file".to_owned();
            ClientError::Unavailable { what: ACQUIRE, why }
        })?;
        let Some(mut wide) = turn else { return Ok(None) };
        let wire::AcquireLockRequest { target, lock, watch, .. } = request.clone();
        let change = wire::ChangeWideLockRequest {
            target,
            lock,
            watch,
            keep: wide.used.locks().collect(),
            ..Default::default()
        };
        match self.change_wide_lock(session, &mut wide, ACQUIRE, change).await {
            Ok(Some(response)) => return Ok(Some(response)),
            // The wide lock becomes idle, which withdraws the request.
            Err(error) if error.is_outage() => return Err(error),
            Err(error) => tracing::debug!(file, %error, "cannot lock within a wide lock; repeating it as a mutation"),
            Ok(None) => {}
        }
        self.narrow(session, file, wide).await;
        Ok(None)
    }

    /// Reduces the locks on a file that has a wide lock to `keep`. Retries without a deadline.
    pub(super) async fn release_within_wide_lock(
        &self,
        session: &ClientSession,
        (file, mut wide): (u64, OwnedMutexGuard<WideLock>),
        keep: &LockSet,
    ) -> Result<(), ReleaseError> {
        if !keep.is_empty() {
            let target = Some(LockTarget { file, ..LockTarget::default() });
            let change = wire::ChangeWideLockRequest { target, keep: keep.locks().collect(), ..Default::default() };
            match self.change_wide_lock(session, &mut wide, RELEASE, change).await {
                Ok(Some(_)) => return Ok(()),
                Err(error) => tracing::debug!(file, %error, "cannot unlock within a wide lock; storing the release"),
                Ok(None) => {}
            }
        }
        let released = self.connection.release(session, file, keep).await;
        if !matches!(released, Err(ReleaseError::Limit(_))) {
            session.wide_locks.end(file, wide);
        }
        released
    }

    /// Sends a change, and records it in `wide`. Returns `None` if the masters decline it.
    async fn change_wide_lock(
        &self,
        session: &ClientSession,
        wide: &mut WideLock,
        what: &'static str,
        change: wire::ChangeWideLockRequest,
    ) -> Result<Option<wire::AcquireLockResponse>, ClientError> {
        session.check_alive()?;
        wide.sequence += 1;
        let used = change.keep.iter().copied().chain(change.lock).collect();
        let request = wire::ChangeWideLockRequest {
            session: session.id.0,
            ticket: wide.ticket,
            sequence: wide.sequence,
            min_applied_index: self.observed_index(),
            ..change
        };
        let applied = self.connection.send_idempotent(what, LocksClient::CHANGE_WIDE_LOCK, request).await?.applied;
        if applied.is_some() {
            (wide.used, wide.changed_at) = (used, Instant::now());
        }
        Ok(applied)
    }

    /// Ends a wide lock, and keeps its used ranges. Retries without a deadline.
    async fn narrow(&self, session: &ClientSession, file: u64, wide: OwnedMutexGuard<WideLock>) {
        match self.connection.release(session, file, &wide.used).await {
            // The lease reports a loss to the holder.
            Ok(()) | Err(ReleaseError::Lost) => {}
            Err(ReleaseError::Limit(limit)) => {
                tracing::warn!(file, limit, "cannot split a locked range; other mounts still see all of it");
            }
        }
        session.wide_locks.end(file, wide);
    }
}
