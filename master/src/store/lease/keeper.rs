use std::sync::Arc;
use std::time::Duration;

use cairn_proto::ids::ClusterId;
use cairn_proto::transport::CALL_TIMEOUT;
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, sleep_until};
use tonic::async_trait;

use super::state_machine::{LeaseAction, LeaseProposal, LeaseStateMachine, ProposalResult};
use super::{AppliedLease, Incarnation, LeaseRecord};
use crate::clock::WallClock;
use crate::store::{
    CLUSTER_KEY, Command, CommitError, Epoch, Expected, LEASE_KEY, LeaderStatus, LeaseOptions, encode_cluster,
    encode_lease,
};

/// The store operations that the lease keeper needs.
#[async_trait]
pub(crate) trait LeaseStore: Send + Sync {
    /// Commits a lease write through the current Raft leader. On `Ok`, the write is applied locally and the lease watch
    /// is updated. Returns within `limit`, with `OutcomeUnknown` if necessary.
    async fn write_lease(&self, command: Command, limit: Duration) -> Result<(), CommitError>;

    /// Returns the time at which this master started, or last received entries, a snapshot or a forwarded command. Each
    /// write of another process that it knows was proposed before then.
    fn last_received(&self) -> Instant;
}

/// Identity and lease options of this master.
pub(crate) struct LeaseHolder {
    pub(crate) incarnation: Incarnation,
    pub(crate) master: u64,
    pub(crate) address: String,
    pub(crate) options: LeaseOptions,
    /// Source of the record's timestamps, which are informational.
    pub(crate) wall_clock: Arc<dyn WallClock>,
}

/// Watch channels that drive the lease keeper.
pub(crate) struct LeaseInputs {
    pub(crate) lease: watch::Receiver<Option<AppliedLease>>,
    pub(crate) cluster: watch::Receiver<Option<ClusterId>>,
    /// Whether this master is the Raft leader.
    pub(crate) leads: watch::Receiver<bool>,
}

/// The task that holds the lease while this master is the Raft leader, releases it otherwise, and publishes the
/// [`LeaderStatus`].
pub(crate) struct LeaseKeeper<S> {
    holder: LeaseHolder,
    inputs: LeaseInputs,
    store: S,
    lease: LeaseStateMachine,
    leader_status: watch::Sender<LeaderStatus>,
}

impl<S: LeaseStore> LeaseKeeper<S> {
    pub(crate) fn new(
        holder: LeaseHolder,
        mut inputs: LeaseInputs,
        store: S,
        leader_status: watch::Sender<LeaderStatus>,
    ) -> Self {
        let seen = inputs.lease.borrow_and_update().clone();
        let lease = LeaseStateMachine::new(holder.incarnation, holder.options, seen, Instant::now());
        Self { holder, inputs, store, lease, leader_status }
    }

    /// Runs until `stopped` fires, then releases the lease if it is held. Returns false if an input channel closed
    /// first.
    pub(crate) async fn run(mut self, mut stopped: oneshot::Receiver<()>) -> bool {
        let stop_requested = loop {
            let now = Instant::now();
            self.lease.set_raft_leader(*self.inputs.leads.borrow_and_update(), now);
            let step = self.lease.step(now);
            self.publish_status(step.leader_status);
            if let Some(proposal) = step.proposal {
                self.propose(proposal).await;
                continue;
            }
            let wake_at = step.wake_at;
            let alive = tokio::select! {
                _ = &mut stopped => break true,
                changed = self.inputs.lease.changed() => self.observe(changed.is_ok()),
                changed = self.inputs.leads.changed() => changed.is_ok(),
                () = sleep_until(wake_at.unwrap_or_else(Instant::now)), if wake_at.is_some() => true,
            };
            if !alive {
                break false;
            }
        };
        self.lease.stop();
        self.release().await;
        stop_requested
    }

    fn observe(&mut self, alive: bool) -> bool {
        let seen = self.inputs.lease.borrow_and_update().clone();
        // A failed leader's last write applies only after the election, which must not restart the wait for its lease.
        let received_at = self.store.last_received();
        self.lease.observe(seen.map(|seen| AppliedLease { seen_at: seen.seen_at.min(received_at), ..seen }));
        alive
    }

    /// Proposes a lease write. Keeps the leader status current while waiting, since the lease may expire or Raft
    /// leadership may change.
    async fn propose(&mut self, proposal: LeaseProposal) {
        let command = self.command(proposal);
        // A slow commit must be measured. A release goes to another master, which may have failed.
        let limit = if proposal.action == LeaseAction::Release { proposal.period } else { CALL_TIMEOUT };
        let result = {
            let response = self.store.write_lease(command, limit);
            tokio::pin!(response);
            loop {
                let now = Instant::now();
                self.lease.set_raft_leader(*self.inputs.leads.borrow_and_update(), now);
                let leader_status = self.lease.leader_status(now);
                let until = match &leader_status {
                    LeaderStatus::Elected { serve_until, .. } => Some(*serve_until),
                    LeaderStatus::Following { .. } => None,
                };
                publish_status(&self.leader_status, leader_status);
                tokio::select! {
                    response = &mut response => break response,
                    Ok(()) = self.inputs.leads.changed() => {}
                    () = sleep_until(until.unwrap_or(now)), if until.is_some() => {}
                }
            }
        };
        let result = match result {
            Ok(()) => ProposalResult::Applied,
            Err(CommitError::ConditionFailed { .. } | CommitError::Deposed | CommitError::Unavailable { .. }) => {
                ProposalResult::Refused
            }
            Err(CommitError::OutcomeUnknown { .. }) => ProposalResult::Unknown,
        };
        tracing::debug!(?proposal, ?result, "lease proposal finished");
        self.observe(true);
        self.lease.record_result(proposal, result, Instant::now());
    }

    async fn release(&mut self) {
        self.observe(true);
        let proposal = self.lease.release(Instant::now());
        self.publish_status(self.lease.leader_status(Instant::now()));
        let Some(proposal) = proposal else { return };
        let command = self.command(proposal);
        let result = match self.store.write_lease(command, proposal.period).await {
            Ok(()) => {
                tracing::info!(epoch = proposal.epoch.0, "released the leader lease");
                ProposalResult::Applied
            }
            Err(error) => {
                tracing::info!(%error, "cannot release the leader lease; it will expire");
                ProposalResult::Unknown
            }
        };
        self.observe(true);
        self.lease.record_result(proposal, result, Instant::now());
    }

    fn publish_status(&self, leader_status: LeaderStatus) {
        publish_status(&self.leader_status, leader_status);
    }

    fn command(&self, proposal: LeaseProposal) -> Command {
        let expected = proposal.replaces.map_or(Expected::Absent, Expected::Version);
        let mut command = Command::new();
        command.put_if(LEASE_KEY, encode_lease(&self.record(proposal).to_wire()), expected);
        let cluster = *self.inputs.cluster.borrow();
        if proposal.action == LeaseAction::Acquire && cluster.is_none() {
            command.put_if(CLUSTER_KEY, encode_cluster(ClusterId::generate()), Expected::Absent);
        }
        command
    }

    fn record(&self, proposal: LeaseProposal) -> LeaseRecord {
        let seen = self.inputs.lease.borrow();
        let seen = seen.as_ref().map(|seen| &seen.record);
        let now_ms = self.holder.wall_clock.unix_ms();
        let start_at_ms = match (proposal.action, seen) {
            (LeaseAction::Extend | LeaseAction::Release, Some(record)) => record.start_at_ms,
            (LeaseAction::Acquire, _) | (_, None) => now_ms,
        };
        let period_ms = u64::try_from(proposal.period.as_millis()).unwrap_or(u64::MAX);
        let end_at_ms = match proposal.action {
            LeaseAction::Release => start_at_ms,
            // A wall clock that jumped back must not make a held lease look released.
            LeaseAction::Acquire | LeaseAction::Extend => now_ms.saturating_add(period_ms).max(start_at_ms + 1),
        };
        LeaseRecord {
            leader: self.holder.incarnation.master,
            boot: self.holder.incarnation.boot,
            epoch: proposal.epoch,
            start_at_ms,
            end_at_ms,
            version: seen.map_or(1, |record| record.version + 1),
            master: self.holder.master,
            address: self.holder.address.clone(),
            period: proposal.period,
        }
    }
}

fn publish_status(channel: &watch::Sender<LeaderStatus>, leader_status: LeaderStatus) {
    channel.send_if_modified(|current| {
        if *current == leader_status {
            return false;
        }
        if epoch(current) != epoch(&leader_status) {
            tracing::info!(elected = epoch(&leader_status).is_some(), "leader status changed");
        }
        *current = leader_status;
        true
    });
}

fn epoch(leader_status: &LeaderStatus) -> Option<Epoch> {
    match leader_status {
        LeaderStatus::Elected { epoch, .. } => Some(*epoch),
        LeaderStatus::Following { .. } => None,
    }
}

#[cfg(test)]
mod tests;
