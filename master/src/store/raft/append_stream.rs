use cairn_proto::transport::MessageStream;
use cairn_proto::wire;
use cairn_proto::wire::raft_client::RaftClient;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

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
