//! Forced reconfiguration to a single-member group, without a quorum.

use std::collections::BTreeSet;
use std::future::Future;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use cairn_proto::wire;
use futures_util::Stream;
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2, stream_append_sequential};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse, VoteRequest,
    VoteResponse,
};
use openraft::storage::RaftLogStorage;
use openraft::{ChangeMembers, OptionalSend};
use tokio::time::{Instant, timeout_at};

use super::convert::vote_from_wire;
use super::group::Group;
use super::membership::ChangeError;
use super::network::AppendOutcome;
use super::rpc_convert::last_log_id;
use super::snapshot::{RaftSnapshot, SnapshotFiles};
use super::{LogStore, Peer, Types, Vote};

/// Maximum wait for the survivor to be elected by the simulated peers.
const ELECTION_DEADLINE: Duration = Duration::from_secs(15);

/// A Raft network that simulates the lost masters. They grant every vote and acknowledge every entry.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SimulatedPeers;

/// Durably sets the term of an empty log to that of a restored state, so that new entries get a higher term.
pub(crate) async fn initialize_vote(log: &mut LogStore, term: u64, master: u64) -> io::Result<()> {
    log.save_vote(&vote_from_wire(&wire::RaftVote { term, master, committed: false })).await
}

impl Group {
    /// Permanently removes all other members. This commits every entry in this master's log.
    pub(crate) async fn remove_other_members(&self) -> Result<(), ChangeError> {
        let deadline = Instant::now() + ELECTION_DEADLINE;
        self.wait_for_leadership(deadline).await?;
        let _one_at_a_time = self.change_lock.lock().await;
        loop {
            let membership = self.membership();
            let others: BTreeSet<u64> = membership.nodes().map(|(id, _)| *id).filter(|id| *id != self.me).collect();
            let voters: BTreeSet<u64> = membership.voter_ids().filter(|id| *id != self.me).collect();
            let change = match (others.is_empty(), voters.is_empty()) {
                (true, _) => return Ok(()),
                (false, true) => ChangeMembers::RemoveNodes(others),
                (false, false) => ChangeMembers::RemoveVoters(voters),
            };
            match self.change(change, false, &membership).await {
                // A stall can cost the leadership; the simulated peers then re-elect this master.
                Err(ChangeError::NotLeading { .. }) => self.wait_for_leadership(deadline).await?,
                changed => changed?,
            }
        }
    }

    async fn wait_for_leadership(&self, deadline: Instant) -> Result<(), ChangeError> {
        // A non-voter never starts an election.
        if !matches!(timeout_at(deadline, self.leads().wait_for(|leads| *leads)).await, Ok(Ok(_))) {
            let why =
                "this master is not a voter (it never joined a group, or was still a learner): recover another master";
            return Err(ChangeError::Refused { why: why.to_owned() });
        }
        Ok(())
    }
}

impl RaftNetworkFactory<Types> for SimulatedPeers {
    type Network = Self;

    async fn new_client(&mut self, _target: u64, _node: &Peer) -> Self {
        Self
    }
}

impl RaftNetworkV2<Types> for SimulatedPeers {
    type SnapshotData = Arc<SnapshotFiles>;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        _option: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        Ok(Ok(last_log_id(&request)))
    }

    fn stream_append<S>(
        &mut self,
        requests: S,
        option: RPCOption,
    ) -> BoxFuture<'_, Result<BoxStream<'_, AppendOutcome>, RPCError<Types>>>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + OptionalSend + Unpin + 'static,
    {
        stream_append_sequential(self, requests, option)
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        _option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        Ok(VoteResponse::new(request.vote, None, true))
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.vote(request, option).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        _snapshot: RaftSnapshot,
        _cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        Ok(SnapshotResponse::new(vote))
    }

    async fn transfer_leader(
        &mut self,
        _request: TransferLeaderRequest<Types>,
        _option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RPCError<Types>> {
        Err(NetworkError::from_string("cannot transfer leadership to a simulated peer").into())
    }
}
