use cairn_proto::ids::{BootId, SegmentId, SessionId};
use cairn_proto::{WireRefusal, wire};
use tonic::async_trait;

/// The RPCs that a master sends to storage nodes. The caller enforces timeouts.
#[async_trait]
pub trait NodeClient: Send + Sync {
    /// Returns a node's devices, boot id and health. The response omits what is unchanged since `known_version`.
    async fn get_stats(
        &self,
        address: &str,
        request: wire::GetStatsRequest,
    ) -> Result<wire::GetStatsResponse, WireRefusal>;

    /// Allows a session to write to the node. Returns the boot id for which the admission is valid.
    async fn admit(&self, address: &str, order: wire::Order, session: SessionId) -> Result<BootId, WireRefusal>;

    /// Revokes a session on the node.
    async fn revoke(&self, address: &str, order: wire::Order, session: SessionId) -> Result<(), WireRefusal>;

    /// Deletes the node's chunks of `segments`. Missing chunks are ignored.
    async fn delete(&self, address: &str, order: wire::Order, segments: &[SegmentId]) -> Result<(), WireRefusal>;

    /// Lists the node's sealed chunks in order of segment id.
    async fn list(
        &self,
        address: &str,
        request: wire::ListBlobsRequest,
    ) -> Result<wire::ListBlobsResponse, WireRefusal>;

    /// Starts an immediate scrub of all chunks on the node.
    async fn start_scrub(&self, address: &str, order: wire::Order, bytes_per_second: u64) -> Result<(), WireRefusal>;

    /// Rebuilds a chunk durably on the node, calling `progress` with each progress report.
    async fn rebuild(
        &self,
        address: &str,
        request: wire::RebuildChunkRequest,
        progress: &(dyn Fn(wire::RebuildChunkResponse) + Send + Sync),
    ) -> Result<wire::Chunk, WireRefusal>;
}
