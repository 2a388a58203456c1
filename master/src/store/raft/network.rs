use std::future::Future;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use cairn_proto::transport::InvalidAddress;
use cairn_proto::wire;
use futures_util::Stream;
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable};
use openraft::network::{RPCOption, RPCTypes, RaftNetworkFactory, RaftNetworkV2, stream_append_sequential};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, StreamAppendResult, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{OptionalSend, Snapshot};
use prost::Message as _;
use tonic::{Code, Status};

use super::append_stream::AppendStream;
use super::commit_notices::with_next_entries;
use super::convert::{
    InvalidMessage, append_response_from_wire, append_to_wire, snapshot_meta_to_wire, snapshot_response_from_wire,
    transfer_to_wire, vote_request_to_wire, vote_response_from_wire, vote_to_wire,
};
use super::peers::{Lane, Peers};
use super::snapshot::SnapshotFiles;
use super::snapshot_sender::{STALL_LIMIT, measured, pieces, stalled};
use super::{Peer, Silence, Types, Vote};

/// Base timeout for a follower to persist entries. It exceeds the heartbeat interval, so that a slow disk does not
/// cause repeated retransmission.
const APPEND_DEADLINE: Duration = Duration::from_secs(2);
/// Extra timeout per byte sent, equivalent to 100 KB/s. After a timeout, the whole request is resent.
const APPEND_TIME_PER_BYTE: Duration = Duration::from_micros(10);

pub(super) type AppendResult = Result<StreamAppendResult<Types>, RPCError<Types>>;
pub(super) type CommittedLeader = openraft::type_config::alias::CommittedLeaderIdOf<Types>;

/// The openraft network factory, which creates one [`Link`] per peer.
pub(crate) struct Network {
    me: u64,
    peers: Arc<Peers>,
    silence: Arc<Silence>,
}

/// The Raft RPC client for one peer.
pub(crate) struct Link {
    me: u64,
    target: u64,
    peer: Peer,
    peers: Arc<Peers>,
    silence: Arc<Silence>,
    /// The open append stream. Dropped after any failed request.
    appends: Option<AppendStream>,
    /// Highest log index that the peer has acknowledged to this client.
    confirmed: u64,
}

/// Error from an RPC to another master.
#[derive(Debug, thiserror::Error)]
enum CallError {
    #[error(transparent)]
    Address(#[from] InvalidAddress),
    #[error("{}: {}", .0.code(), .0.message())]
    Status(#[from] Status),
    #[error(transparent)]
    Answer(#[from] InvalidMessage),
    #[error("cannot read the snapshot: {0}")]
    Snapshot(#[from] io::Error),
    #[error("this leader has lost its quorum and has paused replication")]
    Silent,
}

impl Network {
    pub(crate) fn new(me: u64, peers: Arc<Peers>, silence: Arc<Silence>) -> Self {
        Self { me, peers, silence }
    }
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Link;

    async fn new_client(&mut self, target: u64, node: &Peer) -> Link {
        Link {
            me: self.me,
            target,
            peer: node.clone(),
            peers: Arc::clone(&self.peers),
            silence: Arc::clone(&self.silence),
            appends: None,
            confirmed: 0,
        }
    }
}

impl Link {
    fn header(&self) -> wire::RaftHeader {
        self.peers.header(self.target, self.peer.disk)
    }

    /// Runs an RPC with a timeout. Reports every failure as a timeout or an unreachable peer, so that openraft backs
    /// off before retrying.
    async fn call<T>(
        &self,
        (action, lane): (RPCTypes, Lane),
        deadline: Duration,
        call: impl Future<Output = Result<T, CallError>>,
    ) -> Result<T, RPCError<Types>> {
        let answer = match tokio::time::timeout(deadline, call).await {
            Err(_) => Err(self.timed_out(action, deadline)),
            Ok(answer) => answer.map_err(|error| self.failed(action, deadline, &error)),
        };
        answer.inspect_err(|_| self.peers.note_vain(self.target, lane))
    }

    fn timed_out(&self, action: RPCTypes, timeout: Duration) -> RPCError<Types> {
        RPCError::Timeout(Timeout { action, id: self.me, target: self.target, timeout })
    }

    fn failed(&self, action: RPCTypes, deadline: Duration, error: &CallError) -> RPCError<Types> {
        if let CallError::Status(status) = error {
            self.peers.note(self.target, status);
            if status.code() == Code::DeadlineExceeded {
                return self.timed_out(action, deadline);
            }
        }
        RPCError::Unreachable(Unreachable::new(error))
    }

    /// Detects a follower that has lost entries which it acknowledged earlier.
    fn check_memory(&mut self, previous: u64, entries: usize, answer: &AppendEntriesResponse<Types>) {
        match answer {
            AppendEntriesResponse::Success => self.confirmed = self.confirmed.max(previous + entries as u64),
            AppendEntriesResponse::Conflict if previous > 0 && previous <= self.confirmed => {
                self.peers.note_lapse(self.target, self.confirmed);
                self.confirmed = 0;
            }
            _ => {}
        }
    }

    /// Sends entries over the append stream, opening it if necessary.
    async fn append_by_stream(
        &mut self,
        message: wire::AppendEntriesRequest,
    ) -> Result<AppendEntriesResponse<Types>, RPCError<Types>> {
        let (open, deadline) = (self.appends.take(), append_deadline(message.encoded_len()));
        let exchange = async {
            let stream = if let Some(stream) = open {
                stream
            } else {
                let mut client = self.peers.client(self.target, &self.peer.address, Lane::Replication)?;
                AppendStream::open(&mut client).await?
            };
            let (answer, stream) = stream.exchange(message).await?;
            Ok((append_response_from_wire(&answer)?, stream))
        };
        let (answer, stream) = self.call((RPCTypes::AppendEntries, Lane::Replication), deadline, exchange).await?;
        self.appends = Some(stream);
        Ok(answer)
    }

    async fn ask_for_vote(
        &self,
        request: VoteRequest<Types>,
        pre_vote: bool,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let deadline = option.soft_ttl();
        let message = vote_request_to_wire(&request, self.header(), pre_vote);
        self.call((RPCTypes::Vote, Lane::Control), deadline, async {
            let mut client = self.peers.client(self.target, &self.peer.address, Lane::Control)?;
            let answer = client.vote(message).await?;
            Ok(vote_response_from_wire(&answer.into_inner())?)
        })
        .await
    }
}

impl Link {
    /// Sends a snapshot. There is no overall timeout; the transfer fails only if it stalls.
    async fn send_snapshot(
        &self,
        vote: &Vote,
        snapshot: Snapshot<CommittedLeader, u64, Peer, Arc<SnapshotFiles>>,
    ) -> Result<SnapshotResponse<Types>, RPCError<Types>> {
        let failed = |error: &CallError| {
            self.peers.note_vain(self.target, Lane::Snapshot);
            self.failed(RPCTypes::InstallSnapshot, STALL_LIMIT, error)
        };
        let (meta, snapshot) = (snapshot.meta, snapshot.snapshot);
        let header = wire::SnapshotHeader {
            header: Some(self.header()),
            vote: Some(vote_to_wire(vote)),
            meta: Some(snapshot_meta_to_wire(&meta, snapshot.id())),
            files: measured(&snapshot).await.map_err(|error| failed(&error.into()))?,
        };
        let (stream, progress) = pieces(header, Arc::clone(&snapshot));
        let sending = async {
            let mut client = self.peers.client(self.target, &self.peer.address, Lane::Snapshot)?;
            let answer = client.install_snapshot(stream).await?;
            Ok(snapshot_response_from_wire(&answer.into_inner())?)
        };
        tokio::select! {
            sent = sending => sent.map_err(|error| failed(&error)),
            limit = stalled(progress, &snapshot) => {
                self.peers.note_vain(self.target, Lane::Snapshot);
                Err(self.timed_out(RPCTypes::InstallSnapshot, limit))
            }
        }
    }
}

impl RaftNetworkV2<Types> for Link {
    type SnapshotData = Arc<SnapshotFiles>;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<Types>, RPCError<Types>> {
        if !self.silence.is_over() {
            return Err(RPCError::Unreachable(Unreachable::new(&CallError::Silent)));
        }
        let message = append_to_wire(&request, self.header());
        let (previous, entries) = (request.prev_log_id.map_or(0, |previous| previous.index), request.entries.len());
        if entries > 0 {
            let answer = self.append_by_stream(message).await?;
            self.check_memory(previous, entries, &answer);
            return Ok(answer);
        }
        let deadline = option.soft_ttl();
        let asking = self.call((RPCTypes::AppendEntries, Lane::Control), deadline, async {
            let mut client = self.peers.client(self.target, &self.peer.address, Lane::Control)?;
            let mut answer = client.append_entries(message).await?.into_inner();
            if let Some(room) = answer.room.take() {
                self.peers.note_room(self.target, room);
                self.peers.note_program(self.target, std::mem::take(&mut answer.program));
            }
            Ok(append_response_from_wire(&answer)?)
        });
        let answer = asking.await?;
        self.check_memory(previous, 0, &answer);
        Ok(answer)
    }

    fn stream_append<S>(
        &mut self,
        requests: S,
        option: RPCOption,
    ) -> BoxFuture<'_, Result<BoxStream<'_, AppendResult>, RPCError<Types>>>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + OptionalSend + Unpin + 'static,
    {
        stream_append_sequential(self, with_next_entries(requests), option)
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.ask_for_vote(request, false, option).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.ask_for_vote(request, true, option).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot<CommittedLeader, u64, Peer, Arc<SnapshotFiles>>,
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
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RPCError<Types>> {
        let deadline = option.soft_ttl();
        let message = transfer_to_wire(&request, self.header());
        let accepted = self
            .call((RPCTypes::TransferLeader, Lane::Control), deadline, async {
                let mut client = self.peers.client(self.target, &self.peer.address, Lane::Control)?;
                let answer = client.transfer_leader(message).await?;
                Ok(answer.into_inner().accepted)
            })
            .await?;
        if accepted { Ok(Ok(())) } else { Err(NetworkError::from_string("the peer refused the leadership transfer").into()) }
    }
}

/// Returns the timeout for an append request of the given size.
fn append_deadline(bytes: usize) -> Duration {
    APPEND_DEADLINE + APPEND_TIME_PER_BYTE * u32::try_from(bytes).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::append_deadline;

    #[test]
    fn large_entries_have_the_time_that_a_slow_line_takes_for_them() {
        assert_eq!(append_deadline(0), Duration::from_secs(2));
        assert!(append_deadline(4 << 20) > Duration::from_secs(40));
    }
}
