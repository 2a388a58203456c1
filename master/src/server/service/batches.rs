use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_proto::security::{Peer, Requester};
use cairn_proto::transport::{StateCheck, WireMessage};
use cairn_proto::wire::batched_read::Call;
use cairn_proto::wire::batched_read_result::Result as ReadResult;
use cairn_proto::wire::batches_server::Batches;
use cairn_proto::wire::directories_client::DirectoriesClient;
use cairn_proto::wire::directories_server::Directories;
use cairn_proto::wire::history_client::HistoryClient;
use cairn_proto::wire::history_server::History;
use cairn_proto::wire::metadata_server::Metadata;
use cairn_proto::{BATCH_CALLS_LIMIT, Refusal, wire};
use prost::Message;
use tokio::time::Instant;
use tonic::{Request, Response, Status, async_trait};

use super::sender::{Sender, peer_of};
use super::{LeaderService, RpcResult};
use crate::metadata::directories::plan_batched_removal;
use crate::server::leader_state::LeaderState;

/// Maximum size of the responses in one batch of reads.
const RESPONSES_LIMIT_BYTES: usize = 2 << 20;
/// Time after which a batch starts no further read, so that it ends before its client sends it again.
const READ_TIME_LIMIT: Duration = cairn_proto::transport::round_trips(2);

/// The gRPC service for calls that clients have joined.
#[async_trait]
impl Batches for LeaderService {
    async fn read_keys(&self, request: Request<wire::ReadKeysRequest>) -> RpcResult<wire::ReadKeysResponse> {
        let (metadata, extensions, wire::ReadKeysRequest { reads }) = request.into_parts();
        check_count(reads.len())?;
        let (head, end) = (Request::from_parts(metadata, extensions, ()), Instant::now() + READ_TIME_LIMIT);
        let (mut results, mut bytes) = (Vec::with_capacity(reads.len()), 0);
        for wire::BatchedRead { call } in reads {
            let result = match self.read(&head, call).await.map_err(|status| Refusal::from_status(&status)) {
                Ok(response) => Some(ReadResult::Response(response)),
                Err(Some(Refusal::KeyNotFound { key })) => Some(ReadResult::MissingKey(key)),
                Err(Some(refusal @ Refusal::NotElected { .. })) => return Err(refusal.into()),
                Err(_) => None,
            };
            let result = wire::BatchedReadResult { result };
            bytes += result.encoded_len();
            if bytes > RESPONSES_LIMIT_BYTES {
                break;
            }
            results.push(result);
            if Instant::now() >= end {
                break;
            }
        }
        Ok(Response::new(wire::ReadKeysResponse { results }))
    }

    async fn change_keys(&self, request: Request<wire::ChangeKeysRequest>) -> RpcResult<wire::ChangeKeysResponse> {
        check_count(request.get_ref().changes.len())?;
        let size_bytes = request.get_ref().encoded_len();
        let change = move |leader: Arc<LeaderState>| async move {
            for change in &request.get_ref().changes {
                if let Some(wire::batched_change::Call::Purge(purge)) = &change.call {
                    Sender::of(&request).log_command("purge", &purge.key);
                }
            }
            let peer = peer_of(&request);
            let blobs = leader.blobs.on_behalf_of(Requester::of(&request)).with_rights(leader.rights(peer)?);
            blobs.apply_batch(request.into_inner(), matches!(peer, Peer::Key(_)), plan_batched_removal).await
        };
        self.gate.change_with(size_bytes, change).await
    }
}

impl LeaderService {
    /// Passes one read of the request `head` to the handler of its call, and returns the encoded response.
    async fn read(&self, head: &Request<()>, call: Option<Call>) -> Result<Bytes, Status> {
        fn with<M>(head: &Request<()>, message: M) -> Request<M> {
            Request::from_parts(head.metadata().clone(), head.extensions().clone(), message)
        }
        Ok(match call.ok_or_else(|| Refusal::invalid("the read has no call"))? {
            Call::LookUp(call) => Metadata::look_up(self, with(head, call)).await?.get_ref().to_bytes(),
            Call::List(call) => Metadata::list(self, with(head, call)).await?.get_ref().to_bytes(),
            Call::FindName(call) => Directories::find_name(self, with(head, call)).await?.get_ref().to_bytes(),
            Call::ListDirectory(call) => {
                StateCheck::admit(self.gate.leadership(), DirectoriesClient::LIST_DIRECTORY.path(), None)?;
                Directories::list_directory(self, with(head, call)).await?.get_ref().to_bytes()
            }
            Call::ListVersions(call) => {
                StateCheck::admit(self.gate.leadership(), HistoryClient::LIST_VERSIONS.path(), None)?;
                History::list_versions(self, with(head, call)).await?.get_ref().to_bytes()
            }
        })
    }
}

fn check_count(calls: usize) -> Result<(), Refusal> {
    if calls > BATCH_CALLS_LIMIT {
        return Err(Refusal::invalid(format!(
            "too many calls in one batch: {calls}; the limit is {BATCH_CALLS_LIMIT}"
        )));
    }
    Ok(())
}
