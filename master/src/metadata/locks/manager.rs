//! Requests that acquire, release, test and list locks.

use std::time::Duration;

use cairn_proto::ids::SessionId;
use cairn_proto::records::{Key, LockSet};
use cairn_proto::security::Right;
use cairn_proto::wire::RangeLock;
use cairn_proto::{Refusal, wire};
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore};
use tokio::time::{Instant, timeout_at};

use super::decision::{
    Denial, FULL_DISK_RANGES_LIMIT, Requester, SESSION_RANGES_LIMIT, Wanted, decide_acquire, decide_release,
    find_conflict, is_in_doubt, unreported_changes,
};
use super::wide_locks::{Change, WideLocks};
use crate::metadata::access::permits;
use crate::state::derived::Derived;
use crate::state::failure::Failure;
use crate::state::ledger::{Ledger, RequestId};
use crate::state::locks::{WideGrant, put_locks};
use crate::state::records::SessionRecord;
use crate::state::{State, keys};
use crate::store::StoreSession;

/// Maximum time that one request waits for a conflict to end. Shorter than a client's timeout for one attempt.
const WAIT_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of requests that wait for a conflict to end.
const WAITERS_LIMIT: usize = 65_536;
/// The number of groups into which files are divided. A release wakes the waiters of one group.
const WAIT_GROUPS: u64 = 256;
/// Time after an election in which a request is not refused for a wide lock, but repeated. A connected holder ends that
/// lock sooner.
pub(super) const WIDE_LOCK_WAIT: Duration = Duration::from_secs(5);
/// Number of ranges of a session from which on it gets no wide locks, whose ranges the limits do not count.
const WIDENING_RANGES_LIMIT: usize = SESSION_RANGES_LIMIT / 2;

/// Handles requests on file locks. Only the waiters and the used ranges of wide locks are in memory. After an election,
/// the former repeat their requests, and the holders store the latter.
pub(crate) struct LockManager {
    ledger: Ledger,
    released: Vec<Notify>,
    waiters: Semaphore,
    wide: Mutex<WideLocks>,
    elected_at: Instant,
}

impl LockManager {
    /// Creates the lock manager for one election.
    pub(crate) fn new(ledger: Ledger) -> Self {
        let released = (0..WAIT_GROUPS).map(|_| Notify::new()).collect();
        let waiters = Semaphore::new(WAITERS_LIMIT);
        Self { ledger, released, waiters, wide: Mutex::default(), elected_at: Instant::now() }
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
        let is_full = self.ledger.shortage().is_some();
        let ranges_limit = if is_full { FULL_DISK_RANGES_LIMIT } else { SESSION_RANGES_LIMIT };
        let as_writer = request.target.as_ref().is_some_and(|target| target.as_writer);
        let grant = WideGrant { lease_epoch: self.ledger.epoch().0, ticket: id.sequence.saturating_add(1) };
        let plan = |session: &mut StoreSession| {
            let (stored, cluster_epoch) = (State(session).stored_locks(file)?, State(session).cluster_epoch()?);
            let state = State(session.view());
            let is_unchecked = !self.check_right(&state, rights.as_ref(), right, file, &key)?;
            let by = Requester { session: id.client, ranges: state.locked_ranges(id.client)?, ranges_limit };
            let wanted = Wanted { lock, is_unchecked, cluster_epoch };
            let mut response = wire::AcquireLockResponse { cluster_epoch, ..Default::default() };
            let widens = request.accepts_wide_lock
                && !(lock.flock || is_unchecked || is_full)
                && by.ranges < WIDENING_RANGES_LIMIT;
            let exclusive = lock.exclusive || (widens && as_writer && may_write(&state, rights.as_ref(), file, &key)?);
            let whole = RangeLock { flock: false, exclusive, first: 0, last: u64::MAX };
            let (recorded, read_at) = (state.valid_locks(file, &stored)?, state.0.applied_index());
            // Held until the wide locks are closed, so that their holders add no range that this decision misses.
            let mut wide = self.wide.lock();
            let held = wide.in_use(file, &recorded);
            // A wide lock that has ended since the view is unknown too.
            let may_end_soon = || self.awaits_holders() || self.ledger.latest_index() > read_at;
            match decide_acquire(&held, by, wanted) {
                Ok(mut new) => {
                    wide.close(file, &recorded);
                    if let [own] = new.holders.as_mut_slice()
                        && widens
                        && wide.widen(file, own, whole, grant)
                    {
                        response.wide_ticket = grant.ticket;
                    }
                    drop(wide);
                    let narrowed = recorded.holders.iter().filter(|it| it.wide.is_some() && it.session != id.client.0);
                    for holder in narrowed.map(|holder| SessionId(holder.session)).chain([id.client]) {
                        put_locks(session, holder, file, &stored, &new);
                    }
                }
                Err(Denial::Conflict(_)) if is_in_doubt(&held, id.client, lock) && may_end_soon() => {
                    return Err(holder_has_not_reported());
                }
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
        let keep = checked_set(request.keep)?;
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
        if response.exceeded_limit.is_empty() {
            self.wide.lock().remove(request.file, id.client, id.sequence);
        }
        self.released(request.file).notify_waiters();
        Ok(response)
    }

    /// Changes the used ranges of the sender's wide lock in memory, unless the change needs a command.
    pub(crate) async fn change_wide(
        &self,
        request: wire::ChangeWideLockRequest,
        rights: Option<wire::Rights>,
    ) -> Result<wire::ChangeWideLockResponse, Failure> {
        let target = request.target.as_ref();
        let file = target.ok_or_else(|| Refusal::invalid("missing field: target"))?.file;
        let lock = request.lock.map(|lock| RangeLock::checked(Some(lock))).transpose()?;
        let change =
            Change { ticket: request.ticket, sequence: request.sequence, keep: checked_set(request.keep)?, lock };
        let view = self.ledger.view_at(request.min_applied_index).await?;
        let applied_index = view.applied_index();
        let (is_checked, recorded, cluster_epoch) = self.ledger.read_keys(view, |state| {
            let right = Right::to_lock(target, lock.as_ref());
            let is_checked =
                lock.is_none() || self.check_right(state, rights.as_ref(), right, file, &checked_target(target)?.1)?;
            Ok((is_checked, state.valid_locks(file, &state.stored_locks(file)?)?, state.cluster_epoch()?))
        })?;
        if !is_checked || !self.wide.lock().change(file, &recorded, SessionId(request.session), &change) {
            return Ok(wire::ChangeWideLockResponse { applied: None });
        }
        self.released(file).notify_waiters();
        let (unreported, unreported_through) = match &request.watch {
            Some(watch) => unreported_changes(&self.ledger.changes(), watch, applied_index),
            None => (Vec::new(), applied_index),
        };
        let applied = wire::AcquireLockResponse {
            applied_index,
            cluster_epoch,
            unreported,
            unreported_through,
            ..Default::default()
        };
        Ok(wire::ChangeWideLockResponse { applied: Some(applied) })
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
            let (session, read_at) = (SessionId(request.session), view.applied_index());
            let recorded = self.ledger.read_keys(view, |state| {
                self.check_right(state, rights.as_ref(), right, file, &key)?;
                Ok(state.valid_locks(file, &state.stored_locks(file)?)?)
            })?;
            let held = self.wide.lock().in_use(file, &recorded);
            if is_in_doubt(&held, session, lock) {
                // The wide lock may have ended since the view.
                if self.ledger.latest_index() > read_at && Instant::now() < deadline {
                    continue;
                }
                if self.awaits_holders() && !request.waits {
                    return Err(holder_has_not_reported());
                }
            }
            let conflict = find_conflict(&held, session, lock);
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
            let recorded = state.valid_locks(entry.record.file, &state.stored_locks(entry.record.file)?)?;
            let held = self.wide.lock().in_use(entry.record.file, &recorded);
            for holder in held.holders {
                let found = state.message::<SessionRecord>(&keys::session(SessionId(holder.session)))?;
                let SessionRecord { host, purpose, .. } = found.map_or_default(|found| found.record);
                holders.push(wire::LockHolder { session: holder.session, host, purpose, locks: holder.locks });
            }
            Ok(wire::ListLocksResponse { holders })
        })
    }

    /// Drops the wide locks of a session that has ended, and wakes all waiters.
    pub(crate) fn forget(&self, session: SessionId) {
        self.wide.lock().forget(session);
        self.released.iter().for_each(Notify::notify_waiters);
    }

    /// Returns true while the holders of an earlier master's wide locks may still be looking for this one.
    fn awaits_holders(&self) -> bool {
        self.elected_at.elapsed() < WIDE_LOCK_WAIT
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

/// Returns true if the sender may write `file` under the `named` key, which it still has.
fn may_write(state: &State<'_>, rights: Option<&wire::Rights>, file: u64, named: &Key) -> Result<bool, Failure> {
    Ok(permits(rights, Right::Write, "")
        || (permits(rights, Right::Write, named.as_str())
            && state.entry(named)?.is_some_and(|found| found.record.file == file)))
}

fn holder_has_not_reported() -> Failure {
    Refusal::NotReady { why: "another mount has not reported its locks on the file yet".to_owned() }.into()
}

fn checked_set(locks: Vec<RangeLock>) -> Result<LockSet, Refusal> {
    locks.into_iter().map(Some).map(RangeLock::checked).collect()
}

fn checked_target(target: Option<&wire::LockTarget>) -> Result<(u64, Key), Refusal> {
    let target = target.ok_or_else(|| Refusal::invalid("missing field: target"))?;
    Ok((target.file, Key::try_from(target.key.as_str())?))
}
