use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use cairn_proto::ids::{SessionId, TransactionId};
use cairn_proto::wire::metadata_client::MetadataClient;
use cairn_proto::{MESSAGE_LIMIT_BYTES, Refusal, wire};
use parking_lot::Mutex;
use prost::Message;
use tokio::sync::watch;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::client_session::ClientSession;
use super::known_limits::KnownLimits;
use super::lock_fence::LockFence;
use super::open_segments::OpenSegments;
use super::open_writes::OpenWrites;
use crate::error::ClientError;
use crate::master_calls::{Call, CallError, CallKind, MasterClient};
use crate::node_connections::{MasterContact, NodePool};
use crate::retry::RetryLog;
use crate::session_fence::SessionFence;

/// Timeout of one heartbeat. A lost heartbeat needs no retry, because the next one repeats its contents.
const HEARTBEAT_DEADLINE: Duration = Duration::from_secs(5);
/// Timeout for closing a session. The masters eventually expire a session that was not closed.
const CLOSE_DEADLINE: Duration = Duration::from_secs(3);

/// Opens the client's session on demand, sends its heartbeats, and replaces it after it expires.
#[derive(Debug)]
pub(crate) struct SessionManager {
    masters: Arc<MasterClient>,
    open_segments: Arc<OpenSegments>,
    contact: Arc<MasterContact>,
    purpose: String,
    keeps_open_files: AtomicBool,
    pub(crate) lock_fence: LockFence,
    pub(crate) limits: KnownLimits,
    pub(crate) lost_writes: LostWrites,
    pub(crate) open_writes: OpenWrites,
    /// The expiry signal of the latest session, or of the next one.
    expiry: Mutex<Arc<CancellationToken>>,
    latest_id: watch::Sender<Option<SessionId>>,
    /// The number of sessions that are not known to have ended by a timeout, once their successors are open.
    evictions: AtomicU64,
    /// The numbers of the open files that wait in queues for the latest session.
    held_files: Mutex<HashSet<u64>>,
    current: tokio::sync::Mutex<Option<Arc<ClientSession>>>,
    stop: CancellationToken,
}

impl SessionManager {
    /// Creates a manager, and a guard that stops its heartbeats when it is dropped.
    pub(crate) fn new(
        masters: Arc<MasterClient>,
        open_segments: Arc<OpenSegments>,
        nodes: &NodePool,
        purpose: String,
    ) -> (Arc<Self>, DropGuard) {
        let stop = CancellationToken::new();
        let guard = stop.clone().drop_guard();
        let manager = Self {
            masters,
            open_segments,
            contact: Arc::clone(&nodes.master_contact),
            limits: KnownLimits::new(Arc::clone(&nodes.space)),
            lost_writes: LostWrites::default(),
            open_writes: OpenWrites::default(),
            expiry: Mutex::default(),
            purpose,
            keeps_open_files: AtomicBool::new(false),
            lock_fence: LockFence::default(),
            latest_id: watch::Sender::default(),
            evictions: AtomicU64::new(0),
            held_files: Mutex::default(),
            current: tokio::sync::Mutex::default(),
            stop,
        };
        (Arc::new(manager), guard)
    }

    /// Requests that the masters protect the open files of future sessions during a long gap in heartbeats.
    pub(crate) fn keep_open_files(&self) {
        self.keeps_open_files.store(true, Ordering::Relaxed);
    }

    /// Returns a receiver for the id of the current session and of each later one.
    pub(crate) fn ids(&self) -> watch::Receiver<Option<SessionId>> {
        self.latest_id.subscribe()
    }

    /// Returns the fence of the current session, or of the next one if none is open.
    pub(crate) fn fence(&self) -> SessionFence {
        SessionFence::new(self.pending_expiry(), self.evictions.load(Ordering::Relaxed))
    }

    /// Opens a session if necessary, and returns true if all since that of `fence` have ended by a timeout.
    pub(crate) async fn has_timed_out(
        self: &Arc<Self>,
        fence: &SessionFence,
        deadline: Instant,
    ) -> Result<bool, ClientError> {
        self.current(deadline).await?;
        Ok(fence.evictions == self.evictions.load(Ordering::Relaxed))
    }

    /// Records whether the last commit of `file` has made it wait in a queue.
    pub(crate) fn set_held(&self, file: u64, is_held: bool) {
        let mut held = self.held_files.lock();
        if is_held {
            held.insert(file)
        } else {
            held.remove(&file)
        };
    }

    /// Returns the session for which `file` waits in a queue.
    pub(crate) fn holder_of(&self, file: u64) -> Option<SessionId> {
        self.latest_id.borrow().filter(|_| self.held_files.lock().contains(&file))
    }

    fn pending_expiry(&self) -> Arc<CancellationToken> {
        let mut expiry = self.expiry.lock();
        if expiry.is_cancelled() {
            *expiry = Arc::default();
        }
        Arc::clone(&expiry)
    }

    /// Works like [`Self::current`], but fails if the change, or a lock that programs rely on, is of an earlier session.
    pub(crate) async fn current_for_change(
        self: &Arc<Self>,
        what: &'static str,
        deadline: Instant,
    ) -> Result<Arc<ClientSession>, ClientError> {
        let session = self.current(deadline).await?;
        self.lock_fence.check(what).map(|()| session)
    }

    /// Adds a lost write to all later heartbeats. From then on, the client always keeps a session.
    pub(crate) fn add_lost_write(self: &Arc<Self>, key: String, cause: String) {
        // Without a runtime the process is ending.
        if self.lost_writes.add(key, cause)
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            // The end of the session may have caused the loss.
            let manager = Arc::clone(self);
            runtime.spawn(async move {
                if let Some(session) = manager.replace_lost(&mut tokio::time::interval(HEARTBEAT_DEADLINE)).await {
                    manager.keep_alive(session).await;
                }
            });
        }
    }

    /// Returns the session of `transaction`. Fails with [`ClientError::SessionLost`] if that session has expired.
    pub(crate) async fn of(&self, transaction: TransactionId) -> Result<Arc<ClientSession>, ClientError> {
        let current = self.current.lock().await.clone();
        current
            .filter(|session| session.id == transaction.session && !session.is_expired())
            .ok_or(ClientError::SessionLost { session: transaction.session })
    }

    /// Closes the session immediately, so that the masters need not wait for its timeout.
    pub(crate) async fn close(&self) {
        self.stop.cancel();
        // A write that waits for a new session holds the lock throughout an outage.
        let current = tokio::time::timeout(CLOSE_DEADLINE, self.current.lock()).await;
        let Some(session) = current.ok().and_then(|mut current| current.take()) else { return };
        session.mark_expired();
        if let Err(error) =
            self.send_close(session.id, self.lost_writes.report(), Instant::now() + CLOSE_DEADLINE).await
        {
            tracing::debug!(session = %session.id, %error, "cannot close the session; it will time out");
        }
    }

    /// Requests the end of a session, which need not be this client's.
    pub(crate) async fn send_close(
        &self,
        session: SessionId,
        lost_writes: Option<wire::LostWrites>,
        deadline: Instant,
    ) -> Result<(), ClientError> {
        const OPERATION: &str = "close the session";
        let call = Call { what: OPERATION, deadline, kind: CallKind::Mutation };
        let request = wire::CloseSessionRequest { session: session.0, lost_writes };
        let response = self.masters.call(call, MetadataClient::CLOSE_SESSION, request).await;
        response.map(drop).map_err(|error| error.into_client_error(OPERATION))
    }

    /// Returns the current session, opening one if there is none or it has expired.
    pub(crate) async fn current(self: &Arc<Self>, deadline: Instant) -> Result<Arc<ClientSession>, ClientError> {
        let mut current = self.current.lock().await;
        if let Some(session) = current.as_ref().filter(|session| !session.is_expired()) {
            return Ok(Arc::clone(session));
        }
        let session = Arc::new(self.open(deadline).await?);
        *current = Some(Arc::clone(&session));
        cairn_proto::spawn(Arc::clone(self).keep_alive(Arc::clone(&session)));
        Ok(session)
    }

    async fn open(&self, deadline: Instant) -> Result<ClientSession, ClientError> {
        const OPERATION: &str = "open a session";
        let host = cairn_proto::host_name();
        let keeps_open_files = self.keeps_open_files.load(Ordering::Relaxed);
        let version = cairn_proto::build_version().to_owned();
        let previous_session = self.latest_id.borrow().map_or(0, |id| id.0);
        let request = wire::OpenSessionRequest {
            host,
            purpose: self.purpose.clone(),
            keeps_open_files,
            version,
            previous_session,
        };
        // Retrying is safe: a session whose response was lost is never used and times out.
        let call = Call { what: OPERATION, deadline, kind: CallKind::Idempotent };
        let response = self.masters.call(call, MetadataClient::OPEN_SESSION, request);
        let response = response.await.map_err(|error| error.into_client_error(OPERATION))?;
        self.open_segments.observe_index(response.applied_index);
        let session = ClientSession::from_wire(&response, CancellationToken::clone(&self.pending_expiry()))?;
        self.limits.update(response.limits.unwrap_or_default(), response.rights.as_ref());
        let open_file_timeout = Duration::from_millis(response.open_file_timeout_ms);
        self.contact.start_session(session.heartbeat_interval, open_file_timeout, Instant::now());
        self.evictions.fetch_add(u64::from(previous_session != 0 && !response.previous_timed_out), Ordering::Relaxed);
        self.held_files.lock().clear();
        self.latest_id.send_replace(Some(session.id));
        Ok(session)
    }

    async fn keep_alive(self: Arc<Self>, mut session: Arc<ClientSession>) {
        loop {
            let interval = session.heartbeat_interval;
            let mut beats = interval_at(Instant::now() + interval, interval);
            beats.set_missed_tick_behavior(MissedTickBehavior::Delay);
            let mut log = RetryLog::default();
            while !session.is_expired() {
                tokio::select! {
                    () = self.stop.cancelled() => return,
                    _ = beats.tick() => self.beat(&session, &mut log).await,
                    () = session.reserved_keys.released() => self.report_reservations(&session, false).await,
                }
            }
            match self.replace_lost(&mut beats).await {
                Some(replacement) => session = replacement,
                None => return,
            }
        }
    }

    /// Opens a replacement for an expired session, because readers need heartbeats to protect their segments. Returns
    /// `None` if there are neither readers nor lost writes, or if another task has already opened a session.
    async fn replace_lost(&self, pause: &mut Interval) -> Option<Arc<ClientSession>> {
        let mut log = RetryLog::default();
        while !self.open_segments.is_empty() || self.lost_writes.report().is_some() {
            tokio::select! {
                () = self.stop.cancelled() => return None,
                _ = pause.tick() => {}
            }
            let mut current = self.current.lock().await;
            if current.as_ref().is_some_and(|session| !session.is_expired()) {
                return None;
            }
            match self.open(Instant::now() + cairn_proto::transport::CALL_TIMEOUT).await {
                Ok(session) => {
                    let session = Arc::new(session);
                    *current = Some(Arc::clone(&session));
                    return Some(session);
                }
                Err(error) => log.record_failure("cannot open a new session for the open files", &error),
            }
        }
        None
    }

    /// Ends `session` if it holds locks from before `cluster_epoch`.
    pub(crate) async fn end_if_locks_are_outdated(&self, session: &ClientSession, cluster_epoch: u64) {
        if !self.lock_fence.is_outdated(session, cluster_epoch) {
            return;
        }
        tracing::warn!(session = %session.id, "the masters were restored, which ends all locks; closing the session");
        session.mark_expired();
        if let Err(error) = self.send_close(session.id, None, Instant::now() + CLOSE_DEADLINE).await {
            tracing::warn!(session = %session.id, %error, "cannot close the session; it will time out");
        }
    }

    /// Reports the session's reserved keys. After a failure, the response to the next heartbeat asks for them again.
    async fn report_reservations(&self, session: &ClientSession, is_periodic: bool) {
        let deadline = Instant::now() + HEARTBEAT_DEADLINE;
        let call = Call { what: "report the reserved keys", deadline, kind: CallKind::Idempotent };
        if let Err(error) = session.reserved_keys.report(&self.masters, call, session.id, is_periodic).await {
            tracing::warn!(session = %session.id, "{}; retrying", error.into_client_error(call.what));
        }
    }

    async fn beat(&self, session: &ClientSession, log: &mut RetryLog) {
        let (segments, as_of_index, blobs) = self.open_segments.report();
        let mut request = wire::HeartbeatRequest {
            session: session.id.0,
            transactions: session.transactions(),
            open_segments: segments.into_iter().map(cairn_proto::ids::SegmentId::to_wire).collect(),
            open_blobs: blobs.into_iter().map(cairn_proto::ids::BlobId::to_wire).collect(),
            as_of_index,
            limits_index: Some(self.limits.index()),
            lost_writes: self.lost_writes.report(),
            open_writes: self.open_writes.report(),
        };
        fit_into_message(&mut request);
        let deadline = Instant::now() + HEARTBEAT_DEADLINE;
        let call = Call { what: "send a heartbeat", deadline, kind: CallKind::Idempotent };
        let response = self.masters.call(call, MetadataClient::HEARTBEAT, request);
        match response.await {
            Ok(mut response) => {
                log.record_success();
                self.contact.record_response(Instant::now());
                if response.delays_writes {
                    self.contact.record_delay();
                }
                self.open_segments.observe_index(response.applied_index);
                self.limits.update(response.limits.take().unwrap_or_default(), response.rights.as_ref());
                self.masters.learn(std::mem::take(&mut response.masters));
                session.notify_writers(std::mem::take(&mut response.degraded));
                if let Err(error) = session.follow(&response) {
                    tracing::warn!(session = %session.id, %error, "the heartbeat response contains invalid cluster settings");
                }
                self.end_if_locks_are_outdated(session, response.cluster_epoch).await;
                if response.wants_reservations {
                    self.report_reservations(session, true).await;
                }
                // Stop retrying when the next heartbeat is due.
                session.aborts.retry_queued(&self.masters, Instant::now() + session.heartbeat_interval).await;
            }
            Err(CallError::Refused { refusal: Refusal::SessionExpired { .. }, .. }) => {
                tracing::warn!(session = %session.id, "the session expired or was evicted");
                session.mark_expired();
            }
            Err(error) => {
                let error = error.into_client_error(call.what);
                log.record_failure(format_args!("session {}: heartbeat failed", session.id), &error);
            }
        }
    }
}

/// Drops the node roles of the newest transactions while the heartbeat is too long: the masters would refuse it, and
/// all open files would be lost with the session. Those transactions are not restored in the background meanwhile.
fn fit_into_message(request: &mut wire::HeartbeatRequest) {
    if request.encoded_len() > MESSAGE_LIMIT_BYTES {
        // The open segments protect these blobs too.
        request.open_blobs.clear();
    }
    let mut length = request.encoded_len();
    for transaction in request.transactions.iter_mut().rev() {
        if length <= MESSAGE_LIMIT_BYTES {
            return;
        }
        let before = transaction.encoded_len();
        (transaction.chunks, transaction.boots, transaction.roles) = (0, Vec::new(), Vec::new());
        (transaction.moves_chunks, transaction.code_chunks) = (false, None);
        length -= before - transaction.encoded_len();
    }
}

/// The report of all writes that a mount has lost, and the time of the latest.
#[derive(Debug, Default)]
pub(crate) struct LostWrites(Mutex<Option<(wire::LostWrites, Instant)>>);

impl LostWrites {
    /// Adds a loss. Returns true if it is the first.
    fn add(&self, key: String, cause: String) -> bool {
        let mut latest = self.0.lock();
        let (reporter, count) =
            latest.as_ref().map_or_else(|| (rand::random(), 1), |(report, _)| (report.reporter, report.count + 1));
        latest.replace((wire::LostWrites { reporter, count, key, cause, age_ms: 0 }, Instant::now())).is_none()
    }

    pub(crate) fn report(&self) -> Option<wire::LostWrites> {
        let (report, at) = self.0.lock().clone()?;
        Some(wire::LostWrites { age_ms: u64::try_from(at.elapsed().as_millis()).unwrap_or(u64::MAX), ..report })
    }
}
