use bytes::Bytes;
use cairn_proto::Refusal;
use cairn_proto::ids::SegmentId;
use cairn_proto::wire::TokenKeys;
use parking_lot::RwLock;

/// The keys for verifying read tokens, as received from the elected master. All tokens are refused until the first
/// heartbeat arrives.
#[derive(Debug, Default)]
pub(crate) struct HeardTokenKeys(RwLock<Option<TokenKeys>>);

impl HeardTokenKeys {
    /// Stores the keys from a heartbeat. Format 1 masters issue no tokens and send `None`, which disables the check.
    pub(crate) fn hear(&self, keys: Option<TokenKeys>) {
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

    use super::HeardTokenKeys;

    #[test]
    fn read_token_check_fails_until_a_master_has_been_heard() {
        let (heard, segment) = (HeardTokenKeys::default(), SegmentId::generate());
        let check = |token: &[u8]| heard.check(segment.as_bytes(), token).is_ok();
        assert!(!check(&[]));
        heard.hear(None);
        assert!(check(&[]), "format 1 masters issue no tokens");
        let keys = TokenKeys::default().renewed([1; 32]);
        heard.hear(Some(keys.clone()));
        assert!(!check(&[]) && check(&keys.sign(segment).unwrap()) && check(&heard.sign(segment)));
    }
}
