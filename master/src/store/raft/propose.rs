//! Proposal of commands to the Raft log.
//!
//! The leader proposes its own commands and accepts one forwarded command: the lease release of a former leader.

use std::time::Duration;

use cairn_proto::ids::{CommandId, MasterId};
use cairn_proto::wire;
use cairn_proto::wire::propose_response::Outcome as WireOutcome;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ClientWriteError, RaftError};
use tokio::time::timeout;
use tonic::async_trait;

use super::super::apply::is_conditional_lease_write;
use super::super::{Command, CommitError, Committed, Epoch, Operation, Proposal};
use super::entry_convert::{encode_proposal, proposal_from_wire, proposal_to_wire};
use super::group::Group;
use super::link_states::TrafficClass;
use super::{InvalidMessage, LoggedCommand, RequestError};
use crate::store::lease::keeper::LeaseStore;

#[async_trait]
impl LeaseStore for Group {
    async fn write_lease(&self, command: Command, limit: Duration) -> Result<(), CommitError> {
        let proposal = self.proposal(Epoch(0), command);
        let written = timeout(limit, async {
            let leader = self.leader().wait_for(Option::is_some).await.ok().and_then(|leader| *leader);
            match leader {
                Some(leader) if leader != self.me => self.forward(leader, &proposal).await,
                _ => self.write(encode_proposal(proposal)).await.map(drop),
            }
        });
        written.await.unwrap_or_else(|_| Err(unknown("the lease write timed out".to_owned())))
    }

    fn last_received(&self) -> tokio::time::Instant {
        *self.last_received.lock()
    }
}

impl Group {
    /// Appends a command to the log and waits until it is applied locally. Fails unless this master is the Raft leader.
    /// Concurrent commands share log writes.
    pub(crate) async fn propose(&self, epoch: Epoch, command: Command) -> Result<Committed, CommitError> {
        self.write(encode_proposal(self.proposal(epoch, command))).await
    }

    /// Wraps a command in a proposal from this master.
    fn proposal(&self, epoch: Epoch, command: Command) -> Proposal {
        Proposal {
            leader: self.peers.disk(),
            epoch,
            // The id only has to be unique; a time-based id would cost a system call.
            id: CommandId::from_bytes(rand::random()),
            number: None,
            operations: command.into_operations(),
        }
    }

    async fn write(&self, command: LoggedCommand) -> Result<Committed, CommitError> {
        match self.raft.client_write(command).await {
            Ok(response) => response.data.into_result(),
            Err(RaftError::APIError(error)) => match error {
                ClientWriteError::LogEntryDiscarded(_) => Err(CommitError::OutcomeUnknown { why: error.to_string() }),
                ClientWriteError::ForwardToLeader(_)
                | ClientWriteError::ChangeMembershipError(_)
                | ClientWriteError::PreconditionFailed(_) => Err(CommitError::Unavailable { why: error.to_string() }),
            },
            Err(RaftError::Fatal(error)) => Err(CommitError::OutcomeUnknown { why: error.to_string() }),
        }
    }

    /// Forwards a lease write to the Raft leader and waits until it is applied locally. A duplicate is harmless,
    /// because the write is conditional on the lease version.
    async fn forward(&self, leader: u64, proposal: &Proposal) -> Result<(), CommitError> {
        let peer = self.raft.server_metrics().borrow_watched().membership_config.get_node(&leader).cloned();
        let peer = peer.ok_or_else(|| unknown(format!("the Raft leader, master {leader}, is not a known member")))?;
        let client = self.peers.client(leader, &peer.address, TrafficClass::Control);
        let header = Some(self.peers.header(leader, peer.disk));
        let request = wire::ProposeRequest { header, command: Some(proposal_to_wire(proposal)) };
        let response = client.map_err(|error| unknown(error.to_string()))?.propose(request).await;
        let response = response.map_err(|status| {
            self.peers.check_refusal(leader, TrafficClass::Control, &status);
            unknown(format!("master {leader}: {status}"))
        })?;
        let Some(WireOutcome::Applied(index)) = response.into_inner().outcome else {
            return Err(unknown(format!("master {leader} did not apply the lease write")));
        };
        let applied = self.raft.wait(None).applied_index_at_least(Some(index), "the lease is released").await;
        applied.map(drop).map_err(|error| unknown(error.to_string()))
    }

    /// Handles a command forwarded by another master. A follower does not forward it further.
    pub(crate) async fn take(
        &self,
        sender: MasterId,
        command: Option<wire::Command>,
    ) -> Result<wire::ProposeResponse, RequestError> {
        let proposal = proposal_from_wire(command.ok_or_else(|| InvalidMessage::missing("command"))?)?;
        if proposal.leader != sender {
            return Err(InvalidMessage::new("the forwarded command was not proposed by its sender").into());
        }
        check(&proposal)?;
        self.record_receipt();
        let outcome = outcome_to_wire(self.write(encode_proposal(proposal)).await);
        Ok(wire::ProposeResponse { outcome: Some(outcome) })
    }
}

/// Fails unless a forwarded command is a lease write, and is within the size limit.
fn check(proposal: &Proposal) -> Result<(), InvalidMessage> {
    if !is_conditional_lease_write(&proposal.operations) {
        return Err(InvalidMessage::new("a forwarded command must write the lease"));
    }
    let size_bytes: usize = proposal.operations.iter().map(Operation::size_bytes).sum();
    if size_bytes > Operation::limit_bytes(&proposal.operations) {
        return Err(InvalidMessage::new(format!("the forwarded command is too large ({size_bytes} bytes)")));
    }
    Ok(())
}

fn outcome_to_wire(outcome: Result<Committed, CommitError>) -> WireOutcome {
    match outcome {
        Ok(Committed { index }) => WireOutcome::Applied(index),
        Err(CommitError::ConditionFailed { operation }) => {
            WireOutcome::ConditionFailed(u32::try_from(operation).unwrap_or(u32::MAX))
        }
        Err(CommitError::Deposed) => WireOutcome::Deposed(true),
        Err(CommitError::Unavailable { why }) => WireOutcome::NotTaken(why),
        Err(CommitError::OutcomeUnknown { why }) => WireOutcome::Unknown(why),
    }
}

fn unknown(why: String) -> CommitError {
    CommitError::OutcomeUnknown { why }
}
