//! File locks at the masters.
//!
//! A request that may have reached the masters is repeated under its id until they respond or the session has ended.
//! So the client always knows which locks it holds, and a delayed request cannot overtake a later one.

mod wide;

use std::sync::Arc;
use std::time::Duration;

use cairn_proto::Refusal;
use cairn_proto::records::{Key, LockSet};
use cairn_proto::transport::{Method, WireMessage};
use cairn_proto::wire::locks_client::LocksClient;
use cairn_proto::wire::{self, LockTarget, RangeLock, WatchPosition};
use tokio::time::sleep;

use crate::client::Client;
use crate::connection::Connection;
use crate::error::ClientError;
use crate::master_calls::{CallError, CallKind};
use crate::retry::RetryLog;
use crate::session::{ClientSession, LockLease};

/// Pause before a failed request is repeated.
const RETRY_PAUSE: Duration = Duration::from_millis(500);
const ACQUIRE: &str = "lock the file";
const RELEASE: &str = "unlock the file";

/// The response to a request for a lock.
#[derive(Debug)]
#[doc(hidden)]
pub enum Acquired<L> {
    Granted {
        lease: L,
        /// The log index that the watch must reach to have reported all earlier changes by other clients.
        watch_index: u64,
    },
    Conflict,
    /// The lock would exceed this limit.
    Limit(String),
}

/// The reason why a release did not take place.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ReleaseError {
    /// The session has ended, and its locks with it.
    Lost,
    /// Splitting a range would exceed this limit.
    Limit(String),
}

/// The failure of a request that can no longer take effect.
enum Unanswered {
    SessionEnded,
    Failed { error: ClientError, may_be_applied: bool },
}

impl Client {
    /// Lists the mounts that hold locks on the file under `key`.
    pub async fn lock_holders(&self, key: &Key) -> Result<Vec<wire::LockHolder>, ClientError> {
        let connection = &self.connection;
        let request = wire::ListLocksRequest { key: key.to_string(), min_applied_index: self.observed_index() };
        Ok(connection.overview("list the locks", LocksClient::LIST_LOCKS, request).await?.holders)
    }

    /// Fails while programs rely on locks that this client has lost.
    #[doc(hidden)]
    pub fn check_locks(&self, what: &'static str) -> Result<(), ClientError> {
        self.connection.sessions.lock_fence.check(what)
    }

    /// Adds `lock` to the locks `held` on a file. After an error, the client holds no more than `held`. The call must
    /// not be cancelled.
    #[doc(hidden)]
    pub async fn acquire_lock(
        &self,
        (target, held): (LockTarget, &LockSet),
        lock: RangeLock,
        watch: Option<WatchPosition>,
    ) -> Result<Acquired<Arc<LockLease>>, ClientError> {
        let (connection, file) = (&self.connection, target.file);
        let request = wire::AcquireLockRequest {
            request: None,
            target: Some(target),
            lock: Some(lock),
            watch,
            accepts_wide_lock: true,
        };
        let with_id = |id| wire::AcquireLockRequest { request: Some(id), ..request.clone() };
        loop {
            let session = connection.sessions.current_for_change(ACQUIRE, connection.deadline()).await?;
            if let Some(response) = self.acquire_within_wide_lock(&session, file, &request).await? {
                return self.interpret(&session, response).await;
            }
            match connection.settle(&session, ACQUIRE, LocksClient::ACQUIRE_LOCK, with_id).await {
                Ok(response) => {
                    if response.wide_ticket != 0 {
                        self.adopt_wide_lock(&session, file, response.wide_ticket, held.with(lock));
                    }
                    return self.interpret(&session, response).await;
                }
                Err(Unanswered::SessionEnded) => {}
                Err(Unanswered::Failed { error, may_be_applied }) => {
                    if may_be_applied && let Err(why) = connection.release(&session, file, held).await {
                        tracing::warn!(file, ?why, "cannot withdraw a lock request that has failed");
                    }
                    return Err(error);
                }
            }
        }
    }

    async fn interpret(
        &self,
        session: &Arc<ClientSession>,
        response: wire::AcquireLockResponse,
    ) -> Result<Acquired<Arc<LockLease>>, ClientError> {
        let sessions = &self.connection.sessions;
        self.connection.open_segments.observe_index(response.applied_index);
        sessions.end_if_locks_are_outdated(session, response.cluster_epoch).await;
        if response.conflict.is_some() {
            return Ok(Acquired::Conflict);
        }
        if !response.exceeded_limit.is_empty() {
            return Ok(Acquired::Limit(response.exceeded_limit));
        }
        let lease = sessions.lock_fence.lease(session, response.cluster_epoch);
        let foreign = response.unreported.into_iter().rfind(|index| !self.made_change(*index));
        Ok(Acquired::Granted { lease, watch_index: foreign.unwrap_or(response.unreported_through) })
    }

    /// Reduces the locks on `file` to `keep`. Retries without a deadline.
    #[doc(hidden)]
    pub async fn release_locks(&self, lease: &LockLease, file: u64, keep: &LockSet) -> Result<(), ReleaseError> {
        match lease.session.wide_locks.turn(file).await {
            Some(wide) => self.release_within_wide_lock(&lease.session, (file, wide), keep).await,
            None => self.connection.release(&lease.session, file, keep).await,
        }
    }

    /// Returns a lock of another client that conflicts with `lock`. If `waits` is set, the masters first wait up to a
    /// second for the conflict to end.
    #[doc(hidden)]
    pub async fn test_lock(
        &self,
        target: LockTarget,
        lock: RangeLock,
        waits: bool,
    ) -> Result<Option<RangeLock>, ClientError> {
        let connection = &self.connection;
        let session = connection.session().await?.id.0;
        let (target, min_applied_index) = (Some(target), self.observed_index());
        let request = wire::TestLockRequest { session, target, lock: Some(lock), waits, min_applied_index };
        Ok(connection.send_idempotent("test the lock", LocksClient::TEST_LOCK, request).await?.conflict)
    }
}

impl Connection {
    async fn release(&self, session: &ClientSession, file: u64, keep: &LockSet) -> Result<(), ReleaseError> {
        let mut log = RetryLog::default();
        let request = |id| wire::ReleaseLocksRequest { request: Some(id), file, keep: keep.locks().collect() };
        loop {
            match self.settle(session, RELEASE, LocksClient::RELEASE_LOCKS, request).await {
                Ok(response) if response.exceeded_limit.is_empty() => return Ok(()),
                Ok(response) => return Err(ReleaseError::Limit(response.exceeded_limit)),
                Err(Unanswered::SessionEnded) => return Err(ReleaseError::Lost),
                Err(Unanswered::Failed { error, .. }) => {
                    log.record_failure(format_args!("cannot release a lock on file {file}"), &error);
                }
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Sends a mutation in `session`. Repeats it for as long as its outcome is unknown.
    async fn settle<Q: WireMessage, A: WireMessage>(
        &self,
        session: &ClientSession,
        what: &'static str,
        method: Method<Q, A>,
        request: impl Fn(wire::RequestId) -> Q,
    ) -> Result<A, Unanswered> {
        let (slot, mut may_be_applied) = (session.requests.take().await, false);
        let mut log = RetryLog::default();
        while !session.is_expired() {
            let call = self.call(CallKind::Mutation, what);
            match self.masters.call(call, method, request(slot.id())).await {
                Ok(response) => return Ok(response),
                Err(CallError::Refused { refusal: Refusal::SessionExpired { .. }, .. }) => session.mark_expired(),
                Err(CallError::Refused { refusal, maybe_ran }) => {
                    let error = ClientError::from_refusal(what, refusal);
                    return Err(Unanswered::Failed { error, may_be_applied: may_be_applied || maybe_ran });
                }
                Err(CallError::GaveUp(error)) => {
                    may_be_applied |=
                        matches!(error, ClientError::OutcomeUnknown { .. } | ClientError::Protocol { .. });
                    if !may_be_applied || !error.is_no_answer() {
                        return Err(Unanswered::Failed { error, may_be_applied });
                    }
                    log.record_failure("no master has responded to a lock request", &error);
                    sleep(RETRY_PAUSE).await;
                }
            }
        }
        Err(Unanswered::SessionEnded)
    }
}
