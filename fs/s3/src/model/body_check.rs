//! Verifies a request's body against its `Content-MD5` and `x-amz-checksum-*` values.

use base64_simd::STANDARD;
use cairn_client::ETag;
use http::HeaderMap;
use s3s::{S3Result, s3_error};

use super::checksum::{Algorithm, Checksum, Hasher};
use super::md5::Md5;

/// The hashes of a body or of a copied range.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Hashes {
    pub etag: ETag,
    pub checksum: Option<Checksum>,
    pub fingerprint: Option<blake3::Hash>,
}

/// The source of the checksum that a body must have.
enum Claim {
    None,
    Header(String),
    Trailer,
}

/// Hashes a body, and compares the results with the client's claims.
pub(crate) struct BodyCheck {
    md5: Md5,
    claimed_md5: Option<Vec<u8>>,
    hasher: Option<Hasher>,
    claim: Claim,
    fingerprint: Option<Box<blake3::Hasher>>,
}

impl BodyCheck {
    /// Returns a check without claims, which only computes the hashes.
    pub(crate) fn hashing(algorithm: Option<Algorithm>) -> Self {
        let hasher = algorithm.map(Hasher::new);
        Self { md5: Md5::new(), claimed_md5: None, hasher, claim: Claim::None, fingerprint: None }
    }

    /// Also computes a hash that identifies the body. Different bodies can have the same MD5.
    pub(crate) fn add_fingerprint(&mut self) {
        self.fingerprint = Some(Box::default());
    }

    /// Reads the claims in `headers`. If `required` is set, that checksum is computed and no other may be claimed.
    pub(crate) fn new(headers: &HeaderMap, required: Option<Algorithm>) -> S3Result<Self> {
        let text = |name| headers.get(name).map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned());
        let mut claims: Vec<_> =
            Algorithm::ALL.into_iter().filter_map(|one| Some((one, Claim::Header(text(one.header())?)))).collect();
        if let Some(name) = text("x-amz-trailer") {
            let named = Algorithm::ALL.into_iter().find(|one| one.header().eq_ignore_ascii_case(name.trim()));
            let named = named.ok_or_else(|| s3_error!(NotImplemented, "the trailer {name:?} is not supported"))?;
            claims.push((named, Claim::Trailer));
        }
        if claims.len() > 1 {
            return Err(s3_error!(InvalidRequest, "the request has more than one x-amz-checksum-* value"));
        }
        let (claimed, claim) = claims.pop().map_or((None, Claim::None), |(one, claim)| (Some(one), claim));
        if let Some((required, claimed)) = required.zip(claimed).filter(|(required, claimed)| required != claimed) {
            let (required, claimed) = (required.name(), claimed.name());
            return Err(s3_error!(InvalidRequest, "the upload uses the checksum {required}, but the part {claimed}"));
        }
        let wanted = text("x-amz-sdk-checksum-algorithm").map(|name| Algorithm::parse(&name)).transpose()?;
        let decode_md5 = |text: String| {
            let decoded = STANDARD.decode_to_vec(text).ok().filter(|decoded| decoded.len() == 16);
            decoded.ok_or_else(|| s3_error!(InvalidDigest, "Content-MD5 must be 16 bytes in base64"))
        };
        let claimed_md5 = text("content-md5").map(decode_md5).transpose()?;
        Ok(Self { claimed_md5, claim, ..Self::hashing(required.or(claimed).or(wanted)) })
    }

    pub(crate) fn update(&mut self, bytes: &[u8]) {
        self.md5.update(bytes);
        if let Some(fingerprint) = &mut self.fingerprint {
            fingerprint.update(bytes);
        }
        if let Some(hasher) = &mut self.hasher {
            hasher.update(bytes);
        }
    }

    /// Returns the hashes of the body, or fails if a claim does not hold.
    pub(crate) fn finish(self, trailers: Option<&HeaderMap>) -> S3Result<Hashes> {
        let (hash, checksum) = (self.md5.finalize(), self.hasher.map(Hasher::finish));
        if self.claimed_md5.is_some_and(|claimed| claimed != hash) {
            return Err(s3_error!(BadDigest, "the body does not match Content-MD5"));
        }
        if let Some(checksum) = &checksum {
            let name = checksum.algorithm.header();
            let claimed = match &self.claim {
                Claim::None => None,
                Claim::Header(claimed) => Some(claimed.as_str()),
                Claim::Trailer => {
                    let claimed = trailers.and_then(|trailers| trailers.get(name)?.to_str().ok());
                    Some(claimed.ok_or_else(|| s3_error!(IncompleteBody, "the body lacks the trailer {name}"))?)
                }
            };
            if claimed.is_some_and(|claimed| !checksum.matches(claimed)) {
                return Err(s3_error!(BadDigest, "the body does not match {name}"));
            }
        }
        let fingerprint = self.fingerprint.as_deref().map(blake3::Hasher::finalize);
        Ok(Hashes { etag: ETag { hash, parts: 0 }, checksum, fingerprint })
    }
}

#[cfg(test)]
mod tests {
    use http::HeaderMap;

    use super::BodyCheck;

    fn headers(pairs: &[(&'static str, &str)]) -> HeaderMap {
        pairs.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect()
    }

    fn outcome(sent: &[(&'static str, &str)], trailers: &[(&'static str, &str)]) -> String {
        let hashes = BodyCheck::new(&headers(sent), None).and_then(|mut check| {
            check.update(b"123456789");
            check.finish(Some(&headers(trailers)))
        });
        hashes.map_or_else(|error| error.code().as_str().to_owned(), |hashes| hashes.etag.to_string())
    }

    #[test]
    fn every_claim_is_verified() {
        let (crc, etag) = ("x-amz-checksum-crc32", "25f9e794323b453885f5181f1b624d0b");
        assert_eq!(outcome(&[(crc, "y/Q5Jg=="), ("content-md5", "JfnnlDI7RTiF9RgfG2JNCw==")], &[]), etag);
        assert_eq!(outcome(&[("x-amz-trailer", crc)], &[(crc, "y/Q5Jg==")]), etag);
        assert_eq!(outcome(&[(crc, "AAAAAA==")], &[]), "BadDigest");
        assert_eq!(outcome(&[("x-amz-trailer", crc)], &[(crc, "AAAAAA==")]), "BadDigest");
        assert_eq!(outcome(&[("x-amz-trailer", crc)], &[]), "IncompleteBody");
        assert_eq!(outcome(&[("content-md5", "AAAAAAAAAAAAAAAAAAAAAA==")], &[]), "BadDigest");
        assert_eq!(outcome(&[("content-md5", "AAAA")], &[]), "InvalidDigest");
    }
}
