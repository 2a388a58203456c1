//! Lists the blobs that no listing of keys leads to.

use cairn_proto::ids::BlobId;
use cairn_proto::records::{BlobState, Pattern};
use cairn_proto::{Refusal, wire};

use crate::cluster::context::Context;
use crate::cluster::status::{ExposedBlobs, Hardware};
use crate::state::failure::{Failure, StateError};
use crate::state::{State, decode_blob, keys};

/// Number of blob records that one page examines. Their keys fit in a message.
const RECORDS_PER_PAGE: usize = 512;
/// Maximum number of such batches in a page that has no result yet.
const EMPTY_BATCHES_LIMIT: usize = 32;

/// Returns one page of the retained blobs that have data and no key.
pub(crate) async fn list_former_blobs(
    context: &Context,
    request: wire::ListFormerBlobsRequest,
) -> Result<wire::ListFormerBlobsResponse, Failure> {
    let pattern =
        Pattern::new(&request.pattern).map_err(|error| Refusal::invalid(format!("invalid pattern: {error}")))?;
    let mut after = BlobId::from_wire_opt(&request.start_after).map_err(Refusal::from)?;
    let hardware = Hardware::of(&context.nodes);
    let list = move |state: &State<'_>| {
        let exposed = request.only_exposed.then(|| ExposedBlobs::read(*state, &hardware)).transpose()?;
        let mut blobs = Vec::new();
        if exposed.as_ref().is_some_and(ExposedBlobs::is_empty) {
            return Ok(wire::ListFormerBlobsResponse::default());
        }
        for _ in 0..EMPTY_BATCHES_LIMIT {
            let start = after.take().map_or_default(|id| keys::successor(&keys::blob(id)));
            let page = state.page(keys::BLOBS, &start, RECORDS_PER_PAGE)?;
            for (at, found) in &page {
                let record = decode_blob(at, &found.record).map_err(StateError::from)?;
                after = (page.len() == RECORDS_PER_PAGE).then_some(record.blob.id);
                let has_data = !(record.blob.extents.is_empty() && record.pages.is_empty());
                if record.blob.state == BlobState::Live || !record.is_retained() || !has_data {
                    continue;
                }
                let key = state.reported_key_of_blob(&record)?.to_string();
                if pattern.matches(&key) && exposed.as_ref().map_or(Ok(true), |it| it.includes(*state, &record))? {
                    blobs.push(wire::FormerBlob {
                        id: record.blob.id.to_wire(),
                        key,
                        size_bytes: record.blob.size_bytes,
                    });
                }
            }
            if after.is_none() || !blobs.is_empty() {
                break;
            }
        }
        Ok(wire::ListFormerBlobsResponse { blobs, continue_after: after.map_or_default(BlobId::to_wire) })
    };
    context.ledger.scan(0, list).await
}
