//! The token of an invitation: one word with the cluster's addresses, a hash of its authority, and a secret.
//!
//! The masters store only values that are derived from the secret, so they can neither use an invitation nor read its
//! credentials.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use base64_simd::STANDARD_NO_PAD;
use bytes::Bytes;
use prost::Message;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};

use super::AuthorityCertificate;
use super::guest::{AuthorityPin, GuestConnector};
use crate::dial::Connector;
use crate::wire::InvitationBundle;

/// The start of every token, which includes the version of its format.
const PREFIX: &str = "cairn1";
const SECRET_BYTES: usize = 16;
const CHECKSUM_BYTES: usize = 4;
const ID_BYTES: usize = 16;

/// A token. Only [`Self::reveal`] shows its secret.
#[derive(Clone, PartialEq, Eq)]
pub struct InvitationToken {
    /// Whether it admits a host instead of a person.
    pub is_for_host: bool,
    /// The addresses at which the masters are reached.
    pub masters: Vec<String>,
    authority: AuthorityPin,
    secret: [u8; SECRET_BYTES],
}

/// An error in reading a token. No message quotes it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    /// The text does not start like a token.
    #[error("that is not a token; copy the word that `cairn invite` has printed after --join")]
    NotAToken,
    /// The checksum is wrong.
    #[error("the token is incomplete or was altered; copy it again, as one word")]
    Altered,
    /// The secret does not decrypt the response.
    #[error("the invitation's credentials are damaged; create another with `cairn invite`")]
    DamagedBundle,
}

impl InvitationToken {
    /// Creates a token with a new secret.
    #[must_use]
    pub fn generate(is_for_host: bool, masters: Vec<String>, authority: &AuthorityCertificate) -> Self {
        Self { is_for_host, masters, authority: AuthorityPin::of(authority.der()), secret: rand::random() }
    }

    /// Returns the word that the invited user types.
    #[must_use]
    pub fn reveal(&self) -> String {
        let (kind, masters) = ([u8::from(self.is_for_host)], self.masters.join(","));
        let body = [&self.secret[..], &self.authority.0, &kind, masters.as_bytes()].concat();
        format!("{PREFIX}{}", STANDARD_NO_PAD.encode_to_string([&body[..], &checksum(&body)].concat()))
    }

    /// Returns the value with which a joiner shows that it has the token.
    #[must_use]
    pub fn proof(&self) -> Bytes {
        Bytes::copy_from_slice(&blake3::derive_key("cairn invitation proof 1", &self.secret))
    }

    /// Returns the id of the invitation, which is no secret.
    #[must_use]
    pub fn id(&self) -> Bytes {
        Self::id_of_proof(&self.proof())
    }

    /// Returns the id of the invitation that `proof` redeems.
    #[must_use]
    pub fn id_of_proof(proof: &[u8]) -> Bytes {
        Bytes::copy_from_slice(&blake3::hash(proof).as_bytes()[..ID_BYTES])
    }

    /// Formats an invitation's id for users, who need only its start.
    #[must_use]
    pub fn short_id(id: &[u8]) -> String {
        format!("{:016x}", id.first_chunk().map_or(0, |start| u64::from_be_bytes(*start)))
    }

    /// Wraps `connector` so that it connects only to masters of the token's authority, without credentials.
    #[must_use]
    pub fn connector(&self, connector: Arc<dyn Connector>) -> Arc<dyn Connector> {
        Arc::new(GuestConnector::new(connector, self.authority))
    }

    /// Encrypts the credentials of this invitation.
    #[must_use]
    pub fn seal(&self, bundle: &InvitationBundle) -> Bytes {
        let (nonce, mut contents) = (rand::random::<[u8; NONCE_LEN]>(), bundle.encode_to_vec());
        let sealed =
            self.key().seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::empty(), &mut contents);
        sealed.expect("a bundle is far below the cipher's limit");
        [&nonce[..], &contents].concat().into()
    }

    /// Decrypts the result of [`Self::seal`].
    pub fn open(&self, sealed: &[u8]) -> Result<InvitationBundle, TokenError> {
        let (nonce, contents) = sealed.split_first_chunk().ok_or(TokenError::DamagedBundle)?;
        let mut contents = contents.to_vec();
        let opened = self.key().open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::empty(), &mut contents);
        opened.ok().and_then(|plain| InvitationBundle::decode(&*plain).ok()).ok_or(TokenError::DamagedBundle)
    }

    fn key(&self) -> LessSafeKey {
        let key = blake3::derive_key("cairn invitation bundle 1", &self.secret);
        LessSafeKey::new(UnboundKey::new(&CHACHA20_POLY1305, &key).expect("the key has 32 bytes"))
    }

    fn decode(encoded: &str) -> Option<Self> {
        let bytes = STANDARD_NO_PAD.decode_to_vec(encoded).ok()?;
        let (body, _) = bytes.split_last_chunk().filter(|(body, sum)| checksum(body) == **sum)?;
        let (secret, rest) = body.split_first_chunk()?;
        let (authority, rest) = rest.split_first_chunk()?;
        let (kind, masters) = rest.split_first()?;
        let masters = crate::values::addresses(str::from_utf8(masters).ok()?).ok()?;
        Some(Self { is_for_host: *kind == 1, masters, authority: AuthorityPin(*authority), secret: *secret })
    }
}

fn checksum(body: &[u8]) -> [u8; CHECKSUM_BYTES] {
    *blake3::hash(body).as_bytes().first_chunk().expect("a hash has 32 bytes")
}

impl FromStr for InvitationToken {
    type Err = TokenError;

    fn from_str(text: &str) -> Result<Self, TokenError> {
        Self::decode(text.trim().strip_prefix(PREFIX).ok_or(TokenError::NotAToken)?).ok_or(TokenError::Altered)
    }
}

impl fmt::Debug for InvitationToken {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("InvitationToken").field("masters", &self.masters).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::{InvitationBundle, InvitationToken, PREFIX, TokenError};
    use crate::security::{Authority, redact};

    fn token() -> InvitationToken {
        let masters = vec!["10.0.0.1:7001".to_owned(), "[fd00::2]:7001".to_owned()];
        InvitationToken::generate(true, masters, Authority::create().unwrap().certificate())
    }

    #[test]
    fn every_changed_or_missing_character_of_a_token_is_noticed() {
        let (token, parse) = (token(), str::parse::<InvitationToken>);
        let word = token.reveal();
        assert_eq!(parse(&format!(" {word}\r\n")), Ok(token));
        assert_eq!(redact(&word), "<hidden>");
        for at in PREFIX.len()..word.len() {
            let other = if word.as_bytes()[at] == b'A' { 'B' } else { 'A' };
            assert_eq!(parse(&format!("{}{other}{}", &word[..at], &word[at + 1..])), Err(TokenError::Altered));
            assert_eq!(parse(&word[..at]), Err(TokenError::Altered));
        }
        assert_eq!(parse("TOKEN"), Err(TokenError::NotAToken));
    }

    #[test]
    fn only_its_token_opens_a_bundle() {
        let (own, bundle) = (token(), InvitationBundle { client: "private".to_owned(), ..Default::default() });
        let sealed = own.seal(&bundle);
        assert!(!sealed.windows(7).any(|part| part == b"private"));
        assert_eq!((own.open(&sealed), token().open(&sealed)), (Ok(bundle), Err(TokenError::DamagedBundle)));
    }
}
