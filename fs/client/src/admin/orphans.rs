//! Listing and adopting orphans: segments that are stored on nodes but missing from the metadata.

use cairn_proto::ids::SegmentId;
use cairn_proto::wire;
use cairn_proto::wire::node_admin_client::NodeAdminClient;

use crate::error::ClientError;
use crate::master::CallKind;
use crate::shared::Client;

impl Client {
    /// Lists one page of orphans after `start_after`, and returns the next cursor. A page may be empty before the end.
    pub async fn orphans(
        &self,
        start_after: Option<SegmentId>,
    ) -> Result<(Vec<wire::Orphan>, Option<SegmentId>), ClientError> {
        let page = self.orphans_page(start_after).await?;
        let next = SegmentId::from_wire_opt(&page.continue_after);
        Ok((page.orphans, next.map_err(|error| ClientError::protocol("master", error))?))
    }

    /// Like [`Self::orphans`], but also returns the nodes that the page covers and the nodes that did not respond.
    pub async fn orphans_page(&self, start_after: Option<SegmentId>) -> Result<wire::ListOrphansResponse, ClientError> {
        let request = wire::ListOrphansRequest { start_after: start_after.map(SegmentId::to_wire).unwrap_or_default() };
        self.connection.send_idempotent("list orphans", NodeAdminClient::LIST_ORPHANS, request).await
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
}
