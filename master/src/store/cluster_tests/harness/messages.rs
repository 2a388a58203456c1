//! Test helpers that send raw Raft RPCs.

use cairn_proto::ids::ClusterId;
use cairn_proto::transport::MessageStream;
use cairn_proto::wire;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::Cluster;

impl Cluster {
    /// Builds a valid RPC header from master `from` to master `to`.
    pub(in crate::store::cluster_tests) fn header(&self, from: usize, to: usize) -> wire::RaftHeader {
        let (sender, target) = (self.store(from), self.store(to));
        wire::RaftHeader {
            cluster: sender.cluster().map_or_default(ClusterId::to_wire),
            target: self.members[to].id,
            target_disk: target.master_id().to_wire(),
            sender: self.members[from].id,
            sender_disk: sender.master_id().to_wire(),
        }
    }

    /// Sends a pre-vote request to a master.
    pub(in crate::store::cluster_tests) async fn request_vote(
        &self,
        number: usize,
        header: wire::RaftHeader,
    ) -> Result<wire::VoteResponse, tonic::Status> {
        let mut client = self.client(number);
        let vote = wire::RaftVote { term: 0, master: 2, committed: false };
        let request = wire::VoteRequest {
            header: Some(header),
            vote: Some(vote),
            pre_vote: true,
            ..wire::VoteRequest::default()
        };
        client.vote(request).await.map(tonic::Response::into_inner)
    }

    /// Opens an append stream to a master. Returns the request sender and the response stream.
    pub(in crate::store::cluster_tests) async fn stream_appends(
        &self,
        number: usize,
    ) -> (mpsc::Sender<wire::AppendEntriesRequest>, MessageStream<wire::AppendEntriesResponse>) {
        let mut client = self.client(number);
        let (requests, sent) = mpsc::channel(2);
        let answers = client.stream_append(ReceiverStream::new(sent)).await.unwrap();
        (requests, answers.into_inner())
    }

    /// Sends a forwarded command to a master.
    pub(in crate::store::cluster_tests) async fn propose(
        &self,
        number: usize,
        header: wire::RaftHeader,
        command: wire::Command,
    ) -> Result<wire::ProposeResponse, tonic::Status> {
        let mut client = self.client(number);
        let request = wire::ProposeRequest { header: Some(header), command: Some(command) };
        client.propose(request).await.map(tonic::Response::into_inner)
    }
}
