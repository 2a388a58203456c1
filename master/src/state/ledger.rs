//! Access to the replicated store for one election. Every command carries the election's lease epoch.

mod bounded;
mod exactly_once;
mod job_health;
mod prefix_reservation;
mod rename_fence;
mod reserved_keys;
#[cfg(test)]
mod tests;
mod tree_leases;

pub(crate) use exactly_once::{Reply, RequestId};
pub(crate) use job_health::JobHealth;

use std::collections::HashMap;
use std::future::ready;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use cairn_proto::Refusal;
use cairn_proto::ids::SessionId;
use fail::fail_point;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use self::prefix_reservation::PrefixReservations;
use self::tree_leases::{ChangeScope, TreeLeases};
use crate::state::failure::Failure;
use crate::state::key_reservations::ReservationTable;
use crate::state::totals::plan_totals;
use crate::state::{State, keys};
use crate::store::{
    ChangeHistory, Claims, Command, CommandQueue, CommitError, Epoch, KeyLockGuard, LeaderStatus, ReadError, Store,
    StoreSession, View,
};

/// Maximum time that a read waits for this master to apply a log index that the client has already seen.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout for a majority to confirm a linearizable read. The heartbeat for it may have to wait for the previous one.
const READ_INDEX_TIMEOUT: Duration = cairn_proto::transport::round_trips(3);
/// Maximum number of attempts to plan a command after conflicts. Each conflict means that another command succeeded.
const MAX_PLAN_ATTEMPTS: usize = 64;

/// Reads the replicated state and commits commands under one lease epoch.
#[derive(Clone)]
pub(crate) struct Ledger {
    store: Arc<dyn Store>,
    epoch: Epoch,
    queue: CommandQueue,
    reservations: Arc<PrefixReservations>,
    reserved_keys: Arc<Mutex<ReservationTable>>,
    tree_leases: Arc<TreeLeases>,
    unsettled_commands: Arc<AtomicU64>,
    rename_steps: Arc<AtomicU64>,
    jobs: Arc<JobHealth>,
    /// The highest log index committed through this ledger.
    latest_index: Arc<AtomicU64>,
    /// The highest `lowest_unanswered` sequence number that each session has sent.
    acknowledged_below: Arc<Mutex<HashMap<SessionId, u64>>>,
}

/// The result of a successful [`Ledger::transact`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct TransactResult<T> {
    /// The log index of the commit, or the view's applied index if nothing was written.
    pub index: u64,
    /// The value that the plan returned.
    pub result: T,
}

/// The result of one run of a plan.
struct Planned<T> {
    result: T,
    /// The log index of the view on which the plan ran.
    read_at: u64,
    /// The command with its claims, or `None` if the plan wrote nothing.
    command: Option<(Command, Claims)>,
}

impl<T> Planned<T> {
    fn run(view: Box<dyn View>, plan: impl FnOnce(&mut StoreSession) -> Result<T, Failure>) -> Result<Self, Failure> {
        let mut session = StoreSession::new(view);
        let (result, read_at) = (plan(&mut session)?, session.view().applied_index());
        Ok(Self { result, read_at, command: finish_plan(session)? })
    }
}

/// Adds the changes of the totals, and returns the session's command with its claims, or `None` if it wrote nothing.
fn finish_plan(mut session: StoreSession) -> Result<Option<(Command, Claims)>, Failure> {
    plan_totals(&mut session)?;
    Ok(session.has_writes().then(|| session.into_command()).map(|command| {
        // These differ between the attempts of a plan, which would lose its turn each time. The record of each queued
        // file guards them.
        let claims = Claims::of(&command).without(&[keys::QUEUE_POSITIONS, keys::QUEUE_COUNTERS]);
        (command, claims)
    }))
}

impl Ledger {
    /// Creates a ledger for the election with lease epoch `epoch`.
    pub(crate) fn new(store: Arc<dyn Store>, epoch: Epoch) -> Self {
        let (queue, latest_index, acknowledged_below) = (CommandQueue::default(), Arc::default(), Arc::default());
        let (reservations, reserved_keys, unsettled_commands, jobs) = Default::default();
        let tree_leases = Arc::new(TreeLeases::new(epoch, store.as_ref()));
        Self {
            store,
            epoch,
            queue,
            reservations,
            reserved_keys,
            tree_leases,
            unsettled_commands,
            rename_steps: Arc::default(),
            jobs,
            latest_index,
            acknowledged_below,
        }
    }

    /// Returns the results of this election's background jobs.
    pub(crate) fn jobs(&self) -> &JobHealth {
        &self.jobs
    }

    /// Returns the lease epoch.
    pub(crate) fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// Returns the log index of the latest command committed in this election, or 0 if there is none.
    pub(crate) fn latest_index(&self) -> u64 {
        self.latest_index.load(Ordering::SeqCst)
    }

    /// Returns the Raft ids of the voters.
    pub(crate) fn voter_ids(&self) -> Vec<u64> {
        self.store.voter_ids()
    }

    /// Subscribes to the running masters that have changes which this master lacks.
    pub(crate) fn rivals(&self) -> tokio::sync::watch::Receiver<Vec<crate::store::Rival>> {
        self.store.rivals()
    }

    /// Returns the highest Raft id that the group has ever used.
    pub(crate) fn highest_master(&self) -> u64 {
        self.store.highest_master()
    }

    /// Returns the newest state format that each master supports, or `None` for a master that has not reported it.
    pub(crate) fn member_formats(&self) -> Vec<Option<u32>> {
        self.store.member_formats()
    }

    /// Returns the name and the reported encryption of each master.
    pub(crate) fn member_encryption(&self) -> Vec<(String, cairn_proto::wire::Encryption)> {
        self.store.member_encryption()
    }

    /// Returns a view of the currently applied state.
    pub(crate) fn view(&self) -> Result<Box<dyn View>, ReadError> {
        self.store.view()
    }

    /// Returns a view at or after `min_applied_index`. Fails with `NotReady` if this master does not catch up in time.
    pub(crate) async fn view_at(&self, min_applied_index: u64) -> Result<Box<dyn View>, Failure> {
        let view = self.store.view()?;
        if view.applied_index() >= min_applied_index {
            return Ok(view);
        }
        drop(view);
        if timeout(CATCH_UP_TIMEOUT, self.store.wait_applied(min_applied_index)).await.is_err() {
            let why = format!("this master has not applied log index {min_applied_index} yet");
            return Err(Refusal::NotReady { why }.into());
        }
        Ok(self.store.view()?)
    }

    /// Runs a long read on the blocking thread pool, with a view like that of [`Self::view_at`].
    pub(crate) async fn scan<T: Send + 'static>(
        &self,
        min_applied_index: u64,
        read: impl FnOnce(&State<'_>) -> Result<T, Failure> + Send + 'static,
    ) -> Result<T, Failure> {
        let view = self.view_at(min_applied_index).await?;
        let result = cairn_proto::spawn_blocking(move || read(&State(view.as_ref()))).await;
        result.map_err(|_| stopping())?
    }

    /// Returns a linearizable view. Unlike [`Self::view_at`], this does not rely on clocks: a majority confirms the
    /// read index, and the lease record in the view must still have this ledger's epoch.
    pub(crate) async fn linearizable_view(&self) -> Result<Box<dyn View>, Failure> {
        let index = timeout(READ_INDEX_TIMEOUT, self.store.read_index()).await.ok().flatten();
        let unconfirmed =
            || Refusal::NotReady { why: "a majority of masters did not confirm the read in time".to_owned() };
        let index = index.ok_or_else(unconfirmed)?;
        let view = self.view_at(index).await?;
        match State(view.as_ref()).lease()? {
            Some(lease) if lease.epoch == self.epoch.0 => Ok(view),
            lease => {
                let elected = lease.map_or_default(|lease| lease.address);
                Err(Refusal::NotElected { elected }.into())
            }
        }
    }

    /// Commits a command after earlier commands on the same keys, and returns its log index. On success, the command is
    /// durable on a majority and visible in new views.
    ///
    /// Only [`Self::transact`] maintains the totals, so the command must not write a record that they count.
    pub(crate) async fn commit(&self, command: Command) -> Result<u64, CommitError> {
        let mut turn = self.queue.enter(Claims::of(&command));
        turn.acquire().await;
        self.propose(None, command).await
    }

    /// Runs `plan` on a `StoreSession`, and commits its writes on condition that no record it read has changed.
    ///
    /// After a conflict, or after waiting for other commands on the same keys, calls `plan` again on a newer view. The
    /// keys stay reserved for that attempt. A plan that writes nothing is not committed.
    ///
    /// On success, the writes are durable on a majority and visible in new views.
    pub(crate) async fn transact<T>(
        &self,
        mut plan: impl FnMut(&mut StoreSession) -> Result<T, Failure>,
    ) -> Result<TransactResult<T>, Failure> {
        self.transact_planned(None, false, |view| ready(Planned::run(view, &mut plan))).await
    }

    /// Like [`Self::transact`], but runs a long `plan` on the blocking thread pool.
    pub(crate) async fn transact_blocking<T: Send + 'static>(
        &self,
        plan: impl FnOnce(&mut StoreSession) -> Result<T, Failure> + Clone + Send + Sync + 'static,
    ) -> Result<T, Failure> {
        let done = self.transact_planned(None, false, |view| {
            let plan = plan.clone();
            async { cairn_proto::spawn_blocking(move || Planned::run(view, plan)).await.map_err(|_| stopping())? }
        });
        Ok(done.await?.result)
    }

    /// Implements [`Self::transact`]. Unless the caller `has_reservation`, its command waits while it has a key under a
    /// reserved prefix. The command of a `client` cannot create the keys that other sessions reserve.
    async fn transact_planned<T, F: Future<Output = Result<Planned<T>, Failure>>>(
        &self,
        client: Option<SessionId>,
        has_reservation: bool,
        mut plan: impl FnMut(Box<dyn View>) -> F,
    ) -> Result<TransactResult<T>, Failure> {
        let mut turn: Option<KeyLockGuard> = None;
        for _ in 0..MAX_PLAN_ATTEMPTS {
            let Planned { result, read_at, command } = plan(self.store.view()?).await?;
            let Some(command) = command else { return Ok(TransactResult { index: read_at, result }) };
            if let Some(index) = self.try_commit(client, has_reservation, &mut turn, read_at, command).await? {
                return Ok(TransactResult { index, result });
            }
        }
        Err(Refusal::NotReady { why: "too many concurrent changes to the same records; try again".to_owned() }.into())
    }

    /// Commits a command that was planned at `read_at`, and returns its log index. Returns `None` if it must be planned
    /// again. `turn` keeps its keys reserved for the next attempt.
    async fn try_commit(
        &self,
        client: Option<SessionId>,
        has_reservation: bool,
        turn: &mut Option<KeyLockGuard>,
        read_at: u64,
        (command, claims): (Command, Claims),
    ) -> Result<Option<u64>, Failure> {
        if !has_reservation && let Some(released) = self.reservations.blocking(&claims) {
            // The holder of the reservation may be waiting for these keys.
            drop(turn.take());
            released.await;
            return Ok(None);
        }
        if turn.as_ref().is_none_or(|turn| !turn.covers(&claims)) {
            // Release the reserved keys first: waiting for keys while holding others could deadlock.
            drop(turn.take());
            let next = turn.insert(self.queue.enter(claims));
            if next.acquire().await {
                return Ok(None);
            }
        }
        let own_keys = client.map(|client| self.check_reserved_keys(client, &command)).transpose()?;
        match self.propose(client, command).await {
            Ok(index) => {
                if let Some((client, own_keys)) = client.zip(own_keys) {
                    self.release_created_keys(client, &own_keys);
                }
                Ok(Some(index))
            }
            Err(CommitError::ConditionFailed { .. }) => {
                self.wait_past(read_at).await?;
                Ok(None)
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Commits the command of `client`, or of a job. Every command passes here, so none can break a tree lease.
    async fn propose(&self, client: Option<SessionId>, command: Command) -> Result<u64, CommitError> {
        let change = self.tree_leases.recall(client, ChangeScope::of(&command)).await;
        fail_point!("command-planned");
        let committed = self.store.commit(self.epoch, command).await;
        if !matches!(committed, Ok(_) | Err(CommitError::ConditionFailed { .. })) {
            self.unsettled_commands.fetch_add(1, Ordering::SeqCst);
        }
        if !matches!(committed, Err(CommitError::OutcomeUnknown { .. })) {
            change.settle(committed.as_ref().ok().map(|committed| committed.index));
        }
        let index = committed?.index;
        self.latest_index.fetch_max(index, Ordering::SeqCst);
        Ok(index)
    }

    /// Waits until the applied index exceeds `index`. A failed condition was caused by a write after the view at
    /// `index`, so replanning any earlier would fail again.
    async fn wait_past(&self, index: u64) -> Result<(), Refusal> {
        timeout(CATCH_UP_TIMEOUT, self.store.wait_applied(index + 1)).await.map_err(|_| Refusal::NotReady {
            why: format!("timed out waiting for this master to apply log entries after index {index}"),
        })
    }

    /// Returns the history of recently applied key changes.
    pub(crate) fn changes(&self) -> Arc<ChangeHistory> {
        self.store.changes()
    }

    /// Returns a description of the masters' disk space shortage, or `None` if there is enough free space.
    pub(crate) fn shortage(&self) -> Option<String> {
        self.store.shortage()
    }

    /// Returns the space that the masters' disks lack, which is 0 unless they are close to a shortage.
    pub(crate) fn missing_bytes(&self) -> u64 {
        self.store.missing_bytes()
    }

    /// Fails with `NoSpace` if the masters' disks are nearly full. Only requests that grow the state call this.
    pub(crate) fn check_free_space(&self) -> Result<(), Refusal> {
        self.shortage().map_or(Ok(()), |what| Err(Refusal::NoSpace { what }))
    }

    /// Subscribes to this master's election status.
    pub(crate) fn leader_status(&self) -> watch::Receiver<LeaderStatus> {
        self.store.leader_status()
    }

    /// Fails with `NotElected` unless this epoch's lease is valid at `now`. The error names the elected master if
    /// known.
    pub(crate) fn require_leader(&self, now: Instant) -> Result<(), Refusal> {
        match &*self.store.leader_status().borrow() {
            LeaderStatus::Elected { epoch, serve_until } if *epoch == self.epoch && now < *serve_until => Ok(()),
            LeaderStatus::Elected { .. } => Err(Refusal::NotElected { elected: String::new() }),
            LeaderStatus::Following { elected } => {
                Err(Refusal::NotElected { elected: elected.clone().unwrap_or_default() })
            }
        }
    }
}

pub(crate) fn stopping() -> Refusal {
    Refusal::NotReady { why: "this master is stopping".to_owned() }
}
