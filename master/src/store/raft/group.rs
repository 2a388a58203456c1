use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use cairn_proto::{build_version, wire};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{Fatal, InitializeError, RaftError};
use openraft::network::{NetSnapshot, RaftNetworkFactory};
use openraft::raft::ReadPolicy;
use openraft::{Config, Instant, ServerState, Snapshot};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::super::{Member, MemberRole, MemberState, MemberStatus, STATE_FORMAT};
use super::catch_up::CAUGHT_UP_LAG_ENTRIES;
use super::convert::{vote_from_wire, vote_to_wire};
use super::election_timer::ElectionTimer;
use super::leader_contact::LeaderContact;
use super::peers::REPORT_LIFETIME;
use super::rpc_convert::{
    append_from_wire, append_response_to_wire, last_log_id, snapshot_meta_from_wire, transfer_from_wire,
    vote_request_from_wire, vote_response_to_wire,
};
use super::settings::{LogLimits, config};
use super::snapshot::SnapshotFiles;
use super::write_timer::WriteTimer;
use super::{InvalidMessage, LogStore, Network, Peer, Peers, QuorumLossGate, Raft, StateMachine, Types};

/// Maximum wait for the successor after a leadership transfer, on a fast network.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(1);

/// Interval between checks for a fatal error of a Raft core that cannot finish stopping, because its disk hangs.
const FAILURE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A handle to this master's Raft instance.
#[derive(Clone)]
pub(crate) struct Group {
    pub(super) raft: Raft,
    pub(super) me: u64,
    pub(super) peers: Arc<Peers>,
    pub(super) change_lock: Arc<tokio::sync::Mutex<()>>,
    leader_watch: LeaderWatch,
    leader_contact: Arc<Mutex<LeaderContact>>,
    /// The time of the start, or at which another master's writes last arrived.
    pub(super) last_received: Arc<Mutex<tokio::time::Instant>>,
    pub(super) log_write: WriteTimer,
}

/// Watch channels for the current Raft leader, and for whether it is this master.
#[derive(Clone)]
struct LeaderWatch {
    leads: watch::Receiver<bool>,
    leader: watch::Receiver<Option<u64>>,
}

/// The range of entries in a master's Raft log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogSize {
    /// Index of the last entry, or 0 if the log is empty.
    pub last_index: u64,
    /// Index of the last purged entry.
    pub purged_index: u64,
}

impl LogSize {
    /// Returns the number of entries in the log.
    pub fn entries(self) -> u64 {
        self.last_index.saturating_sub(self.purged_index)
    }
}

/// Error starting Raft.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The log or the state is damaged, or they are inconsistent.
    #[error("cannot start Raft from the stored log and state: {why}")]
    Storage {
        /// The underlying error.
        why: String,
    },
    /// A new group cannot be bootstrapped with the given members.
    #[error("cannot bootstrap a new group: {why}")]
    Members {
        /// The underlying error.
        why: String,
    },
}

impl StartError {
    fn storage(error: &impl std::fmt::Display) -> Self {
        Self::Storage { why: error.to_string() }
    }
}

/// Error handling a Raft RPC from another master.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RequestError {
    /// The request is malformed.
    #[error(transparent)]
    Invalid(#[from] InvalidMessage),
    /// Raft has stopped on this master.
    #[error("this master has stopped: {why}")]
    Stopped {
        /// The underlying error.
        why: String,
    },
}

impl Group {
    /// Starts Raft, which calls no election unless it `campaigns`. Also returns the task that tracks leader changes
    /// and runs the election timer.
    pub(crate) async fn start(
        me: u64,
        limits: LogLimits,
        campaigns: bool,
        peers: Arc<Peers>,
        log: LogStore,
        state: StateMachine,
    ) -> Result<(Self, JoinHandle<()>), StartError> {
        let quorum_gate = Arc::new(QuorumLossGate::new(log.write_timer(), Arc::clone(&peers)));
        let network = Network::new(me, Arc::clone(&peers), Arc::clone(&quorum_gate));
        let (group, watching) = Self::start_with_network(network, me, limits, campaigns, peers, log, state).await?;
        quorum_gate.follow(&group.raft);
        Ok((group, watching))
    }

    /// Like [`Self::start`], but with a custom network implementation.
    pub(crate) async fn start_with_network<N>(
        network: N,
        me: u64,
        limits: LogLimits,
        campaigns: bool,
        peers: Arc<Peers>,
        log: LogStore,
        state: StateMachine,
    ) -> Result<(Self, JoinHandle<()>), StartError>
    where
        N: RaftNetworkFactory<Types, Network: NetSnapshot<Types, SnapshotData = Arc<SnapshotFiles>>> + Clone,
    {
        let config = config(limits).map_err(|error| StartError::storage(&error))?;
        let config = Config { enable_elect: campaigns, ..config };
        let log_write = log.write_timer();
        let raft = Raft::new(me, Arc::new(config), network.clone(), log, state)
            .await
            .map_err(|error| StartError::storage(&error))?;
        // openraft takes a snapshot at the start and counts the next interval from it, but does not purge the log. The
        // log of a master that restarts in every interval would grow without limit.
        let snapshot = raft.with_raft_state(|state| state.snapshot_meta.last_log_id).await;
        let snapshot = snapshot.map_err(|error| StartError::storage(&error))?;
        if let Some(upto) = snapshot.and_then(|last| last.index.checked_sub(limits.kept_log)) {
            raft.trigger().purge_log(upto).await.map_err(|error| StartError::storage(&error))?;
        }
        let ((leader_watch, watching), leader_contact) = (LeaderWatch::watch(&raft), Arc::default());
        let contact = Arc::clone(&leader_contact);
        let timer = ElectionTimer { raft: raft.clone(), me, network, peers: Arc::clone(&peers), contact };
        let timer = timer.run(leader_watch.leads.clone());
        let task = cairn_proto::spawn(async move {
            tokio::join!(watching, timer);
        });
        let (change_lock, last_received) = (Arc::default(), Arc::new(Mutex::new(tokio::time::Instant::now())));
        Ok((Self { raft, me, peers, change_lock, leader_watch, leader_contact, last_received, log_write }, task))
    }

    /// Returns true if this master's log or vote shows that it has belonged to a group.
    pub(crate) async fn is_initialized(&self) -> Result<bool, StartError> {
        self.raft.is_initialized().await.map_err(|error| StartError::storage(&error))
    }

    /// Bootstraps a new group. All members call this with the same `members`, so none has to go first.
    pub(crate) async fn bootstrap(&self, members: BTreeMap<u64, Peer>) -> Result<(), StartError> {
        match self.raft.initialize(members).await {
            // `NotAllowed` means that another member has already initialized this master.
            Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => {}
            Err(error) => return Err(StartError::Members { why: error.to_string() }),
        }
        self.raft.trigger().elect(true).await.map_err(|error| StartError::storage(&error))
    }

    /// Returns this master's Raft id.
    pub(crate) fn me(&self) -> u64 {
        self.me
    }

    /// Returns the timeout for a wait on other masters that is limited to `timeout` on a fast network.
    pub(crate) fn extend_timeout(&self, timeout: Duration) -> Duration {
        self.peers.extend_timeout(timeout)
    }

    /// Returns the index for a linearizable read, or `None` unless a quorum confirms this master's leadership. Does not
    /// use Raft's lease reads, because followers forget that lease when they restart.
    pub(crate) async fn read_index(&self) -> Option<u64> {
        match self.raft.get_read_log_id(ReadPolicy::ReadIndex).await {
            Ok((read_log_id, _)) => Some(read_log_id.log_id().index),
            Err(error) => {
                tracing::debug!(%error, "cannot confirm the read index with a quorum");
                None
            }
        }
    }

    /// Subscribes to whether this master is the Raft leader.
    pub(crate) fn leads(&self) -> watch::Receiver<bool> {
        self.leader_watch.leads.clone()
    }

    /// Subscribes to the id of the known Raft leader.
    pub(crate) fn leader(&self) -> watch::Receiver<Option<u64>> {
        self.leader_watch.leader.clone()
    }

    /// Waits until Raft has stopped.
    pub(crate) async fn stopped(self) {
        let mut leads = self.leader_watch.leads;
        while leads.changed().await.is_ok() {}
    }

    /// Waits for a fatal Raft error and returns its message.
    pub(crate) async fn failed(&self) -> String {
        // The full metrics change with every request, whereas this channel closes when Raft stops.
        let (metrics, mut leads) = (self.raft.metrics(), self.leads());
        loop {
            let has_stopped = matches!(tokio::time::timeout(FAILURE_CHECK_INTERVAL, leads.changed()).await, Ok(Err(_)));
            if let Err(error) = &metrics.borrow_watched().running_state
                && *error != Fatal::Stopped
            {
                return error.to_string();
            }
            if has_stopped {
                // Raft was shut down deliberately, so no error will follow.
                std::future::pending::<()>().await;
            }
        }
    }

    /// Returns the status of each member. A member is active if it responded within `active_window`, which slow links
    /// extend.
    pub(crate) fn members(&self, active_window: Duration) -> Vec<MemberStatus> {
        let active_window = self.peers.extend_timeout(active_window);
        let metrics = self.raft.metrics().borrow_watched().clone();
        let leader = metrics.current_leader;
        let received = |id: u64| match &metrics.heartbeat {
            None => MemberState::Unknown,
            Some(received)
                if received
                    .get(&id)
                    .is_some_and(|since| since.is_some_and(|since| since.elapsed() < active_window)) =>
            {
                MemberState::Active
            }
            Some(_) => MemberState::Unreachable,
        };
        let stored = |id: u64| metrics.replication.as_ref()?.get(&id)?.as_ref().map(|log_id| log_id.index);
        let voters: BTreeSet<u64> = metrics.membership_config.voter_ids().collect();
        let members = metrics.membership_config.nodes().map(|(id, peer)| {
            let own = *id == self.me;
            let applied = if own { metrics.last_applied.map(|log_id| log_id.index) } else { stored(*id) };
            MemberStatus {
                member: Member { id: *id, name: peer.name.clone(), address: peer.address.clone() },
                state: if own || leader == Some(*id) { MemberState::Active } else { received(*id) },
                raft_leader: leader == Some(*id),
                elected: false,
                role: if voters.contains(id) { MemberRole::Voter } else { MemberRole::Learner },
                disk: peer.disk,
                applied_index: applied,
                // On a follower, any reports from peers date from an earlier leadership and are stale.
                room: if own || metrics.heartbeat.is_some() { self.peers.disk_space_of(*id) } else { None },
                program: if own { build_version().to_owned() } else { self.peers.version_of(*id) },
                lapsed: self.peers.has_rolled_back(*id),
            }
        });
        members.collect()
    }

    /// Returns true if the master `id` is known to be damaged. Only the leader receives the reports of others.
    pub(crate) fn is_damaged(&self, id: u64) -> bool {
        if id == self.me {
            self.peers.own_damage.is_known()
        } else {
            *self.leader_watch.leads.borrow() && self.peers.has_reported_damage(id)
        }
    }

    /// Returns the lag of the member `id` if it needs a snapshot, or lacks too many entries to acknowledge new ones
    /// promptly. Only the leader knows it.
    pub(crate) fn lag_of(&self, id: u64) -> Option<wire::MasterLag> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let stored = metrics.replication.as_ref().filter(|_| id != self.me)?.get(&id)?.map_or(0, |last| last.index);
        let entries = metrics.last_applied.map_or(0, |last| last.index).saturating_sub(stored);
        let needs_snapshot = metrics.purged.is_some_and(|purged| stored < purged.index);
        let transfer =
            || if needs_snapshot { self.peers.catch_ups.transfer_to(id) } else { wire::MasterLag::default() };
        (needs_snapshot || entries > CAUGHT_UP_LAG_ENTRIES).then(|| wire::MasterLag { entries, ..transfer() })
    }

    /// Returns the newest state format that each member has reported.
    pub(crate) fn member_formats(&self) -> Vec<Option<u32>> {
        let membership = Arc::clone(&self.raft.metrics().borrow_watched().membership_config);
        let format_of =
            |id: u64| if id == self.me { Some(STATE_FORMAT.into()) } else { self.peers.state_format_of(id) };
        membership.nodes().map(|(id, _)| format_of(*id)).collect()
    }

    /// Records this master's disk space, to be reported in heartbeat responses.
    pub(crate) fn record_disk_space(&self, room: wire::DiskRoom) {
        self.peers.record_disk_space(self.me, room);
    }

    /// Returns the range of entries in this master's log.
    pub(crate) fn log_size(&self) -> LogSize {
        let metrics = self.raft.metrics().borrow_watched().clone();
        LogSize {
            last_index: metrics.last_log_index.unwrap_or(0),
            purged_index: metrics.purged.map_or(0, |log_id| log_id.index),
        }
    }

    /// If this master is the leader, transfers leadership to the most up-to-date voter. Returns true if another master
    /// became leader within `TRANSFER_TIMEOUT`.
    pub(crate) async fn transfer_to_best_voter(&self) -> bool {
        let metrics = self.raft.metrics().borrow_watched().clone();
        let voters: BTreeSet<u64> = metrics.membership_config.voter_ids().collect();
        let followers = metrics.replication.into_iter().flatten();
        let best = followers.filter(|(id, _)| *id != self.me && voters.contains(id)).max_by_key(|(_, stored)| *stored);
        let (ServerState::Leader, Some((successor, Some(_)))) = (metrics.state, best) else { return false };
        let handed_over = self.transfer_leadership(successor).await;
        if handed_over {
            tracing::info!(successor, "transferred Raft leadership");
        }
        handed_over
    }

    /// Transfers leadership to `successor`. Returns true if another master became leader within `TRANSFER_TIMEOUT`.
    pub(crate) async fn transfer_leadership(&self, successor: u64) -> bool {
        if let Err(error) = self.raft.trigger().transfer_leader(successor).await {
            tracing::info!(%error, "cannot transfer Raft leadership");
            return false;
        }
        let me = self.me;
        let taken = self.raft.wait(Some(self.peers.extend_timeout(TRANSFER_TIMEOUT)));
        taken.metrics(|metrics| metrics.current_leader.is_some_and(|id| id != me), "leadership transfer").await.is_ok()
    }

    /// Returns the index of the last purged entry, or 0.
    #[cfg(test)]
    pub(crate) fn purged_index(&self) -> u64 {
        self.raft.metrics().borrow_watched().purged.map_or(0, |purged| purged.index)
    }

    /// Returns the number of entries in the log.
    #[cfg(test)]
    pub(crate) fn log_entries(&self) -> u64 {
        let last = self.raft.metrics().borrow_watched().last_log_index.unwrap_or(0);
        last.saturating_sub(self.purged_index())
    }

    /// Enables or disables the election timeout. Leadership transfers work either way.
    pub(crate) fn set_election_enabled(&self, stands: bool) {
        // Every call of `elect` wakes the Raft core.
        if self.raft.runtime_config().is_elect_enabled() != stands {
            self.raft.runtime_config().elect(stands);
        }
    }

    /// Returns the current Raft term.
    #[cfg(test)]
    pub(crate) fn term(&self) -> u64 {
        self.raft.server_metrics().borrow_watched().vote.leader_id().term
    }

    /// Shuts Raft down. May be cancelled and called again.
    pub(crate) async fn stop(&self) {
        // openraft's shutdown is not cancel safe: after a cancellation, the next call panics. A task runs it to the
        // end.
        let raft = self.raft.clone();
        match cairn_proto::spawn(async move { raft.shutdown().await }).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::warn!(%error, "the Raft group did not stop cleanly"),
            Err(error) => tracing::warn!(%error, "the task that stops the Raft group failed"),
        }
    }

    /// Must precede handing another master's writes to Raft, because the wait for a lease is measured from it.
    pub(super) fn record_receipt(&self) {
        let mut last_received = self.last_received.lock();
        *last_received = tokio::time::Instant::now();
    }

    pub(crate) async fn append(
        &self,
        request: wire::AppendEntriesRequest,
    ) -> Result<wire::AppendEntriesResponse, RequestError> {
        // Report disk space only in heartbeat responses, to keep it off the replication path.
        let reports =
            request.entries.is_empty() && self.peers.report_age(self.me).is_some_and(|age| age < REPORT_LIFETIME);
        let room = if reports { self.peers.disk_space_of(self.me) } else { None };
        let request = append_from_wire(request)?;
        let last = last_log_id(&request);
        self.leader_contact.lock().record_request(request.vote, tokio::time::Instant::now());
        if !request.entries.is_empty() {
            self.record_receipt();
        }
        let response = self.raft.append_entries(request).await.map_err(stopped)?;
        let program = if room.is_some() { build_version().to_owned() } else { String::new() };
        let encryption = if room.is_some() { self.peers.encryption_of(self.me).into() } else { 0 };
        let state_format = STATE_FORMAT.into();
        let damaged = self.is_damaged(self.me);
        Ok(wire::AppendEntriesResponse {
            room,
            program,
            state_format,
            damaged,
            encryption,
            ..append_response_to_wire(&response, last)
        })
    }

    pub(crate) async fn vote(&self, request: wire::VoteRequest) -> Result<wire::VoteResponse, RequestError> {
        if *self.leader_watch.leads.borrow() && self.log_write.is_overdue(std::time::Instant::now()) {
            // The followers that probe this leader must replace it.
            return Err(stopped("a write to its log hangs"));
        }
        let own = self.raft.metrics().borrow_watched().vote;
        let checked = vote_request_from_wire(&request, own)?;
        let silence = self.leader_contact.lock().silence(own, tokio::time::Instant::now());
        if checked.leadership_transfer_from.is_none() && silence.has_leader(self.me) {
            // openraft no longer protects a leader that this master has once given up on.
            let unchanged = self.raft.pre_vote(checked).await.map_err(stopped)?;
            return Ok(wire::VoteResponse { granted: false, ..vote_response_to_wire(&unchanged) });
        }
        let response = if request.pre_vote { self.raft.pre_vote(checked).await } else { self.raft.vote(checked).await };
        Ok(vote_response_to_wire(&response.map_err(stopped)?))
    }

    pub(crate) async fn install(
        &self,
        vote: Option<wire::RaftVote>,
        meta: Option<wire::SnapshotMeta>,
        files: SnapshotFiles,
    ) -> Result<wire::InstallSnapshotResponse, RequestError> {
        let vote = vote.ok_or_else(|| InvalidMessage::missing("vote"))?;
        let meta = snapshot_meta_from_wire(meta.ok_or_else(|| InvalidMessage::missing("meta"))?)?;
        let snapshot = Snapshot { meta, snapshot: Arc::new(files) };
        self.record_receipt();
        let response = self.raft.install_full_snapshot(vote_from_wire(&vote), snapshot).await;
        let response = response.map_err(stopped)?;
        Ok(wire::InstallSnapshotResponse { vote: Some(vote_to_wire(&response.vote)) })
    }

    pub(crate) async fn transfer(
        &self,
        request: wire::TransferLeaderRequest,
    ) -> Result<wire::TransferLeaderResponse, RequestError> {
        let response = self.raft.handle_transfer_leader(transfer_from_wire(&request)?).await.map_err(stopped)?;
        Ok(wire::TransferLeaderResponse { accepted: response.is_ok() })
    }
}

impl LeaderWatch {
    /// Also returns the future that updates the channels until Raft stops.
    fn watch(raft: &Raft) -> (Self, impl Future<Output = ()> + use<>) {
        let mut metrics = raft.server_metrics();
        let (leads_sender, leads) = watch::channel(false);
        let (leader_sender, leader) = watch::channel(None);
        let watching = async move {
            loop {
                let (now_leads, now_leader) = {
                    let metrics = metrics.borrow_and_update();
                    (metrics.state == ServerState::Leader, metrics.current_leader)
                };
                leads_sender.send_if_modified(|known| std::mem::replace(known, now_leads) != now_leads);
                leader_sender.send_if_modified(|known| std::mem::replace(known, now_leader) != now_leader);
                if metrics.changed().await.is_err() {
                    leads_sender.send_replace(false);
                    leader_sender.send_replace(None);
                    return;
                }
            }
        };
        (Self { leads, leader }, watching)
    }
}

fn stopped(error: impl std::fmt::Display) -> RequestError {
    RequestError::Stopped { why: error.to_string() }
}

/// A master's Raft term and log position.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RaftProgress {
    /// The current Raft term.
    pub term: u64,
    /// Index of the last log entry, or 0 if the log is empty.
    pub last_index: u64,
    /// Index of the last applied entry.
    pub applied_index: u64,
}

impl Group {
    /// Returns this master's term and log position.
    pub(crate) fn progress(&self) -> RaftProgress {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        RaftProgress {
            term: metrics.current_term,
            last_index: metrics.last_log_index.unwrap_or(0),
            applied_index: metrics.last_applied.map_or(0, |log_id| log_id.index),
        }
    }
}

/// Timeout for taking a snapshot, which flushes memtables and hard-links files.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(30);
/// Timeout for a purge. Entries that are still in use are purged later.
const PURGE_TIMEOUT: Duration = Duration::from_secs(5);

impl Group {
    /// Takes a snapshot and purges the log up to the last entry that every active master has. An inactive master that
    /// falls behind this point will need a snapshot.
    pub(crate) async fn compact_log(&self, active_window: Duration) -> Result<(), String> {
        let applied = self.raft.metrics().borrow_watched().last_applied;
        self.raft.trigger().snapshot().await.map_err(|error| error.to_string())?;
        let taken = self.raft.wait(Some(SNAPSHOT_TIMEOUT));
        let taken = taken.metrics(|metrics| metrics.snapshot >= applied, "snapshot for log compaction").await;
        let snapshot = taken.map_err(|error| error.to_string())?.snapshot.map_or(0, |log_id| log_id.index);
        let members = self.members(active_window);
        let active_members = members.iter().filter(|member| member.state == MemberState::Active);
        let upto = active_members.filter_map(|member| member.applied_index).fold(snapshot, u64::min);
        if upto <= self.log_size().purged_index {
            return Ok(());
        }
        self.raft.trigger().purge_log(upto).await.map_err(|error| error.to_string())?;
        let removed = self.raft.wait(Some(PURGE_TIMEOUT));
        let removed = removed.metrics(|metrics| metrics.purged.is_some_and(|purged| purged.index >= upto), "log purge");
        removed.await.map(drop).map_err(|error| error.to_string())
    }
}
