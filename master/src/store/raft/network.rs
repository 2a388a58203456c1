use std::collections::HashMap;
use std::future::Future;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use cairn_proto::transport::{CALL_TIMEOUT, InvalidAddress, MessageStream};
use cairn_proto::wire::raft_client::RaftClient;
use cairn_proto::{Refusal, older_release, wire};
use futures_util::Stream;
use openraft::OptionalSend;
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable};
use openraft::network::{RPCOption, RPCTypes, RaftNetworkFactory, RaftNetworkV2, stream_append_sequential};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};
use parking_lot::Mutex;
use prost::Message as _;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status};

use super::commit_notices::coalesce_commit_notices;
use super::convert::{InvalidMessage, vote_to_wire};
use super::link_states::TrafficClass;
use super::peers::Peers;
use super::rpc_convert::{
    append_response_from_wire, append_to_wire, snapshot_meta_to_wire, snapshot_response_from_wire, transfer_to_wire,
    vote_request_to_wire, vote_response_from_wire,
};
use super::snapshot::{RaftSnapshot, SnapshotFiles};
use super::snapshot_pacer::paced;
use super::snapshot_sender::{STALL_TIMEOUT, pieces, verify_and_list_files, wait_for_stall};
use super::{Peer, QuorumLossGate, Types, Vote};
use crate::store::OLDEST_STATE_FORMAT;

/// Extra timeout per byte of entries, equivalent to 100 KB/s. After a timeout, the whole request is resent.
const APPEND_TIME_PER_BYTE: Duration = Duration::from_micros(10);

pub(super) type AppendOutcome = Result<AppendResult<Types>, RPCError<Types>>;

/// The openraft network factory, which creates one [`PeerClient`] per peer.
#[derive(Clone)]
pub(crate) struct Network {
    me: u64,
    peers: Arc<Peers>,
    quorum_gate: Arc<QuorumLossGate>,
    confirmed: Arc<Confirmations>,
}

/// For each peer, the highest log index that it has acknowledged to the leader with this vote. The clients share it,
/// because the one for heartbeats can meet the loss of entries that the one for replication has sent.
type Confirmations = Mutex<HashMap<u64, (Vote, u64)>>;

/// The Raft RPC client for one peer.
pub(crate) struct PeerClient {
    me: u64,
    target: u64,
    peer: Peer,
    peers: Arc<Peers>,
    quorum_gate: Arc<QuorumLossGate>,
    /// The open append stream. Dropped after any failed request.
    appends: Option<AppendStream>,
    confirmed: Arc<Confirmations>,
}

/// One call. Others may fail and change the peer's address while it runs, so it keeps the address that it has tried.
struct Attempt {
    action: RPCTypes,
    class: TrafficClass,
    address: String,
}

/// Error from an RPC to another master.
#[derive(Debug, thiserror::Error)]
enum CallError {
    #[error(transparent)]
    Address(#[from] InvalidAddress),
    #[error("{}: {}", .0.code(), .0.message())]
    Status(#[from] Status),
    #[error(transparent)]
    Response(#[from] InvalidMessage),
    #[error(transparent)]
    Release(#[from] Refusal),
    #[error("cannot read the snapshot: {0}")]
    Snapshot(#[from] io::Error),
    #[error("this leader has paused replication, because it has lost its quorum or its disk hangs")]
    Paused,
}

impl Network {
    pub(crate) fn new(me: u64, peers: Arc<Peers>, quorum_gate: Arc<QuorumLossGate>) -> Self {
        Self { me, peers, quorum_gate, confirmed: Arc::default() }
    }
}

impl RaftNetworkFactory<Types> for Network {
    type Network = PeerClient;

    async fn new_client(&mut self, target: u64, node: &Peer) -> PeerClient {
        PeerClient {
            me: self.me,
            target,
            peer: node.clone(),
            peers: Arc::clone(&self.peers),
            quorum_gate: Arc::clone(&self.quorum_gate),
            appends: None,
            confirmed: Arc::clone(&self.confirmed),
        }
    }
}

impl PeerClient {
    fn header(&self) -> wire::RaftHeader {
        self.peers.header(self.target, self.peer.disk)
    }

    /// Runs an RPC with a timeout. Reports every failure as a timeout or an unreachable peer, so that openraft backs
    /// off before retrying.
    async fn call<T>(
        &self,
        (action, class): (RPCTypes, TrafficClass),
        deadline: Duration,
        call: impl Future<Output = Result<T, CallError>>,
    ) -> Result<T, RPCError<Types>> {
        let (attempt, started) = (self.attempt(action, class), Instant::now());
        let response = tokio::time::timeout(deadline, call).await.map_err(|_| self.timed_out(&attempt, deadline))?;
        let response = response.map_err(|error| self.failed(&attempt, deadline, &error))?;
        self.peers.record_success(self.target, class);
        if class == TrafficClass::Control {
            self.peers.record_round_trip(self.target, started.elapsed());
        }
        Ok(response)
    }

    fn attempt(&self, action: RPCTypes, class: TrafficClass) -> Attempt {
        Attempt { action, class, address: self.peers.address(self.target, &self.peer.address) }
    }

    fn timed_out(&self, Attempt { action, class, address }: &Attempt, timeout: Duration) -> RPCError<Types> {
        self.peers.record_failure(self.target, address, *class, &format_args!("no response within {timeout:?}"));
        self.peers.drop_stalled_connection(self.target, *class);
        RPCError::Timeout(Timeout { action: *action, id: self.me, target: self.target, timeout })
    }

    fn failed(&self, attempt: &Attempt, deadline: Duration, error: &CallError) -> RPCError<Types> {
        if let CallError::Status(status) = error {
            self.peers.check_refusal(self.target, attempt.class, status);
            if status.code() == Code::DeadlineExceeded {
                return self.timed_out(attempt, deadline);
            }
        }
        self.peers.record_failure(self.target, &attempt.address, attempt.class, error);
        RPCError::Unreachable(Unreachable::new(error))
    }

    /// Refuses the response of a master that could not read the state. No command then commits through its support,
    /// so the format is not raised while such masters are the majority.
    fn check_release(&self, response: &wire::AppendEntriesResponse) -> Result<(), Refusal> {
        if response.state_format >= OLDEST_STATE_FORMAT.into() {
            return Ok(());
        }
        Err(older_release(format_args!("master {}", self.peer.name), &response.program))
    }

    fn confirmed_index(&self, vote: Vote) -> u64 {
        self.confirmed.lock().get(&self.target).filter(|(leader, _)| *leader == vote).map_or(0, |(_, index)| *index)
    }

    /// Detects a follower that has lost entries which it had `confirmed` before `request` was sent.
    fn detect_log_rollback(
        &self,
        request: &AppendEntriesRequest<Types>,
        confirmed: u64,
        response: &AppendResult<Types>,
    ) {
        let mut all = self.confirmed.lock();
        match response {
            Ok(Some(accepted)) => {
                let (vote, index) = all.entry(self.target).or_insert((request.vote, 0));
                if *vote == request.vote {
                    *index = accepted.index.max(*index);
                } else if *vote < request.vote {
                    (*vote, *index) = (request.vote, accepted.index);
                }
            }
            Err(AppendError::Conflict { log_id, .. }) if (1..=confirmed).contains(&log_id.index) => {
                self.peers.record_log_rollback(self.target, confirmed);
                all.remove(&self.target);
            }
            _ => {}
        }
    }

    /// Sends entries over the append stream, opening it if necessary.
    async fn append_by_stream(
        &mut self,
        request: &AppendEntriesRequest<Types>,
        message: wire::AppendEntriesRequest,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        let (open, deadline) = (self.appends.take(), append_deadline(message.encoded_len()));
        let exchange = async {
            let stream = if let Some(stream) = open {
                stream
            } else {
                let mut client = self.peers.client(self.target, &self.peer.address, TrafficClass::Replication)?;
                AppendStream::open(&mut client).await?
            };
            let (response, stream) = stream.exchange(message).await?;
            self.check_release(&response)?;
            Ok((append_response_from_wire(&response, request)?, stream))
        };
        let (response, stream) =
            self.call((RPCTypes::AppendEntries, TrafficClass::Replication), deadline, exchange).await?;
        self.appends = Some(stream);
        Ok(response)
    }

    async fn request_vote(
        &self,
        request: VoteRequest<Types>,
        pre_vote: bool,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let message = vote_request_to_wire(&request, self.header(), pre_vote);
        self.call((RPCTypes::Vote, TrafficClass::Control), CALL_TIMEOUT, async {
            let mut client = self.peers.client(self.target, &self.peer.address, TrafficClass::Control)?;
            let response = client.vote(message).await?;
            Ok(vote_response_from_wire(&response.into_inner())?)
        })
        .await
    }
}

impl PeerClient {
    /// Returns the part of `snapshot` that the peer has kept. The request is a pre-vote, which changes nothing.
    async fn probe(&self, vote: &Vote, snapshot: &SnapshotFiles) -> Result<Option<wire::PartialSnapshot>, CallError> {
        let request = vote_request_to_wire(&VoteRequest::new(*vote, None), self.header(), true);
        let mut client = self.peers.client(self.target, &self.peer.address, TrafficClass::Snapshot)?;
        let kept = client.vote(request).await?.into_inner().partial_snapshot;
        Ok(kept.filter(|kept| kept.snapshot_id == snapshot.id()))
    }

    /// Sends a snapshot. There is no overall timeout; the transfer fails only if it stalls.
    async fn send_snapshot(
        &self,
        vote: &Vote,
        snapshot: RaftSnapshot,
    ) -> Result<SnapshotResponse<Types>, RPCError<Types>> {
        let class = TrafficClass::Snapshot;
        let attempt = self.attempt(RPCTypes::InstallSnapshot, class);
        let failed = |error: &CallError| self.failed(&attempt, STALL_TIMEOUT, error);
        let (meta, snapshot) = (snapshot.meta, snapshot.snapshot);
        // Verification reads the whole state and keeps the log, which an absent master must not cause.
        let probed = tokio::time::timeout(CALL_TIMEOUT, self.probe(vote, &snapshot)).await;
        let kept = probed.map_err(|_| self.timed_out(&attempt, CALL_TIMEOUT))?.map_err(|error| failed(&error))?;
        let transfer = snapshot.send();
        let header = wire::SnapshotHeader {
            header: Some(self.header()),
            vote: Some(vote_to_wire(vote)),
            meta: Some(snapshot_meta_to_wire(&meta, snapshot.id())),
            files: verify_and_list_files(&snapshot, &self.peers.own_damage)
                .await
                .map_err(|error| failed(&error.into()))?,
            omitted_bytes: kept.map_or(0, |kept| kept.received_bytes),
        };
        let (stream, progress) = pieces(header, Arc::clone(&snapshot));
        let catch_ups = &self.peers.catch_ups;
        catch_ups.record_transfer(self.target, progress.clone(), snapshot.total_bytes());
        let sending = async {
            let mut client = self.peers.client(self.target, &self.peer.address, class)?;
            let response = client.install_snapshot(paced(stream, self.peers.round_trips_to(self.target))).await?;
            self.peers.record_success(self.target, class);
            Ok(snapshot_response_from_wire(&response.into_inner())?)
        };
        let sent = tokio::select! {
            sent = sending => sent.map_err(|error: CallError| (error.to_string(), failed(&error))),
            limit = wait_for_stall(progress, &snapshot) => {
                Err((format!("no progress for {limit:?}"), self.timed_out(&attempt, limit)))
            }
        };
        catch_ups.end_transfer(self.target, sent.as_ref().err().map(|(why, _)| why.clone()));
        // After a failure, the snapshot stays so that the next attempt can resume it. A peer that has refused it has
        // nothing to resume, and must not make this master keep its log.
        let has_nothing = sent.is_err()
            && matches!(tokio::time::timeout(CALL_TIMEOUT, self.probe(vote, &snapshot)).await, Ok(Ok(None)));
        if !has_nothing {
            catch_ups.begin(self.target, transfer);
        }
        sent.map_err(|(_, error)| error)
    }
}

impl RaftNetworkV2<Types> for PeerClient {
    type SnapshotData = Arc<SnapshotFiles>;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        _option: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        if !self.quorum_gate.may_send() {
            return Err(RPCError::Unreachable(Unreachable::new(&CallError::Paused)));
        }
        let message = append_to_wire(&request, self.header());
        let confirmed = self.confirmed_index(request.vote);
        if !request.entries.is_empty() {
            let response = self.append_by_stream(&request, message).await?;
            self.detect_log_rollback(&request, confirmed, &response);
            let committed = request.leader_commit.map_or(0, |committed| committed.index);
            self.peers
                .catch_ups
                .record_progress(self.target, committed.saturating_sub(self.confirmed_index(request.vote)));
            return Ok(response);
        }
        let asking = self.call((RPCTypes::AppendEntries, TrafficClass::Control), CALL_TIMEOUT, async {
            let mut client = self.peers.client(self.target, &self.peer.address, TrafficClass::Control)?;
            let mut response = client.append_entries(message).await?.into_inner();
            self.check_release(&response)?;
            self.peers.record_state_format(self.target, response.state_format);
            self.peers.record_damage(self.target, response.damaged);
            if let Some(room) = response.room.take() {
                self.peers.record_disk_space(self.target, room);
                self.peers.record_encryption(self.target, response.encryption());
                self.peers.record_version(self.target, std::mem::take(&mut response.program));
            }
            Ok(append_response_from_wire(&response, &request)?)
        });
        let response = asking.await?;
        self.detect_log_rollback(&request, confirmed, &response);
        Ok(response)
    }

    fn stream_append<S>(
        &mut self,
        requests: S,
        option: RPCOption,
    ) -> BoxFuture<'_, Result<BoxStream<'_, AppendOutcome>, RPCError<Types>>>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + OptionalSend + Unpin + 'static,
    {
        stream_append_sequential(self, coalesce_commit_notices(requests), option)
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        _option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.request_vote(request, false).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<Types>,
        _option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.request_vote(request, true).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: RaftSnapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let sent = self.send_snapshot(&vote, snapshot);
        tokio::select! {
            sent = sent => Ok(sent?),
            closed = cancel => Err(StreamingError::Closed(closed)),
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        _option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RPCError<Types>> {
        let message = transfer_to_wire(&request, self.header());
        let accepted = self
            .call((RPCTypes::TransferLeader, TrafficClass::Control), CALL_TIMEOUT, async {
                let mut client = self.peers.client(self.target, &self.peer.address, TrafficClass::Control)?;
                let response = client.transfer_leader(message).await?;
                Ok(response.into_inner().accepted)
            })
            .await?;
        if accepted {
            Ok(Ok(()))
        } else {
            Err(NetworkError::from_string("the peer refused the leadership transfer").into())
        }
    }
}

/// Returns the timeout for an append request of the given size.
fn append_deadline(bytes: usize) -> Duration {
    CALL_TIMEOUT + APPEND_TIME_PER_BYTE * u32::try_from(bytes).unwrap_or(u32::MAX)
}

/// Number of requests in flight. Each request waits for its response.
const MAX_IN_FLIGHT: usize = 1;

/// A long-lived streaming RPC that carries successive `AppendEntries` requests. It avoids the header, deadline and
/// trailer overhead of one RPC per request.
pub(super) struct AppendStream {
    requests: mpsc::Sender<wire::AppendEntriesRequest>,
    responses: MessageStream<wire::AppendEntriesResponse>,
}

impl AppendStream {
    pub(super) async fn open(client: &mut RaftClient) -> Result<Self, Status> {
        let (requests, sent) = mpsc::channel(MAX_IN_FLIGHT);
        let responses = client.stream_append(ReceiverStream::new(sent)).await?.into_inner();
        Ok(Self { requests, responses })
    }

    /// Sends `request`, and returns the response together with the stream. Takes `self` by value so that cancellation
    /// drops the stream; otherwise a late response would be matched to the next request.
    pub(super) async fn exchange(
        mut self,
        request: wire::AppendEntriesRequest,
    ) -> Result<(wire::AppendEntriesResponse, Self), Status> {
        // If the send fails, reading the stream yields the actual error.
        let sent = self.requests.send(request).await;
        match self.responses.message().await? {
            Some(response) if sent.is_ok() => Ok((response, self)),
            _ => Err(Status::unavailable("the follower closed the append stream")),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::append_deadline;

    #[test]
    fn append_deadline_grows_with_request_size() {
        assert_eq!(append_deadline(0), super::CALL_TIMEOUT);
        assert!(append_deadline(4 << 20) > Duration::from_secs(40));
    }
}
