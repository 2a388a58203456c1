//! Requests that acquire, release, test and list locks.

use std::time::Duration;

use cairn_proto::ids::SessionId;
use cairn_proto::records::{Key, LockSet};
use cairn_proto::security::Right;
use cairn_proto::wire::RangeLock;
use cairn_proto::{Refusal, wire};
use tokio::sync::{Notify, Semaphore};
use tokio::time::{Instant, timeout_at};

use super::decision::{
    Denial, FULL_DISK_RANGES_LIMIT, Requester, SESSION_RANGES_LIMIT, Wanted, decide_acquire, decide_release,
    find_conflict, unreported_changes,
};
use crate::metadata::access::permits;
use crate::state::derived::Derived;
use crate::state::failure::Failure;
use crate::state::format::Format;
use crate::state::ledger::{Ledger, RequestId};
use crate::state::locks::put_locks;
use crate::state::records::SessionRecord;
use crate::state::{State, keys};
use crate::store::StoreSession;

/// Maximum time that one request waits for a conflict to end. Shorter than a client's timeout for one attempt.
const WAIT_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of requests that wait for a conflict to end.
const WAITERS_LIMIT: usize = 65_536;
/// The number of groups into which files are divided. A release wakes the waiters of one group.
const WAIT_GROUPS: u64 = 256;

/// Handles requests on file locks. Only the waiters are in memory, and they repeat their requests after an election.
pub(crate) struct LockManager {
    ledger: Ledger,
    released: Vec<Notify>,
    waiters: Semaphore,
}

impl LockManager {
    /// Creates the lock manager for one election.
    pub(crate) fn new(ledger: Ledger) -> Self {
        let released = (0..WAIT_GROUPS).map(|_| Notify::new()).collect();
        Self { ledger, released, waiters: Semaphore::new(WAITERS_LIMIT) }
    }

    /// Grants a lock unless it conflicts or exceeds a limit. `rights` are those of the sender, if they are restricted.
    pub(crate) async fn acquire(
        &self,
        request: wire::AcquireLockRequest,
        rights: Option<wire::Rights>,
    ) -> Result<wire::AcquireLockResponse, Failure> {
        let (id, lock) = (RequestId::try_from(request.request)?, RangeLock::checked(request.lock)?);
        let (file, key) = checked_target(request.target.as_ref())?;
        let right = Right::to_lock(request.target.as_ref(), request.lock.as_ref());
        let ranges_limit = if self.ledger.shortage().is_some() { FULL_DISK_RANGES_LIMIT } else { SESSION_RANGES_LIMIT };
        let plan = |session: &mut StoreSession| {
            Format::FileTree.plan_use(session, "locks across mounts")?;
            let (stored, cluster_epoch) = (State(session).stored_locks(file)?, State(session).cluster_epoch()?);
            let state = State(session.view());
            let is_unchecked = !self.check_right(&state, rights.as_ref(), right, file, &key)?;
            let by = Requester { session: id.client, ranges: state.locked_ranges(id.client)?, ranges_limit };
            let wanted = Wanted { lock, is_unchecked, cluster_epoch };
            let mut response = wire::AcquireLockResponse { cluster_epoch, ..Default::default() };
            match decide_acquire(&state.valid_locks(file, &stored)?, by, wanted) {
                Ok(new) => put_locks(session, id.client, file, &stored, &new),
                Err(Denial::Conflict(conflict)) => response.conflict = Some(conflict),
                Err(Denial::Limit(limit)) => response.exceeded_limit = limit,
            }
            Ok(response)
        };
        let mut response = self.ledger.transact_once(id, plan).await?;
        (response.unreported, response.unreported_through) = match &request.watch {
            Some(watch) if response.conflict.is_none() => {
                unreported_changes(&self.ledger.changes(), watch, response.applied_index)
            }
            _ => (Vec::new(), response.applied_index),
        };
        Ok(response)
    }

    /// Reduces the locks of the sender's session on a file, and wakes the file's waiters.
    pub(crate) async fn release(
        &self,
        request: wire::ReleaseLocksRequest,
    ) -> Result<wire::ReleaseLocksResponse, Failure> {
        let id = RequestId::try_from(request.request)?;
        let keep: LockSet = request.keep.into_iter().map(Some).map(RangeLock::checked).collect::<Result<_, _>>()?;
        let plan = |session: &mut StoreSession| {
            let (stored, state) = (State(session).stored_locks(request.file)?, State(session.view()));
            let ranges = state.locked_ranges(id.client)?;
            let by = Requester { session: id.client, ranges, ranges_limit: SESSION_RANGES_LIMIT };
            let mut response = wire::ReleaseLocksResponse::default();
            match decide_release(&state.valid_locks(request.file, &stored)?, by, &keep) {
                Ok(new) => put_locks(session, id.client, request.file, &stored, &new),
                Err(limit) => response.exceeded_limit = limit,
            }
            Ok(response)
        };
        let response = self.ledger.transact_once(id, plan).await?;
        self.released(request.file).notify_waiters();
        Ok(response)
    }

    /// Returns a conflicting lock of another session. If the request waits, responds as soon as there is none.
    pub(crate) async fn test(
        &self,
        request: wire::TestLockRequest,
        rights: Option<wire::Rights>,
    ) -> Result<wire::TestLockResponse, Failure> {
        let (lock, (file, key)) = (RangeLock::checked(request.lock)?, checked_target(request.target.as_ref())?);
        let right = if request.target.is_some_and(|target| target.as_writer) { Right::Write } else { Right::Read };
        let _waiter = self.waiters.try_acquire().map_err(|_| Refusal::NotReady {
            why: format!("the limit of {WAITERS_LIMIT} requests that wait for locks is reached"),
        })?;
        let deadline = Instant::now() + WAIT_TIMEOUT;
        loop {
            // Created before the view, so that no release is missed.
            let released = self.released(file).notified();
            let view = self.ledger.view_at(request.min_applied_index).await?;
            let conflict = self.ledger.read_keys(view, |state| {
                self.check_right(state, rights.as_ref(), right, file, &key)?;
                let held = state.valid_locks(file, &state.stored_locks(file)?)?;
                Ok(find_conflict(&held, SessionId(request.session), lock))
            })?;
            if conflict.is_none() || !request.waits || timeout_at(deadline, released).await.is_err() {
                return Ok(wire::TestLockResponse { conflict });
            }
        }
    }

    /// Lists the holders of locks on the file under a key.
    pub(crate) async fn list(&self, request: wire::ListLocksRequest) -> Result<wire::ListLocksResponse, Failure> {
        let key = Key::try_from(request.key).map_err(Refusal::from)?;
        let view = self.ledger.view_at(request.min_applied_index).await?;
        self.ledger.read_keys(view, |state| {
            let mut holders = Vec::new();
            let Some(entry) = state.entry(&key)? else { return Ok(wire::ListLocksResponse::default()) };
            let held = state.valid_locks(entry.record.file, &state.stored_locks(entry.record.file)?)?;
            for holder in held.holders {
                let found = state.message::<SessionRecord>(&keys::session(SessionId(holder.session)))?;
                let SessionRecord { host, purpose, .. } = found.map(|found| found.record).unwrap_or_default();
                holders.push(wire::LockHolder { session: holder.session, host, purpose, locks: holder.locks });
            }
            Ok(wire::ListLocksResponse { holders })
        })
    }

    /// Wakes all waiters, because a session has ended.
    pub(crate) fn wake_waiters(&self) {
        self.released.iter().for_each(Notify::notify_waiters);
    }

    /// Fails unless the sender has `right` on the key that `file` has now or had last. The guard has checked the
    /// `named` key. Returns false if nothing could be checked, because the file has no known key.
    fn check_right(
        &self,
        state: &State<'_>,
        rights: Option<&wire::Rights>,
        right: Right,
        file: u64,
        named: &Key,
    ) -> Result<bool, Failure> {
        if permits(rights, right, "") || state.entry(named)?.is_some_and(|found| found.record.file == file) {
            return Ok(true);
        }
        if !Derived::FileIndex.is_complete_in(state, self.ledger.epoch())? && state.key_of_file(file)?.is_none() {
            return Err(Refusal::NotReady { why: "the masters are still building the file index".to_owned() }.into());
        }
        let Some(key) = state.latest_key_of_file(file)? else { return Ok(false) };
        if permits(rights, right, key.as_str()) {
            return Ok(true);
        }
        let why = format!(
            "the file is no longer {:?}, and the access key may not {} its new key",
            named.as_str(),
            right.name()
        );
        Err(Refusal::AccessDenied { why }.into())
    }

    fn released(&self, file: u64) -> &Notify {
        &self.released[usize::try_from(file % WAIT_GROUPS).expect("the number of groups is small")]
    }
}

fn checked_target(target: Option<&wire::LockTarget>) -> Result<(u64, Key), Refusal> {
    let target = target.ok_or_else(|| Refusal::invalid("missing field: target"))?;
    Ok((target.file, Key::try_from(target.key.as_str())?))
}
