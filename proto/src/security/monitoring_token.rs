//! The token with which other machines read the daemons' metrics and the status page.
//!
//! It is the authority's signature of an expiry, so each daemon verifies it alone, also while no master is elected.
//! HTTP is not encrypted, so the token grants nothing else.

use std::fmt::Write;

use rcgen::{KeyPair, SigningKey};
use rustls::RootCertStore;
use webpki::RawPublicKeyEntity;

use super::ciphers::provider;

const PREFIX: &str = "cairn-monitoring-";

/// The reason why a daemon refuses a monitoring token.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum InvalidToken {
    /// The text has another form.
    #[error("the secret is not a monitoring token")]
    Malformed,
    /// No trusted authority has signed it.
    #[error("the monitoring token is incomplete, or from another cluster")]
    Untrusted,
    /// Its expiry has passed.
    #[error("the monitoring token has expired")]
    Expired,
}

/// Returns a token that is valid until `expires_at_ms`, or permanently if that is 0.
pub(super) fn issue(authority: &KeyPair, expires_at_ms: u64) -> Result<String, rcgen::Error> {
    // No certificate starts with this text, so the signature is valid for nothing else.
    let claim = format!("{PREFIX}{expires_at_ms}");
    Ok(authority.sign(claim.as_bytes())?.iter().fold(claim + "-", |mut token, byte| {
        write!(token, "{byte:02x}").expect("a string accepts all text");
        token
    }))
}

/// Fails unless one of the `authorities` has issued `token`, and it is valid at `now_ms`.
pub(super) fn verify(authorities: &RootCertStore, token: &str, now_ms: u64) -> Result<(), InvalidToken> {
    let (claim, hex) = token.rsplit_once('-').ok_or(InvalidToken::Malformed)?;
    let expiry = claim.strip_prefix(PREFIX).and_then(|expiry| expiry.parse::<u64>().ok());
    let expires_at_ms = expiry.ok_or(InvalidToken::Malformed)?;
    let bytes = (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(hex.get(at..at + 2)?, 16).ok());
    let signature: Vec<u8> = bytes.collect::<Option<_>>().ok_or(InvalidToken::Untrusted)?;
    let algorithms = provider().signature_verification_algorithms.all;
    let is_signed = authorities.roots.iter().map(webpki::spki_for_anchor).any(|public_key| {
        RawPublicKeyEntity::try_from(&public_key).is_ok_and(|authority| {
            algorithms.iter().any(|it| authority.verify_signature(*it, claim.as_bytes(), &signature).is_ok())
        })
    });
    match expires_at_ms {
        _ if !is_signed => Err(InvalidToken::Untrusted),
        1.. if expires_at_ms <= now_ms => Err(InvalidToken::Expired),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Authority, Credentials, Peer};
    use super::{InvalidToken, verify};

    #[test]
    fn token_needs_a_trusted_signature_of_its_expiry() {
        let (own, other) = (Authority::create().unwrap(), Authority::create().unwrap());
        let trusted = Credentials::parse(&own.issue(Peer::Node).unwrap()).unwrap().authorities();
        let token = own.issue_monitoring_token(1000).unwrap();
        assert_eq!(verify(&trusted, &token, 999), Ok(()));
        assert_eq!(verify(&trusted, &token, 1000), Err(InvalidToken::Expired));
        assert_eq!(verify(&trusted, &own.issue_monitoring_token(0).unwrap(), u64::MAX), Ok(()));
        let (extended, foreign) = (token.replace("-1000-", "-0-"), other.issue_monitoring_token(0).unwrap());
        for forged in [&extended, &foreign, &token[..token.len() - 1], "cairn-monitoring-0-", "cairn-monitoring-0-aéa"]
        {
            assert_eq!(verify(&trusted, forged, 0), Err(InvalidToken::Untrusted), "{forged}");
        }
        assert_eq!(verify(&trusted, "a-password", 0), Err(InvalidToken::Malformed));
    }
}
