//! Files whose chunks nodes keep although no record of the masters names them.

use cairn_proto::ids::SegmentId;
use cairn_proto::wire;
use cairn_proto::wire::node_admin_client::NodeAdminClient;

use crate::client::error::ClientError;
use crate::client::master::CallKind;
use crate::client::shared::Client;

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

    /// As [`Self::orphans`], but also returns which nodes the page covers and which are silent.
    pub async fn orphans_page(&self, start_after: Option<SegmentId>) -> Result<wire::ListOrphansResponse, ClientError> {
        let request = wire::ListOrphansRequest { start_after: start_after.map(SegmentId::to_wire).unwrap_or_default() };
        self.connection.ask("list orphans", NodeAdminClient::LIST_ORPHANS, request).await
    }

    /// Commits an orphan under the key that it was written to, and returns that key. Fails with
    /// [`ClientError::KeyExists`] if the key has a newer file. An older file that is still readable gets a recovery key.
    pub async fn adopt_orphan(&self, segment: SegmentId) -> Result<String, ClientError> {
        Ok(self.send_adoption(segment, false).await?.key)
    }

    /// As [`Self::adopt_orphan`], but gives the orphan a recovery key if its own key has a newer file.
    pub async fn recover_orphan(&self, segment: SegmentId) -> Result<wire::AdoptOrphanResponse, ClientError> {
        self.send_adoption(segment, true).await
    }

    async fn send_adoption(
        &self,
        segment: SegmentId,
        keep_both: bool,
    ) -> Result<wire::AdoptOrphanResponse, ClientError> {
        let request = wire::AdoptOrphanRequest { segment: segment.to_wire(), keep_both };
        self.connection.ask_as(CallKind::Mutation, "adopt the orphan", NodeAdminClient::ADOPT_ORPHAN, request).await
    }
}
