//! Writer tokens, with which a writer reads its sealed chunk back to replace another one. The masters may invalidate a
//! segment token at any time, and cannot renew it before the commit.

use bytes::Bytes;
use cairn_proto::ids::{SegmentId, SessionId};
use cairn_proto::wire::TokenKeys;

/// Signs and verifies tokens that consist of a session's id and a keyed hash of that id and the segment's.
#[derive(Clone)]
pub(crate) struct WriterTokens {
    secret: [u8; 32],
}

impl WriterTokens {
    /// `secret` must be random, and known only to this process.
    pub(crate) fn new(secret: [u8; 32]) -> Self {
        Self { secret }
    }

    pub(crate) fn sign(&self, session: SessionId, segment: SegmentId) -> Bytes {
        let hash = self.keys_of(session).sign(segment).expect("a session has a key");
        [&session.0.to_be_bytes()[..], &hash].concat().into()
    }

    /// Returns the session that received `token` for `segment`, if any did.
    pub(crate) fn verify(&self, segment: &[u8], token: &[u8]) -> Option<SessionId> {
        let (session, hash) = token.split_first_chunk()?;
        let session = SessionId(u64::from_be_bytes(*session));
        self.keys_of(session).accept(SegmentId::from_wire(segment).ok()?, hash).then_some(session)
    }

    fn keys_of(&self, session: SessionId) -> TokenKeys {
        TokenKeys { secrets: vec![[&self.secret[..], &session.0.to_be_bytes()].concat().into()] }
    }
}
