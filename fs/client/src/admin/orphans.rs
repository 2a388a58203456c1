//! Listing and adopting orphans: segments that are stored on nodes but missing from the metadata.

use cairn_proto::ids::{NodeId, SegmentId};
use cairn_proto::wire;
use cairn_proto::wire::node_admin_client::NodeAdminClient;

use crate::client::Client;
use crate::error::ClientError;
use crate::master_calls::CallKind;

impl Client {
    /// Lists one page of orphans after `start_after`, with the nodes that it covers and those that did not respond.
    pub async fn orphans_page(&self, start_after: Option<SegmentId>) -> Result<wire::ListOrphansResponse, ClientError> {
        let request = wire::ListOrphansRequest { start_after: start_after.map_or_default(SegmentId::to_wire) };
        self.connection.send_idempotent("list orphans", NodeAdminClient::LIST_ORPHANS, request).await
    }

    /// Lists one page of orphans after `start_after`, and returns the next cursor. A page may be empty before the end.
    pub async fn orphans(
        &self,
        start_after: Option<SegmentId>,
    ) -> Result<(Vec<wire::Orphan>, Option<SegmentId>), ClientError> {
        let page = self.orphans_page(start_after).await?;
        let next = SegmentId::from_wire_opt(&page.continue_after);
        Ok((page.orphans, next.map_err(ClientError::invalid_response)?))
    }

    /// Commits an orphan under the key that it was written to, and returns that key. Fails with
    /// [`ClientError::KeyExists`] if the key has a newer file. An older file that is still readable gets a recovery
    /// key.
    pub async fn adopt_orphan(&self, segment: SegmentId) -> Result<String, ClientError> {
        Ok(self.send_adoption(segment, false, false).await?.key)
    }

    /// Like [`Self::adopt_orphan`], but commits the orphan under a recovery key if its own key has a newer file.
    pub async fn recover_orphan(&self, segment: SegmentId) -> Result<wire::AdoptOrphanResponse, ClientError> {
        self.send_adoption(segment, true, false).await
    }

    /// Like [`Self::recover_orphan`], but also commits an orphan that lacks trimmed rows, under a recovery key.
    #[doc(hidden)]
    pub async fn salvage_orphan(&self, segment: SegmentId) -> Result<wire::AdoptOrphanResponse, ClientError> {
        self.send_adoption(segment, true, true).await
    }

    async fn send_adoption(
        &self,
        segment: SegmentId,
        keep_both: bool,
        salvage: bool,
    ) -> Result<wire::AdoptOrphanResponse, ClientError> {
        let request = wire::AdoptOrphanRequest { segment: segment.to_wire(), keep_both, salvage };
        self.connection.send_as(CallKind::Mutation, "adopt the orphan", NodeAdminClient::ADOPT_ORPHAN, request).await
    }

    /// Accepts restored metadata although nodes have seen a newer state, and allows the orphans on the responding nodes
    /// to be deleted. No orphan is deleted while any node is unreviewed. Fails while another master may have newer
    /// metadata.
    pub async fn accept_older_state(&self) -> Result<(), ClientError> {
        self.send_acceptance(wire::AcceptOlderStateRequest::default()).await
    }

    /// Like [`Self::accept_older_state`], but covers only the `reviewed` nodes, which must appear in every page of
    /// [`Self::orphans_page`].
    pub async fn accept_older_state_of(&self, reviewed: &[NodeId]) -> Result<(), ClientError> {
        self.accept_older_state_discarding(reviewed, &[]).await
    }

    /// Like [`Self::accept_older_state_of`], and permanently gives up the newer metadata of the named `masters`.
    #[doc(hidden)]
    pub async fn accept_older_state_discarding(
        &self,
        reviewed: &[NodeId],
        masters: &[String],
    ) -> Result<(), ClientError> {
        let reviewed = Some(wire::ReviewedNodes { nodes: reviewed.iter().map(|node| node.to_wire()).collect() });
        self.send_acceptance(wire::AcceptOlderStateRequest { reviewed, discarded_masters: masters.to_vec() }).await
    }

    async fn send_acceptance(&self, request: wire::AcceptOlderStateRequest) -> Result<(), ClientError> {
        self.await_plan("accept the restored metadata", NodeAdminClient::ACCEPT_OLDER_STATE, request).await?;
        Ok(())
    }
}
