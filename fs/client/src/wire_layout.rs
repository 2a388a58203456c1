use cairn_codec::Layout;
use cairn_proto::records::checked_layout;
use cairn_proto::wire;

use crate::error::ClientError;

pub(crate) use cairn_proto::records::wire_layout as to_wire;

/// Validates a layout received from `peer`.
pub(crate) fn from_wire(peer: &str, layout: Option<&wire::Layout>) -> Result<Layout, ClientError> {
    let layout = layout.ok_or_else(|| ClientError::protocol(peer, "the response has no layout"))?;
    checked_layout(layout).map_err(|refusal| ClientError::protocol(peer, refusal))
}
