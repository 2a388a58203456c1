//! The cryptography of signatures.

use base64_simd::STANDARD;
use hex_simd::AsciiCase;
use ring::{digest, hmac};
use s3s::auth::SecretKey;
use s3s::{S3Result, s3_error};

/// The name of signature version 4.
pub(crate) const ALGORITHM: &str = "AWS4-HMAC-SHA256";

/// The access key that a signature names.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Credential<'a> {
    pub id: &'a str,
    /// `<date>/<region>/s3/aws4_request`, or `None` in signature version 2.
    pub scope: Option<&'a str>,
}

impl<'a> Credential<'a> {
    /// Parses `<id>/<scope>`. Any region is valid.
    pub(crate) fn parse(text: &'a str) -> Option<Self> {
        let id = text.strip_suffix("/s3/aws4_request")?.rsplitn(3, '/').nth(2)?;
        Some(Self { id, scope: Some(&text[id.len() + 1..]) })
    }
}

#[derive(Debug)]
pub(crate) struct SigningKey(hmac::Key);

impl SigningKey {
    pub(crate) fn new(credential: Credential<'_>, secret: &SecretKey) -> Self {
        let Some(scope) = credential.scope else {
            return Self(hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, secret.expose().as_bytes()));
        };
        let key = |bytes: &[u8]| hmac::Key::new(hmac::HMAC_SHA256, bytes);
        let first = key(format!("AWS4{}", secret.expose()).as_bytes());
        Self(scope.split('/').fold(first, |last, step| key(hmac::sign(&last, step.as_bytes()).as_ref())))
    }

    /// Fails unless `signature` is that of one of `texts`. Compares in constant time.
    pub(crate) fn verify(&self, texts: impl IntoIterator<Item: AsRef<[u8]>>, signature: &str) -> S3Result {
        let tag = if self.0.algorithm() == hmac::HMAC_SHA256 {
            hex_simd::decode_to_vec(signature).ok()
        } else {
            STANDARD.decode_to_vec(signature).ok()
        };
        if tag.is_some_and(|tag| texts.into_iter().any(|text| hmac::verify(&self.0, text.as_ref(), &tag).is_ok())) {
            return Ok(());
        }
        Err(s3_error!(
            SignatureDoesNotMatch,
            "the signature is wrong; check the secret, and that no proxy changes signed headers"
        ))
    }
}

/// The signatures of an aws-chunked body, each of which covers the one before.
#[derive(Debug)]
pub(super) struct SignatureChain {
    pub key: SigningKey,
    /// The time and the scope of the request's signature, on two lines.
    pub context: String,
    pub previous: String,
}

impl SignatureChain {
    /// Verifies the signature of the next `PAYLOAD` or `TRAILER`.
    pub(super) fn verify(&mut self, kind: &str, hashes: &str, signature: &str) -> S3Result {
        let text = format!("{ALGORITHM}-{kind}\n{}\n{}\n{hashes}", self.context, self.previous);
        signature.clone_into(&mut self.previous);
        let wrong = |_| s3_error!(SignatureDoesNotMatch, "a chunk of the body does not match its signature");
        self.key.verify([text], signature).map_err(wrong)
    }
}

pub(super) fn hex(digest: digest::Digest) -> String {
    hex_simd::encode_to_string(digest, AsciiCase::Lower)
}

pub(super) fn sha256(bytes: &[u8]) -> String {
    hex(digest::digest(&digest::SHA256, bytes))
}
