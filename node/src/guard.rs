use std::sync::Arc;

use cairn_proto::Refusal;
use cairn_proto::security::{Guard, Needs, Peer, Role};

use crate::admission::Admission;
use crate::node::Node;
use crate::token_keys::TokenVerifier;
use crate::writer_tokens::WriterTokens;

/// The node's access control. Only masters may send commands, and reading a sealed chunk requires a token.
pub(crate) struct NodeGuard {
    takes_plaintext: bool,
    token_keys: Arc<TokenVerifier>,
    writer_tokens: WriterTokens,
    admission: Arc<Admission>,
}

impl NodeGuard {
    /// Creates the guard. If `takes_plaintext` is true, unauthenticated peers have full access, as needed while a
    /// cluster migrates to encryption.
    pub(crate) fn new(takes_plaintext: bool, node: &Node) -> Self {
        let (token_keys, admission) = (Arc::clone(&node.token_keys), Arc::clone(&node.admission));
        Self { takes_plaintext, token_keys, writer_tokens: node.writer_tokens.clone(), admission }
    }

    fn check_token(&self, segment: &[u8], token: &[u8]) -> Result<(), Refusal> {
        self.token_keys.check(segment, token).or_else(|refusal| match self.writer_tokens.verify(segment, token) {
            Some(session) if self.admission.require(session).is_ok() => Ok(()),
            _ => Err(refusal),
        })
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
            (_, Role::Member) => needs.segment.map_or(Ok(()), |(segment, token)| self.check_token(segment, token)),
            _ => Err(Refusal::AccessDenied { why: "only masters may send commands to nodes".to_owned() }),
        }
    }
}

#[cfg(test)]
mod tests {
    use cairn_proto::ids::{BootId, SegmentId, SessionId};

    use super::{Admission, Arc, NodeGuard, WriterTokens};

    #[test]
    fn writer_token_is_bound_to_its_segment_session_and_node() {
        let guard = NodeGuard {
            takes_plaintext: false,
            token_keys: Arc::default(),
            writer_tokens: WriterTokens::new([1; 32]),
            admission: Arc::new(Admission::new(BootId::generate())),
        };
        let (segment, writer, other) = (SegmentId::generate(), SessionId(1), SessionId(2));
        guard.admission.admit(writer).and(guard.admission.admit(other)).unwrap();
        let accepts = |token: &[u8]| guard.check_token(segment.as_bytes(), token).is_ok();
        let token = guard.writer_tokens.sign(writer, segment);
        assert!(accepts(&token));
        assert!((0..token.len()).all(|length| !accepts(&token[..length])));
        assert!(!accepts(&guard.writer_tokens.sign(writer, SegmentId::generate())));
        assert!(!accepts(&WriterTokens::new([2; 32]).sign(writer, segment)));
        assert!(!accepts(&[&other.0.to_be_bytes(), &token[8..]].concat()));
        guard.admission.end(writer);
        assert!(!accepts(&token));
    }
}
