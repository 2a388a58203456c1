use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use cairn_proto::ids::{ClusterId, MasterId};
use cairn_proto::transport::{InvalidAddress, round_trips};
use cairn_proto::wire;
use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use tonic::async_trait;
use tonic::transport::Channel;

use super::disk::directory::StoreDirectory;
use super::raft::Peers;
use super::state::state_store::StateStore;
use super::{
    ChangeHistory, Command, CommitError, Committed, Epoch, Group, Introduction, LeaderStatus, LeaseOptions, LogSize,
    Member, MemberStatus, Operation, RaftProgress, ReadError, Store, View,
};

/// Commit timeout, after which the outcome is reported as unknown.
const COMMIT_DEADLINE: Duration = round_trips(5);
/// Delay before retrying a command that did not enter the log.
const RETRY_AFTER: Duration = Duration::from_millis(50);
/// Maximum wait for the log database to close at shutdown.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum wait for the last request to release the databases before they are opened again.
const REOPEN_TIMEOUT: Duration = Duration::from_secs(30);

/// An error after which the master process must exit.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the replicated store has failed: {why}")]
pub struct FatalError {
    /// The cause.
    pub why: String,
}

/// The [`Store`] implementation that is replicated with Raft.
pub struct ReplicatedStore {
    group: Group,
    state: Arc<StateStore>,
    leader_status: watch::Receiver<LeaderStatus>,
    shortage: watch::Receiver<Option<String>>,
    lease_options: LeaseOptions,
    peers: Arc<Peers>,
    own: Introduction,
    failure: watch::Receiver<Option<FatalError>>,
    running: Mutex<Option<RunningTasks>>,
}

/// The tasks and resources that [`ReplicatedStore::shutdown`] releases.
pub(super) struct RunningTasks {
    pub(super) stop_keeper: oneshot::Sender<()>,
    pub(super) keeper: JoinHandle<()>,
    pub(super) tasks: Vec<JoinHandle<()>>,
    pub(super) log_closed: watch::Receiver<()>,
    pub(super) directory: StoreDirectory,
}

/// The constructor arguments of [`ReplicatedStore`].
pub(super) struct Parts {
    pub(super) group: Group,
    pub(super) state: Arc<StateStore>,
    pub(super) leader_status: watch::Receiver<LeaderStatus>,
    pub(super) shortage: watch::Receiver<Option<String>>,
    pub(super) lease_options: LeaseOptions,
    pub(super) peers: Arc<Peers>,
    pub(super) own: Introduction,
    pub(super) failure: watch::Receiver<Option<FatalError>>,
    pub(super) running: RunningTasks,
}

impl ReplicatedStore {
    pub(super) fn new(parts: Parts) -> Self {
        Self {
            group: parts.group,
            state: parts.state,
            leader_status: parts.leader_status,
            shortage: parts.shortage,
            lease_options: parts.lease_options,
            peers: parts.peers,
            own: parts.own,
            failure: parts.failure,
            running: Mutex::new(Some(parts.running)),
        }
    }

    /// Returns the status of each member, as seen by this master.
    pub fn members_status(&self) -> Vec<MemberStatus> {
        let elected = self.elected();
        let mut members = self.group.members(self.active_window());
        for status in &mut members {
            status.elected = elected == Some(status.member.id);
        }
        members
    }

    /// Returns true if the master `id` is known to have a bad block in its log or state.
    pub(crate) fn is_damaged(&self, id: u64) -> bool {
        self.group.is_damaged(id)
    }

    /// Returns the lag of the master `id` if it is too far behind to acknowledge changes.
    pub(crate) fn lag_of(&self, id: u64) -> Option<wire::MasterLag> {
        self.group.lag_of(id)
    }

    /// Returns the encryption that the master `id` last reported.
    pub(crate) fn encryption_of(&self, id: u64) -> wire::Encryption {
        self.peers.encryption_of(id)
    }

    /// Returns the time since the master `id` last reported its disk space, or `None` before its first report.
    pub(crate) fn report_age(&self, id: u64) -> Option<Duration> {
        self.peers.report_age(id)
    }

    /// Returns true if opening the store again may repair the damage that it has found.
    pub(crate) fn restart_helps(&self) -> bool {
        self.state.damage().restart_helps()
    }

    /// Returns a future to await after a fatal error, once all references to the store are dropped. It yields true if
    /// the databases have closed, and opening them again may repair the damage that the store has found.
    #[doc(hidden)]
    pub fn should_reopen(&self) -> impl Future<Output = bool> + use<> {
        let (damage, state_dropped) = (Arc::clone(self.state.damage()), self.state.applied());
        let databases = self.closed();
        async move {
            let closing = async {
                // An installed snapshot may have replaced the state's database since this call.
                wait_for_drop(state_dropped).await;
                for database in databases {
                    wait_for_drop(database).await;
                }
            };
            damage.restart_helps() && timeout(REOPEN_TIMEOUT, closing).await.is_ok()
        }
    }

    /// Returns the time within which a member must have responded to count as active.
    pub(super) fn active_window(&self) -> Duration {
        self.lease_options.period
    }

    /// Returns the last lease record that this master applied.
    pub fn lease(&self) -> Option<wire::LeaderLease> {
        self.state.lease().borrow().as_ref().map(|seen| seen.record.to_wire())
    }

    /// Returns the cluster id, which the first elected master assigns.
    pub fn cluster(&self) -> Option<ClusterId> {
        *self.state.cluster().borrow()
    }

    /// Returns the range of entries in this master's log.
    pub fn log_size(&self) -> LogSize {
        self.group.log_size()
    }

    /// Returns this master's Raft term and log position.
    pub fn raft_progress(&self) -> RaftProgress {
        self.group.progress()
    }

    /// Returns the UUID of this master's data directory.
    pub fn master_id(&self) -> MasterId {
        self.own.disk
    }

    /// Waits for a fatal error, such as a storage failure or removal from the group. The process must then exit.
    pub async fn fatal(&self) -> FatalError {
        let mut failure = self.failure.clone();
        let failed = failure.wait_for(Option::is_some).await.ok().and_then(|failure| failure.clone());
        match failed {
            Some(failure) => failure,
            None => std::future::pending().await,
        }
    }

    /// Shuts down gracefully: aborts scans, releases the lease, transfers Raft leadership, stops Raft and waits for the
    /// log to close. Later calls do nothing.
    pub async fn shutdown(&self) {
        let Some(running) = self.running.lock().take() else { return };
        self.state.stop_scans();
        if running.stop_keeper.send(()).is_ok() && running.keeper.await.is_err() {
            tracing::error!("the lease keeper panicked");
        }
        if *self.group.leads().borrow() && !self.group.transfer_to_best_voter().await {
            tracing::info!("stopping without a successor as Raft leader");
        }
        self.group.stop().await;
        for task in running.tasks {
            task.abort();
        }
        let mut log_closed = running.log_closed;
        let closing = async { while log_closed.changed().await.is_ok() {} };
        let dir = running.directory.root();
        if timeout(CLOSE_TIMEOUT, closing).await.is_err() {
            tracing::warn!(dir = %dir.display(), "stopping although the Raft log is still in use");
        }
    }

    /// Returns the connection to another master for small requests.
    pub(crate) fn channel_to(&self, member: &Member) -> Result<Channel, InvalidAddress> {
        self.peers.control_channel(member)
    }

    /// Returns the timeout for a wait on other hosts that is limited to `timeout` on a fast network.
    pub(crate) fn extend_timeout(&self, timeout: Duration) -> Duration {
        self.peers.extend_timeout(timeout)
    }

    /// Resizes the cache of the state's tables.
    pub(crate) fn set_cache_bytes(&self, bytes: usize) {
        self.state.set_cache_bytes(bytes);
    }

    pub(super) fn group(&self) -> &Group {
        &self.group
    }

    pub(super) fn peers(&self) -> &Peers {
        &self.peers
    }

    pub(super) fn state(&self) -> &StateStore {
        &self.state
    }

    /// Returns the directory for outgoing snapshots, or `None` after shutdown.
    pub(super) fn snapshots_dir(&self) -> Option<PathBuf> {
        self.running.lock().as_ref().map(|running| running.directory.snapshots())
    }

    /// Returns the identity that this master reports to its peers.
    pub(super) fn introduction(&self) -> Introduction {
        Introduction { cluster: self.cluster(), grouped: true, ..self.own.clone() }
    }

    /// Returns channels that close when the databases do. Wait for them before reopening the directory in this process.
    pub fn closed(&self) -> Vec<watch::Receiver<()>> {
        let log = self.running.lock().as_ref().map(|running| running.log_closed.clone());
        log.into_iter().chain([self.state.current().closed()]).collect()
    }

    fn elected(&self) -> Option<u64> {
        let lease = self.state.lease();
        let lease = lease.borrow();
        let seen = lease.as_ref()?;
        let alive = if seen.record.master == self.own.member.id {
            // The record may be that of a former process, or of a lease that this one has given up.
            self.leader_status.borrow().epoch_at(tokio::time::Instant::now()).is_some()
        } else {
            seen.seen_at.elapsed() < self.lease_options.period.max(seen.record.period) + self.lease_options.buffer
        };
        (alive && !seen.record.is_released()).then_some(seen.record.master)
    }
}

async fn wait_for_drop<T>(mut sender: watch::Receiver<T>) {
    while sender.changed().await.is_ok() {}
}

#[async_trait]
impl Store for ReplicatedStore {
    async fn commit(&self, epoch: Epoch, command: Command) -> Result<Committed, CommitError> {
        let size_bytes: usize = command.operations().iter().map(Operation::size_bytes).sum();
        let limit_bytes = Operation::limit_bytes(command.operations());
        if size_bytes > limit_bytes {
            let why = format!("the command's size ({size_bytes} bytes) exceeds the limit of {limit_bytes} bytes");
            return Err(CommitError::Unavailable { why });
        }
        let committing = async {
            loop {
                match *self.leader_status.borrow() {
                    LeaderStatus::Elected { epoch: held, .. } if held == epoch => {}
                    LeaderStatus::Elected { .. } => return Err(CommitError::Deposed),
                    LeaderStatus::Following { .. } => {
                        return Err(CommitError::Unavailable { why: "this master is not elected".to_owned() });
                    }
                }
                match self.group.propose(epoch, command.clone()).await {
                    // The leader briefly rejects proposals when it has no recent quorum acknowledgement.
                    Err(CommitError::Unavailable { .. }) => sleep(RETRY_AFTER).await,
                    done => return done,
                }
            }
        };
        timeout(COMMIT_DEADLINE, committing).await.unwrap_or_else(|_| {
            Err(CommitError::OutcomeUnknown { why: "a majority of the masters did not respond in time".to_owned() })
        })
    }

    fn view(&self) -> Result<Box<dyn View>, ReadError> {
        self.state.view()
    }

    async fn read_index(&self) -> Option<u64> {
        self.group.read_index().await
    }

    async fn wait_applied(&self, index: u64) {
        let reached = self.state.applied().wait_for(|applied| *applied >= index).await.is_ok();
        debug_assert!(reached, "the state store outlives its waiters");
    }

    fn leader_status(&self) -> watch::Receiver<LeaderStatus> {
        self.leader_status.clone()
    }

    fn referral(&self) -> Option<String> {
        self.group.referral()
    }

    fn changes(&self) -> Arc<ChangeHistory> {
        self.state.changes()
    }

    fn shortage(&self) -> Option<String> {
        self.shortage.borrow().clone()
    }

    fn missing_bytes(&self) -> u64 {
        super::disk_space::missing_bytes(self.group.me(), self.shortage().is_some(), &self.members_status())
    }

    fn member_formats(&self) -> Vec<Option<u32>> {
        self.group.member_formats()
    }

    fn voter_ids(&self) -> Vec<u64> {
        self.group.voter_ids()
    }

    fn highest_master(&self) -> u64 {
        self.state().masters().borrow().highest()
    }

    fn rivals(&self) -> watch::Receiver<Vec<super::Rival>> {
        self.peers.gate.rivals.subscribe()
    }

    fn member_encryption(&self) -> Vec<(String, wire::Encryption)> {
        let members = self.members_status().into_iter().map(|status| status.member);
        members.map(|member| (member.name, self.encryption_of(member.id))).collect()
    }
}
