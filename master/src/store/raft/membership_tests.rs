//! Tests of a membership change that is requested as soon as a master has become the leader.

use std::collections::BTreeMap;
use std::sync::Arc;

use cairn_proto::ids::MasterId;
use cairn_proto::transport::TcpConnector;
use futures_util::Stream;
use openraft::OptionalSend;
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2, stream_append_sequential};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse, VoteRequest,
    VoteResponse,
};
use tokio::sync::watch;

use super::super::{LogOptions, LogWriting};
use super::network::AppendOutcome;
use super::snapshot::RaftSnapshot;
use super::{Group, LogStore, Peer, Peers, SimulatedPeers, SnapshotFiles, StateMachine, Types, Vote};
use crate::store::state::state_store::StateStore;

/// Followers that respond to heartbeats, but store entries only once the channel's value is true.
#[derive(Clone)]
struct HeldEntries(watch::Receiver<bool>);

impl RaftNetworkFactory<Types> for HeldEntries {
    type Network = Self;

    async fn new_client(&mut self, _target: u64, _node: &Peer) -> Self {
        self.clone()
    }
}

impl RaftNetworkV2<Types> for HeldEntries {
    type SnapshotData = Arc<SnapshotFiles>;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        self.0.wait_for(|is_released| *is_released || request.entries.is_empty()).await.unwrap();
        SimulatedPeers.append_entries(request, option).await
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
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        SimulatedPeers.vote(request, option).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        SimulatedPeers.pre_vote(request, option).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: RaftSnapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        SimulatedPeers.full_snapshot(vote, snapshot, cancel, option).await
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RPCError<Types>> {
        SimulatedPeers.transfer_leader(request, option).await
    }
}

#[tokio::test]
async fn change_waits_until_a_new_leader_has_committed_its_first_entry() {
    let dir = tempfile::tempdir().unwrap();
    for name in ["log", "state", "snapshots"] {
        std::fs::create_dir(dir.path().join(name)).unwrap();
    }
    let log = LogStore::open(&dir.path().join("log"), true, LogWriting::Inline).unwrap();
    let state = Arc::new(StateStore::open(&dir.path().join("state"), true).unwrap());
    let closed = [log.closed(), state.current().closed()];
    let peers = Arc::new(Peers::new(1, MasterId::generate(), &[], state.cluster(), Arc::new(TcpConnector)));
    let machine = StateMachine::new(state, dir.path().join("snapshots")).unwrap();
    let ((release, released), limits) = (watch::channel(false), LogOptions::default().into());
    let starting = Group::start_with_network(HeldEntries(released), 1, limits, true, peers, log, machine);
    let (group, watching) = starting.await.unwrap();
    group.bootstrap(BTreeMap::from([1, 2].map(|id| (id, Peer::default())))).await.unwrap();
    group.raft.wait(None).metrics(|metrics| metrics.last_quorum_acked.is_some(), "a heartbeat").await.unwrap();

    // Raft handles requests in order, so it has seen a premature change before the entries are released.
    let (removed, ()) = tokio::join!(biased; group.remove_other_members(), async {
        group.raft.with_raft_state(|_| ()).await.unwrap();
        release.send_replace(true);
    });
    assert_eq!((removed, group.voter_ids()), (Ok(()), vec![1]));
    group.stop().await;
    watching.abort();
    drop(group);
    for mut closed in closed {
        while closed.changed().await.is_ok() {}
    }
}
