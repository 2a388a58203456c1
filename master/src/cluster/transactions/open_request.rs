use cairn_codec::Layout;
use cairn_proto::ids::TransactionId;
use cairn_proto::records::{Key, Precondition, checked_layout};
use cairn_proto::{Refusal, wire};

use super::avoided_nodes::AvoidedNodes;

/// Maximum number of nodes that a client may ask to avoid.
pub(super) const MAX_AVOIDED_NODES: usize = 255;
/// Maximum number of locality labels of a client.
const LABELS_LIMIT: usize = 64;
/// Maximum number of additional transactions that one request may open in advance.
const MAX_ADVANCE_TRANSACTIONS: u32 = 16;

/// A request to open a transaction that has passed all checks that need no state.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct OpenRequest {
    /// The transaction id, chosen by the client.
    pub transaction: TransactionId,
    /// The key that the transaction will commit under.
    pub key: Key,
    /// The condition that the key must meet.
    pub precondition: Precondition,
    /// The requested layout, or `None` for the cluster's default.
    pub layout: Option<Layout>,
    /// Nodes on which this client's requests recently failed.
    pub avoid: AvoidedNodes,
    /// Number of additional transactions to open in advance, for keys that are not known yet.
    pub further: u32,
    /// The client's locality labels, widest failure domain first.
    pub locality: Vec<(String, String)>,
}

impl TryFrom<wire::OpenTransactionRequest> for OpenRequest {
    type Error = Refusal;

    fn try_from(request: wire::OpenTransactionRequest) -> Result<Self, Refusal> {
        let invalid = |why: &str| Refusal::InvalidRequest { why: why.to_owned() };
        if request.avoid_nodes.len() > MAX_AVOIDED_NODES {
            return Err(invalid("the request lists too many nodes to avoid"));
        }
        if request.further > MAX_ADVANCE_TRANSACTIONS {
            return Err(invalid("the request opens too many transactions in advance"));
        }
        if request.locality.len() > LABELS_LIMIT {
            return Err(invalid("the request has too many locality labels"));
        }
        Ok(Self {
            transaction: request.transaction.ok_or_else(|| invalid("the transaction id is missing"))?.into(),
            key: request.key.try_into()?,
            precondition: request.precondition.try_into()?,
            layout: request.layout.as_ref().map(checked_layout).transpose()?,
            avoid: AvoidedNodes::from_wire(&request.avoid_nodes, &request.avoid_boots)?,
            further: request.further,
            locality: request.locality.into_iter().map(|label| (label.key, label.value)).collect(),
        })
    }
}
