use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_proto::ids::{BootId, ClusterId, SegmentId, SessionId};
use cairn_proto::records::Node;
use cairn_proto::{WireRefusal, wire};
use tokio::time::timeout;

use super::object_lock_use::ObjectLockUse;
use super::space_reclaim::SpaceReclaim;
use super::{NodeClient, SegmentTokens};
use crate::state::ledger::Ledger;
use crate::state::lineage::RollbackGuard;
use crate::store::Epoch;

/// A reserved session id that selects the chunks of all sessions in a listing.
pub(crate) const ALL_SESSIONS: SessionId = SessionId(0);
/// Timeout for the commands of background jobs.
const JOB_TIMEOUT: Duration = cairn_proto::transport::CALL_TIMEOUT;

/// An error from a command to a node. Unless the node refused, the command may still have taken effect.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NodeCommandError {
    /// The node refused the command, or the RPC failed.
    #[error(transparent)]
    Refused(#[from] WireRefusal),
    /// The node did not respond in time.
    #[error("no response within {0:?}")]
    Timeout(Duration),
}

/// Sends the elected master's commands to nodes. Each command carries the master's epochs, so that nodes can refuse
/// commands from earlier masters, and the node incarnation that it is meant for.
#[derive(Clone)]
pub(crate) struct NodeCommands {
    client: Arc<dyn NodeClient>,
    cluster: ClusterId,
    lease_epoch: Epoch,
    guard: Arc<RollbackGuard>,
    tokens: Arc<SegmentTokens>,
    reclaim: Arc<SpaceReclaim>,
    object_lock_use: Arc<ObjectLockUse>,
}

async fn with_timeout<T>(
    deadline: Duration,
    call: impl Future<Output = Result<T, WireRefusal>>,
) -> Result<T, NodeCommandError> {
    Ok(timeout(deadline, call).await.map_err(|_| NodeCommandError::Timeout(deadline))??)
}

impl NodeCommands {
    /// Creates a sender that uses the lease epoch of `ledger` and the cluster epoch from `guard`.
    pub(crate) fn new(
        client: Arc<dyn NodeClient>,
        cluster: ClusterId,
        ledger: &Ledger,
        guard: Arc<RollbackGuard>,
        tokens: Arc<SegmentTokens>,
    ) -> Self {
        Self {
            client,
            cluster,
            lease_epoch: ledger.epoch(),
            guard,
            tokens,
            reclaim: Arc::new(SpaceReclaim::new(ledger.clone())),
            object_lock_use: Arc::new(ObjectLockUse::new(ledger)),
        }
    }

    /// Returns the state of space reclamation, which heartbeats report to the nodes.
    pub(crate) fn reclaim(&self) -> &SpaceReclaim {
        &self.reclaim
    }

    /// Returns the record of the use of object lock, which heartbeats exchange with the nodes.
    pub(crate) fn object_lock_use(&self) -> &ObjectLockUse {
        &self.object_lock_use
    }

    /// Returns the guard that detects whether nodes have seen newer metadata than this master has.
    pub(crate) fn guard(&self) -> &Arc<RollbackGuard> {
        &self.guard
    }

    /// Returns the signer of the tokens that authorize reads on nodes.
    pub(crate) fn tokens(&self) -> &Arc<SegmentTokens> {
        &self.tokens
    }

    /// Returns the cluster id.
    pub(crate) fn cluster(&self) -> ClusterId {
        self.cluster
    }

    fn order(&self, node: &Node) -> wire::Order {
        wire::Order {
            cluster: self.cluster.to_wire(),
            cluster_epoch: self.guard.cluster_epoch(),
            lease_epoch: self.lease_epoch.0,
            incarnation: node.incarnation.to_wire(),
            record_version: 0,
            state: None,
            is_unverified: self.guard.is_outdated(),
        }
    }

    /// Builds the header of a command that is based on the metadata at log index `record_version`.
    fn order_at_index(&self, node: &Node, record_version: u64) -> wire::Order {
        wire::Order { record_version, ..self.order(node) }
    }

    /// Requests a node's devices, boot id and health, omitting what is unchanged since `known_version`.
    ///
    /// With version 0, the node reports the last state mark that it received. This master sends its own mark only in
    /// later requests, so that the old mark is read before it is overwritten.
    pub(crate) async fn get_stats(
        &self,
        node: &Node,
        known_version: u64,
        deadline: Duration,
    ) -> Result<wire::GetStatsResponse, NodeCommandError> {
        self.heartbeat(node, known_version, None, deadline).await
    }

    /// Like [`Self::get_stats`], with the page of damaged chunks that follows the segment `damaged_after`.
    pub(super) async fn heartbeat(
        &self,
        node: &Node,
        known_version: u64,
        damaged_after: Option<SegmentId>,
        deadline: Duration,
    ) -> Result<wire::GetStatsResponse, NodeCommandError> {
        let order = self.heartbeat_order(node, known_version);
        let damaged_after = damaged_after.map_or_default(SegmentId::to_wire);
        let request = wire::GetStatsRequest { known_version, damaged_after, ..wire::GetStatsRequest::default() };
        self.request_stats(node, order, request, deadline).await
    }

    /// Requests a node's full stats outside the heartbeats. With `wakes_disks`, the node then probes its disks.
    pub(crate) async fn confirm(
        &self,
        node: &Node,
        wakes_disks: bool,
        deadline: Duration,
    ) -> Result<wire::GetStatsResponse, NodeCommandError> {
        let request = wire::GetStatsRequest { wakes_disks, ..wire::GetStatsRequest::default() };
        self.request_stats(node, self.heartbeat_order(node, 0), request, deadline).await
    }

    fn heartbeat_order(&self, node: &Node, known_version: u64) -> wire::Order {
        let state = if known_version == 0 { None } else { self.guard.mark() };
        let mut order = wire::Order { state, ..self.order(node) };
        // The node has yet to report its mark. A recovery prevails whatever that is.
        order.is_unverified |= known_version == 0 && !self.guard.is_older();
        order
    }

    /// Sends `payload` to a node, which syncs its devices and returns the payload. Returns the duration of the sync,
    /// or `None` if the node's disk may be asleep.
    pub(crate) async fn probe(
        &self,
        node: &Node,
        payload: Bytes,
        deadline: Duration,
    ) -> Result<Option<Duration>, NodeCommandError> {
        let request = wire::GetStatsRequest { probe: payload, ..wire::GetStatsRequest::default() };
        let response = self.request_stats(node, self.order(node), request, deadline).await?;
        Ok(response.probe.filter(|probe| !probe.is_sync_skipped).map(|probe| Duration::from_micros(probe.sync_micros)))
    }

    async fn request_stats(
        &self,
        node: &Node,
        order: wire::Order,
        request: wire::GetStatsRequest,
        deadline: Duration,
    ) -> Result<wire::GetStatsResponse, NodeCommandError> {
        // The history belongs to all pools, so it yields only to a shortage in the default one.
        let may_wait = node.pool.is_default();
        let (token_keys, reclaims_space) = (self.tokens.verification_keys(), may_wait && self.reclaim.is_possible());
        let request = wire::GetStatsRequest {
            order: Some(order),
            token_keys,
            reclaims_space,
            delays_writes: Some(may_wait && self.reclaim.delays_writes()),
            allows_packs: true,
            // After a failed read, the next heartbeat decides.
            uses_object_lock: matches!(self.object_lock_use.is_known(), Ok(true)),
            ..request
        };
        let response = with_timeout(deadline, self.client.get_stats(&node.address, request)).await?;
        self.object_lock_use.record(response.uses_object_lock);
        if may_wait && response.wants_space {
            self.reclaim.request_space().await;
        }
        Ok(response)
    }

    /// Allows a session to write to a node. Returns the boot id for which the admission is valid.
    pub(crate) async fn admit(
        &self,
        node: &Node,
        session: SessionId,
        deadline: Duration,
    ) -> Result<BootId, NodeCommandError> {
        with_timeout(deadline, self.client.admit(&node.address, self.order(node), session)).await
    }

    /// Revokes a session on a node.
    pub(crate) async fn revoke(&self, node: &Node, session: SessionId) -> Result<(), NodeCommandError> {
        with_timeout(JOB_TIMEOUT, self.client.revoke(&node.address, self.order(node), session)).await
    }

    /// Deletes a node's chunks of `segments`, based on the metadata at log index `decided_at`. The node keeps chunks
    /// that were rebuilt for a later log index.
    pub(crate) async fn delete(
        &self,
        node: &Node,
        segments: &[SegmentId],
        decided_at: u64,
    ) -> Result<(), NodeCommandError> {
        with_timeout(JOB_TIMEOUT, self.client.delete(&node.address, self.order_at_index(node, decided_at), segments))
            .await
    }

    /// Lists a node's sealed chunks of one session, or of [`ALL_SESSIONS`].
    pub(crate) async fn list(
        &self,
        node: &Node,
        session: SessionId,
        start_after: Option<SegmentId>,
        limit: u32,
    ) -> Result<wire::ListBlobsResponse, NodeCommandError> {
        self.list_as(node, session, start_after, limit, false, &[]).await
    }

    /// Lists a node's sealed chunks of all sessions, with the commits that their writers were about to send.
    pub(crate) async fn list_with_commits(
        &self,
        node: &Node,
        start_after: Option<SegmentId>,
        limit: u32,
    ) -> Result<wire::ListBlobsResponse, NodeCommandError> {
        self.list_as(node, ALL_SESSIONS, start_after, limit, true, &[]).await
    }

    /// Lists a node's sealed chunks of all sessions. Unless `segments` is empty, the node may omit all others.
    pub(crate) async fn list_selected(
        &self,
        node: &Node,
        start_after: Option<SegmentId>,
        limit: u32,
        segments: &[SegmentId],
    ) -> Result<wire::ListBlobsResponse, NodeCommandError> {
        self.list_as(node, ALL_SESSIONS, start_after, limit, false, segments).await
    }

    async fn list_as(
        &self,
        node: &Node,
        session: SessionId,
        start_after: Option<SegmentId>,
        limit: u32,
        with_commits: bool,
        segments: &[SegmentId],
    ) -> Result<wire::ListBlobsResponse, NodeCommandError> {
        let request = wire::ListBlobsRequest {
            order: Some(self.order(node)),
            session: session.0,
            start_after: start_after.map_or_default(SegmentId::to_wire),
            limit,
            with_commits,
            segments: segments.iter().map(|segment| segment.to_wire()).collect(),
        };
        with_timeout(JOB_TIMEOUT, self.client.list(&node.address, request)).await
    }

    /// Appends the requested cell frames to `cells`. After an error, `cells` has those that preceded it.
    pub(crate) async fn read_cells(
        &self,
        node: &Node,
        request: wire::GetChunkRequest,
        cells: &mut Vec<Bytes>,
    ) -> Result<(), NodeCommandError> {
        with_timeout(JOB_TIMEOUT, self.client.read_cells(&node.address, request, cells)).await
    }

    /// Starts a scrub of all chunks on a node.
    pub(crate) async fn start_scrub(
        &self,
        node: &Node,
        bytes_per_second: u64,
        deadline: Duration,
    ) -> Result<(), NodeCommandError> {
        with_timeout(deadline, self.client.start_scrub(&node.address, self.order(node), bytes_per_second)).await
    }

    /// Rebuilds a chunk on a node, based on the metadata at log index `decided_at`. Returns the chunk as stored.
    pub(crate) async fn rebuild(
        &self,
        node: &Node,
        request: wire::RebuildChunkRequest,
        decided_at: u64,
        progress: &(dyn Fn(wire::RebuildChunkResponse) + Send + Sync),
    ) -> Result<wire::Chunk, WireRefusal> {
        let request = wire::RebuildChunkRequest { order: Some(self.order_at_index(node, decided_at)), ..request };
        self.client.rebuild(&node.address, request, progress).await
    }

    /// Has a node measure a part of a recoding, or store a chunk of a segment staged at log index `decided_at`.
    pub(crate) async fn recode(
        &self,
        node: &Node,
        request: wire::RecodePartRequest,
        decided_at: u64,
        progress: &(dyn Fn(u64) + Send + Sync),
    ) -> Result<wire::PartMeasurement, WireRefusal> {
        let request = wire::RecodePartRequest { order: Some(self.order_at_index(node, decided_at)), ..request };
        self.client.recode(&node.address, request, progress).await
    }

    /// Like [`Self::rebuild`], for many small chunks.
    pub(crate) async fn rebuild_batch(
        &self,
        node: &Node,
        request: wire::RebuildChunksRequest,
        decided_at: u64,
    ) -> Result<Vec<wire::RebuildChunkResponse>, WireRefusal> {
        let request = wire::RebuildChunksRequest { order: Some(self.order_at_index(node, decided_at)), ..request };
        self.client.rebuild_batch(&node.address, request).await
    }
}
