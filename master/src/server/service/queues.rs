use std::sync::Arc;

use cairn_proto::wire;
use cairn_proto::wire::queues_server::Queues;
use prost::Message;
use tonic::{Request, async_trait};

use super::sender::{Sender, audit_denial, peer_of};
use super::{LeaderService, RpcResult};
use crate::server::leader_state::LeaderState;

/// The gRPC service for queues.
#[async_trait]
impl Queues for LeaderService {
    async fn create_queue(&self, request: Request<wire::CreateQueueRequest>) -> RpcResult<wire::QueueChangeResponse> {
        let size_bytes = request.get_ref().encoded_len();
        let create = |leader: Arc<LeaderState>| async move {
            let name = request.get_ref().queue.as_ref().map_or("", |queue| &queue.name);
            Sender::of(&request).log_command("create queue", name);
            leader.queues.create(request.into_inner()).await
        };
        self.gate.change_with(size_bytes, create).await
    }

    async fn delete_queue(&self, request: Request<wire::DeleteQueueRequest>) -> RpcResult<wire::QueueChangeResponse> {
        let delete = |leader: Arc<LeaderState>| async move {
            Sender::of(&request).log_command("delete queue", &request.get_ref().name);
            leader.queues.delete(request.into_inner()).await
        };
        self.gate.change(delete).await
    }

    async fn list_queues(&self, request: Request<wire::ListQueuesRequest>) -> RpcResult<wire::ListQueuesResponse> {
        self.gate.read(|leader| async move { leader.queues.list(peer_of(&request), request.into_inner()).await }).await
    }

    async fn list_queued_files(
        &self,
        request: Request<wire::ListQueuedFilesRequest>,
    ) -> RpcResult<wire::ListQueuedFilesResponse> {
        let list = |leader: Arc<LeaderState>| async move {
            let listed = leader.queues.list_files(peer_of(&request), request.get_ref().clone()).await;
            listed.inspect_err(|failure| audit_denial(&request, "ListQueuedFiles", failure))
        };
        self.gate.read(list).await
    }

    async fn retry_files(&self, request: Request<wire::RetryFilesRequest>) -> RpcResult<wire::RetryFilesResponse> {
        let size_bytes = request.get_ref().encoded_len();
        let retry = |leader: Arc<LeaderState>| async move {
            let wire::RetryFilesRequest { name, skips, start, .. } = request.get_ref();
            if start.is_empty() {
                Sender::of(&request).log_command(if *skips { "skip failed files" } else { "retry failed files" }, name);
            }
            let retried = leader.queues.retry(peer_of(&request), request.get_ref().clone()).await;
            retried.inspect_err(|failure| audit_denial(&request, "RetryFiles", failure))
        };
        self.gate.change_with(size_bytes, retry).await
    }

    async fn claim_files(&self, request: Request<wire::ClaimFilesRequest>) -> RpcResult<wire::ClaimFilesResponse> {
        let claim = |leader: Arc<LeaderState>| async move {
            let claimed = leader.queues.claim(peer_of(&request), request.get_ref().clone()).await;
            claimed.inspect_err(|failure| audit_denial(&request, "ClaimFiles", failure))
        };
        self.gate.read(claim).await
    }

    async fn finish_files(&self, request: Request<wire::FinishFilesRequest>) -> RpcResult<wire::QueueChangeResponse> {
        let size_bytes = request.get_ref().encoded_len();
        let finish = |leader: Arc<LeaderState>| async move {
            let finished = leader.queues.finish(peer_of(&request), request.get_ref().clone()).await;
            finished.inspect_err(|failure| audit_denial(&request, "FinishFiles", failure))
        };
        self.gate.change_with(size_bytes, finish).await
    }

    async fn end_write(&self, request: Request<wire::EndWriteRequest>) -> RpcResult<wire::QueueChangeResponse> {
        self.gate.change(|leader| async move { leader.queues.end_write(request.into_inner()).await }).await
    }
}
