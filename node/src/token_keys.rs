use bytes::Bytes;
use cairn_proto::Refusal;
use cairn_proto::ids::SegmentId;
use cairn_proto::wire::TokenKeys;
use parking_lot::RwLock;

/// The keys for verifying read tokens, as received from the elected master. All tokens are refused until the first
/// heartbeat arrives.
#[derive(Debug, Default)]
pub(crate) struct TokenVerifier(RwLock<Option<TokenKeys>>);

impl TokenVerifier {
    /// Stores the keys from a heartbeat. Masters that require no tokens send `None`, which disables the check.
    pub(crate) fn update(&self, keys: Option<TokenKeys>) {
        let keys = keys.unwrap_or_default();
        if self.0.read().as_ref() != Some(&keys) {
            *self.0.write() = Some(keys);
        }
    }

    /// Fails unless `token` grants read access to `segment`.
    pub(crate) fn check(&self, segment: &[u8], token: &[u8]) -> Result<(), Refusal> {
        let segment = SegmentId::from_wire(segment)?;
        match self.0.read().as_ref() {
            Some(keys) if keys.secrets.is_empty() || keys.accept(segment, token) => Ok(()),
            _ => Err(Refusal::TokenRefused { segment: segment.to_string() }),
        }
    }

    /// Returns a read token for the writer that has just sealed `segment`. The token is empty if tokens are not in use.
    pub(crate) fn sign(&self, segment: SegmentId) -> Bytes {
        self.0.read().as_ref().and_then(|keys| keys.sign(segment)).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use cairn_proto::ids::SegmentId;
    use cairn_proto::wire::TokenKeys;

    use super::TokenVerifier;

    #[test]
    fn token_check_fails_before_first_heartbeat() {
        let (verifier, segment) = (TokenVerifier::default(), SegmentId::generate());
        let check = |token: &[u8]| verifier.check(segment.as_bytes(), token).is_ok();
        assert!(!check(&[]));
        verifier.update(None);
        assert!(check(&[]), "the masters require no tokens");
        let keys = TokenKeys::default().renewed([1; 32]);
        verifier.update(Some(keys.clone()));
        assert!(!check(&[]) && check(&keys.sign(segment).unwrap()) && check(&verifier.sign(segment)));
    }
}
