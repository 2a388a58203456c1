//! Serves `List`, whose filter for exposed files needs the state of the nodes.

use cairn_proto::wire;

use super::LeaderState;
use crate::cluster::status::{Hardware, retain_exposed};
use crate::state::failure::Failure;

impl LeaderState {
    /// Lists one page of keys, or of the keys of exposed files.
    pub(crate) async fn list(&self, request: wire::ListRequest) -> Result<wire::ListResponse, Failure> {
        let only_exposed = request.only_exposed;
        let page = self.blobs.list(request).await?;
        if !only_exposed {
            return Ok(page);
        }
        let hardware = Hardware::of(&self.nodes);
        self.context.ledger.scan(page.applied_index, move |state| retain_exposed(*state, &hardware, page)).await
    }
}
