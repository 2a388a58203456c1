use std::sync::Arc;

use cairn_proto::Refusal;
use cairn_proto::security::{Guard, Needs, Peer, Role};

use crate::token_keys::TokenVerifier;

/// The node's access control. Only masters may send commands, and reading a sealed chunk requires a token issued by the
/// masters.
#[derive(Debug)]
pub(crate) struct NodeGuard {
    takes_plaintext: bool,
    token_keys: Arc<TokenVerifier>,
}

impl NodeGuard {
    /// Creates the guard. If `takes_plaintext` is true, unauthenticated peers have full access, as needed while a
    /// cluster migrates to encryption.
    pub(crate) fn new(takes_plaintext: bool, token_keys: Arc<TokenVerifier>) -> Self {
        Self { takes_plaintext, token_keys }
    }
}

impl Guard for NodeGuard {
    fn admit(&self, peer: Peer, needs: &Needs<'_>) -> Result<(), Refusal> {
        match (peer, needs.role) {
            (Peer::Stranger, _) if self.takes_plaintext => Ok(()),
            (Peer::Stranger, _) => {
                Err(Refusal::NotAuthenticated { why: "this node accepts only encrypted connections".to_owned() })
            }
            (Peer::Master, _) => Ok(()),
            // Checking tokens is pointless while a peer can connect without credentials.
            (_, Role::Member) if self.takes_plaintext => Ok(()),
            (_, Role::Member) => needs.segment.map_or(Ok(()), |(segment, token)| self.token_keys.check(segment, token)),
            _ => Err(Refusal::AccessDenied { why: "only masters may send commands to nodes".to_owned() }),
        }
    }
}
