use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use cairn_proto::ids::{ClusterId, MasterId};
use cairn_proto::wire;
use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use tonic::async_trait;

use super::disk::directory::StoreDirectory;
use super::disk::identity::Identity;
use super::raft::Peers;
use super::state::state_store::StateStore;
use super::{
    COMMAND_LIMIT_BYTES, ChangeHistory, Command, CommitError, Committed, Epoch, Group, Introduction, LeaderStatus,
    LeaseOptions, LogSize, MemberStatus, Operation, RaftProgress, ReadError, Store, View,
};

/// How long a command may take before the caller is told that the outcome is open.
const COMMIT_DEADLINE: Duration = Duration::from_secs(10);
/// How long a command that is certainly not in the log waits before it is proposed again.
const RETRY_AFTER: Duration = Duration::from_millis(50);
/// How long a stop waits for the databases to close.
const CLOSE_LIMIT: Duration = Duration::from_secs(5);

/// The process can take no further part and must end.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the replicated store has failed: {why}")]
pub struct FatalError {
    /// The cause.
    pub why: String,
}

/// The store of one master of the group.
pub struct ReplicatedStore {
    group: Group,
    state: Arc<StateStore>,
    leader_status: watch::Receiver<LeaderStatus>,
    shortage: watch::Receiver<Option<String>>,
    lease_options: LeaseOptions,
    peers: Arc<Peers>,
    own: Introduction,
    failure: watch::Receiver<Option<FatalError>>,
    running: Mutex<Option<Running>>,
}

/// What a stop takes apart.
pub(super) struct Running {
    pub(super) stop_keeper: oneshot::Sender<()>,
    pub(super) keeper: JoinHandle<()>,
    pub(super) tasks: Vec<JoinHandle<()>>,
    pub(super) log_closed: watch::Receiver<()>,
    pub(super) directory: StoreDirectory,
}

/// What a store is put together from.
pub(super) struct Parts {
    pub(super) group: Group,
    pub(super) state: Arc<StateStore>,
    pub(super) leader_status: watch::Receiver<LeaderStatus>,
    pub(super) shortage: watch::Receiver<Option<String>>,
    pub(super) lease_options: LeaseOptions,
    pub(super) peers: Arc<Peers>,
    pub(super) own: Introduction,
    pub(super) failure: watch::Receiver<Option<FatalError>>,
    pub(super) running: Running,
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

    /// The members of the group as this master sees them.
    pub fn members_status(&self) -> Vec<MemberStatus> {
        let elected = self.elected();
        let mut members = self.group.members(self.fresh());
        for status in &mut members {
            status.elected = elected == Some(status.member.id);
        }
        members
    }

    /// How long ago a master that answers has answered at most.
    pub(super) fn fresh(&self) -> Duration {
        self.lease_options.period
    }

    /// The lease as this master has applied it.
    pub fn lease(&self) -> Option<wire::LeaderLease> {
        self.state.lease().borrow().as_ref().map(|seen| seen.record.to_wire())
    }

    /// The cluster, once an elected master has given it an id.
    pub fn cluster(&self) -> Option<ClusterId> {
        *self.state.cluster().borrow()
    }

    /// How much of the log this master keeps.
    pub fn log_size(&self) -> LogSize {
        self.group.log_size()
    }

    /// How far this master is in the Raft group.
    pub fn raft_progress(&self) -> RaftProgress {
        self.group.progress()
    }

    /// This master's disk.
    pub fn master_id(&self) -> MasterId {
        self.own.disk
    }

    /// Returns when the process must end: its log or state can no longer be trusted.
    pub async fn fatal(&self) -> FatalError {
        let mut failure = self.failure.clone();
        let failed = failure.wait_for(Option::is_some).await.ok().and_then(|failure| failure.clone());
        match failed {
            Some(failure) => failure,
            None => std::future::pending().await,
        }
    }

    /// Ends scans of the state, gives up the lease, hands the group over, stops, and waits until the log is closed. Further
    /// calls do nothing.
    pub async fn shutdown(&self) {
        let Some(running) = self.running.lock().take() else { return };
        self.state.stop_scans();
        if running.stop_keeper.send(()).is_ok() && running.keeper.await.is_err() {
            tracing::error!("the keeper of the leader lease panicked");
        }
        if *self.group.leads().borrow() && !self.group.hand_over().await {
            tracing::info!("stopping before another master leads the Raft group");
        }
        self.group.stop().await;
        for task in running.tasks {
            task.abort();
        }
        let mut log_closed = running.log_closed;
        let closing = async { while log_closed.changed().await.is_ok() {} };
        let dir = running.directory.root();
        if timeout(CLOSE_LIMIT, closing).await.is_err() {
            tracing::warn!(dir = %dir.display(), "stopping while the Raft log is still read");
        } else if let Err(error) = Identity::lower_format(dir) {
            tracing::warn!(%error, dir = %dir.display(), "earlier versions will refuse this folder");
        }
    }

    /// This master's part in the Raft group.
    pub(super) fn group(&self) -> &Group {
        &self.group
    }

    pub(super) fn peers(&self) -> &Peers {
        &self.peers
    }

    pub(super) fn state(&self) -> &StateStore {
        &self.state
    }

    /// Where copies of the state are kept while they are sent; `None` once this master stops.
    pub(super) fn snapshots_dir(&self) -> Option<PathBuf> {
        self.running.lock().as_ref().map(|running| running.directory.snapshots())
    }

    /// Who this master is, to others.
    pub(super) fn introduction(&self) -> Introduction {
        Introduction { cluster: self.cluster(), grouped: true, ..self.own.clone() }
    }

    /// Channels that close with the databases: whoever opens the directory again in this process waits for them.
    pub fn closed(&self) -> Vec<watch::Receiver<()>> {
        let log = self.running.lock().as_ref().map(|running| running.log_closed.clone());
        log.into_iter().chain([self.state.current().closed()]).collect()
    }

    fn elected(&self) -> Option<u64> {
        let lease = self.state.lease();
        let lease = lease.borrow();
        let seen = lease.as_ref()?;
        let alive = seen.seen_at.elapsed() < self.lease_options.period + self.lease_options.buffer;
        (alive && !seen.record.is_released()).then_some(seen.record.master)
    }
}

#[async_trait]
impl Store for ReplicatedStore {
    async fn commit(&self, epoch: Epoch, command: Command) -> Result<Committed, CommitError> {
        let size_bytes: usize = command.operations().iter().map(Operation::size_bytes).sum();
        if size_bytes > COMMAND_LIMIT_BYTES {
            let why = format!("a command of {size_bytes} bytes is over the limit of {COMMAND_LIMIT_BYTES}");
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
                    // The leader takes nothing into the log for a moment when it has not heard from a majority lately.
                    Err(CommitError::Unavailable { .. }) => sleep(RETRY_AFTER).await,
                    done => return done,
                }
            }
        };
        timeout(COMMIT_DEADLINE, committing).await.unwrap_or_else(|_| {
            Err(CommitError::OutcomeUnknown { why: "no majority of masters answered in time".to_owned() })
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

    fn changes(&self) -> Arc<ChangeHistory> {
        self.state.changes()
    }

    fn shortage(&self) -> Option<String> {
        self.shortage.borrow().clone()
    }
}
