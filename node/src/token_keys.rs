use bytes::Bytes;
use cairn_proto::Refusal;
use cairn_proto::ids::SegmentId;
use cairn_proto::wire::TokenKeys;
use parking_lot::RwLock;

/// What the elected master said readers' tokens are checked with. Nobody reads before it has spoken.
#[derive(Debug, Default)]
pub(crate) struct HeardTokenKeys(RwLock<Option<TokenKeys>>);

impl HeardTokenKeys {
    /// Masters of an earlier version make no tokens, and say nothing here.
    pub(crate) fn hear(&self, keys: Option<TokenKeys>) {
        let keys = keys.unwrap_or_default();
        if self.0.read().as_ref() != Some(&keys) {
            *self.0.write() = Some(keys);
        }
    }

    /// Refuses to have a segment read without a token of it.
    pub(crate) fn check(&self, segment: &[u8], token: &[u8]) -> Result<(), Refusal> {
        let segment = SegmentId::from_wire(segment)?;
        match self.0.read().as_ref() {
            Some(keys) if keys.secrets.is_empty() || keys.accept(segment, token) => Ok(()),
            _ => Err(Refusal::TokenRefused { segment: segment.to_string() }),
        }
    }

    /// A token for whoever has just sealed a segment; empty where none is needed.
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
        assert!(check(&[]), "an earlier version makes no tokens");
        let keys = TokenKeys::default().renewed([1; 32]);
        heard.hear(Some(keys.clone()));
        assert!(!check(&[]) && check(&keys.sign(segment).unwrap()) && check(&heard.sign(segment)));
    }
}
