use cairn_codec::Layout;
use cairn_proto::records::checked_layout;
use cairn_proto::wire;

use crate::client::error::ClientError;

pub(crate) use cairn_proto::records::wire_layout as to_wire;

/// A layout that a peer named, checked.
pub(crate) fn from_wire(peer: &str, layout: Option<&wire::Layout>) -> Result<Layout, ClientError> {
    let layout = layout.ok_or_else(|| ClientError::protocol(peer, "an answer without a layout"))?;
    checked_layout(layout).map_err(|refusal| ClientError::protocol(peer, refusal))
}
