//! Segment tokens: read capabilities that masters issue and storage nodes verify.
//!
//! A token is a keyed hash of the segment's id. The masters rotate the keys and send them to the nodes. A token expires
//! when its key is dropped, so no clocks are compared.

use std::fmt;

use bytes::Bytes;

use crate::ids::SegmentId;
use crate::wire::TokenKeys;

/// Number of keys that are valid at a time: the previous, the current and the next signing key.
const VALID_KEY_COUNT: usize = 3;
const PURPOSE: &str = "cairn segment token";

fn token(secret: &[u8], segment: SegmentId) -> blake3::Hash {
    blake3::keyed_hash(&blake3::derive_key(PURPOSE, secret), segment.as_bytes())
}

impl TokenKeys {
    /// Returns the keys after a rotation that adds `secret`. Tokens from the last two periods stay valid.
    #[must_use]
    pub fn renewed(&self, secret: [u8; 32]) -> Self {
        let kept = &self.secrets[self.secrets.len().saturating_sub(VALID_KEY_COUNT - 1)..];
        Self::with(kept, secret)
    }

    /// Returns the keys after adding `secret` and dropping every key that has signed, which invalidates all issued
    /// tokens.
    #[must_use]
    pub fn revoked(&self, secret: [u8; 32]) -> Self {
        let unused = self.secrets.last().filter(|_| self.secrets.len() > 1);
        Self::with(unused.map_or(&[], std::slice::from_ref), secret)
    }

    fn with(kept: &[Bytes], secret: [u8; 32]) -> Self {
        Self { secrets: kept.iter().cloned().chain([Bytes::copy_from_slice(&secret)]).collect() }
    }

    /// Returns the token for `segment`, or `None` without keys. Avoids the newest key, which some nodes may not have
    /// yet.
    #[must_use]
    pub fn sign(&self, segment: SegmentId) -> Option<Bytes> {
        let secret = self.secrets.iter().rev().nth(1).or(self.secrets.first())?;
        Some(Bytes::copy_from_slice(token(secret, segment).as_bytes()))
    }

    /// Returns whether `shown` is a valid token for `segment`. The comparison takes constant time.
    #[must_use]
    pub fn accept(&self, segment: SegmentId, shown: &[u8]) -> bool {
        let Ok(shown) = <[u8; blake3::OUT_LEN]>::try_from(shown) else { return false };
        self.secrets.iter().any(|secret| token(secret, segment) == shown)
    }
}

/// Omits the secret keys.
impl fmt::Debug for TokenKeys {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("TokenKeys").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::TokenKeys;
    use crate::ids::SegmentId;

    #[test]
    fn token_is_valid_only_for_its_segment() {
        let (keys, segment) = (TokenKeys::default().renewed([1; 32]), SegmentId::generate());
        let token = keys.sign(segment).unwrap();
        assert!(keys.accept(segment, &token));
        assert!(!keys.accept(SegmentId::generate(), &token));
        assert!(!keys.accept(segment, &token[1..]) && !keys.accept(segment, &[]));
        assert_eq!(TokenKeys::default().sign(segment), None);
        assert_eq!(format!("{keys:?}"), "TokenKeys { .. }");
    }

    #[test]
    fn token_expires_after_second_rotation() {
        let segment = SegmentId::generate();
        let first = TokenKeys::default().renewed([1; 32]).renewed([2; 32]);
        let token = first.sign(segment).unwrap();
        let second = first.renewed([3; 32]);
        assert!(second.accept(segment, &token));
        assert!(!second.renewed([4; 32]).accept(segment, &token));
    }

    #[test]
    fn revocation_invalidates_only_issued_tokens() {
        let segment = SegmentId::generate();
        let reported = (1..=3).fold(TokenKeys::default(), |keys, secret| keys.renewed([secret; 32]));
        let revoked = reported.revoked([4; 32]);
        assert!(!revoked.accept(segment, &reported.sign(segment).unwrap()));
        assert!(reported.accept(segment, &revoked.sign(segment).unwrap()));
        let only = TokenKeys::default().renewed([1; 32]);
        assert!(!only.revoked([2; 32]).accept(segment, &only.sign(segment).unwrap()));
        assert_eq!(TokenKeys::default().revoked([1; 32]), only);
    }
}
