//! The signature of a request: version 4 in a header or in the query, or version 2 in the query.

use chrono::{DateTime, NaiveDateTime, TimeDelta, Utc};
use http::header::AUTHORIZATION;
use http::{HeaderMap, HeaderName};
use percent_encoding::percent_decode_str;
use s3s::auth::SecretKey;
use s3s::{S3Error, S3Result, s3_error};

use super::body::{DECODED_LENGTH, Encoding, PAYLOAD_HASH, UNSIGNED_PAYLOAD};
use super::features::is_ignored;
use super::head::Head;
use super::query::{encode_component, encode_path};
use super::signing_key::{ALGORITHM, Credential, SignatureChain, SigningKey, sha256};

/// Headers that some clients do not list as signed. They only describe how the body is checked.
const EXEMPT_HEADERS: [&str; 2] = ["x-amz-trailer", "x-amz-checksum-algorithm"];
/// The parameters that version 2 signs, beside `response-*`. They include all that select an operation.
const VERSION_2_PARAMETERS: &str = "accelerate acl analytics attributes cors delete encryption intelligent-tiering \
    inventory legal-hold lifecycle location logging metadataTable metrics notification object-lock ownershipControls \
    partNumber policy policyStatus publicAccessBlock replication requestPayment restore retention select select-type \
    session storageClass tagging torrent uploadId uploads versionId versioning versions website";
/// Maximum lifetime of a presigned URL of version 4, as in S3.
const PRESIGNED_LIMIT_SECONDS: i64 = 7 * 24 * 3600;
/// Maximum difference between the clocks of a client and the gateway, as in S3.
const SKEW_LIMIT: TimeDelta = TimeDelta::minutes(15);
/// The message for an expired presigned URL. Clients match this text.
pub(crate) const EXPIRED_LINK: &str = "Request has expired";
const TIME_FORMAT: &str = "%Y%m%dT%H%M%SZ";

/// A signature that has not expired, and is not verified yet.
#[derive(Debug)]
pub(crate) struct Signature<'a> {
    pub credential: Credential<'a>,
    head: &'a Head,
    value: &'a str,
    version: Version<'a>,
}

#[derive(Debug, Clone, Copy)]
enum Version<'a> {
    Two { expires: &'a str },
    Four { time: DateTime<Utc>, signed_headers: &'a str, payload: &'a str },
}

impl<'a> Signature<'a> {
    /// Returns the signature of a request, or `None` if the request is anonymous.
    pub(crate) fn of(head: &'a Head, now: DateTime<Utc>) -> S3Result<Option<Self>> {
        let has_header = head.headers.get(AUTHORIZATION).is_some_and(|value| !value.is_empty());
        match (has_header, head.parameters.get("X-Amz-Signature"), head.parameters.get("Signature")) {
            (false, None, None) => Ok(None),
            (true, None, None) => Self::in_header(head, now).map(Some),
            (false, Some(value), None) => Self::in_query(head, value, now).map(Some),
            (false, None, Some(value)) => Self::of_version_2(head, value, now).map(Some),
            _ => Err(s3_error!(InvalidArgument, "the request may have only one signature")),
        }
    }

    fn in_header(head: &'a Head, now: DateTime<Utc>) -> S3Result<Self> {
        let invalid = |name| s3_error!(AuthorizationHeaderMalformed, "the Authorization header needs a valid {name}");
        let fields = match head.text("authorization").and_then(|value| value.split_once(' ')) {
            Some((ALGORITHM, fields)) => fields,
            Some(("AWS", _)) => return Err(s3_error!(NotImplemented, "sign the request with signature version 4")),
            _ => return Err(invalid("algorithm")),
        };
        let field = |name| {
            let found = fields.split(',').find_map(|field| field.trim().strip_prefix(name)?.strip_prefix('='));
            found.ok_or_else(|| invalid(name))
        };
        let date = || Some(DateTime::parse_from_rfc2822(head.text("date")?).ok()?.to_utc());
        let time = head.text("x-amz-date").map_or_else(date, parse_time);
        let time = time.ok_or_else(|| s3_error!(AccessDenied, "the request needs a valid x-amz-date or Date"))?;
        if (now - time).abs() > SKEW_LIMIT {
            return Err(skewed());
        }
        let payload = head.text(PAYLOAD_HASH);
        let payload = payload.ok_or_else(|| s3_error!(InvalidRequest, "the request needs {PAYLOAD_HASH}"))?;
        let credential = Credential::parse(field("Credential")?).ok_or_else(|| invalid("Credential"))?;
        let version = Version::Four { time, signed_headers: field("SignedHeaders")?, payload };
        Ok(Self { credential, head, value: field("Signature")?, version })
    }

    fn in_query(head: &'a Head, value: &'a str, now: DateTime<Utc>) -> S3Result<Self> {
        parameter(head, "X-Amz-Algorithm", |name| (name == ALGORITHM).then_some(()))?;
        let time = parameter(head, "X-Amz-Date", parse_time)?;
        let seconds = parameter(head, "X-Amz-Expires", |text| text.parse::<i64>().ok())?;
        if seconds > PRESIGNED_LIMIT_SECONDS {
            return Err(s3_error!(AccessDenied, "X-Amz-Expires may be at most {PRESIGNED_LIMIT_SECONDS} seconds"));
        }
        if time - now > SKEW_LIMIT {
            return Err(skewed());
        }
        check_expiry(time.timestamp().saturating_add(seconds), now)?;
        let signed_headers = parameter(head, "X-Amz-SignedHeaders", Some)?;
        let version = Version::Four { time, signed_headers, payload: UNSIGNED_PAYLOAD };
        Ok(Self { credential: parameter(head, "X-Amz-Credential", Credential::parse)?, head, value, version })
    }

    fn of_version_2(head: &'a Head, value: &'a str, now: DateTime<Utc>) -> S3Result<Self> {
        let (expires, end) = parameter(head, "Expires", |text| Some((text, text.parse().ok()?)))?;
        check_expiry(end, now)?;
        let credential = Credential { id: parameter(head, "AWSAccessKeyId", Some)?, scope: None };
        Ok(Self { credential, head, value, version: Version::Two { expires } })
    }

    /// Fails unless the signature is right and covers every `x-amz-*` header that has an effect. Returns the
    /// encoding of the body.
    pub(crate) fn verify(&self, secret: &SecretKey) -> S3Result<Encoding> {
        let (head, key) = (self.head, SigningKey::new(self.credential, secret));
        let (time, signed_headers, payload) = match self.version {
            Version::Four { time, signed_headers, payload } => (time, signed_headers, payload),
            Version::Two { expires } => {
                let headers = head.all_headers()?;
                // An ignored header may come from the client, which signs it, or from a proxy.
                let texts = [true, false].map(|with_ignored| version_2_text(head, &headers, expires, with_ignored));
                key.verify(texts, &percent_decode_str(self.value).decode_utf8_lossy())?;
                return Encoding::new(head, None, false);
            }
        };
        let scope = self.credential.scope.unwrap_or_default();
        if !scope.starts_with(&time.format("%Y%m%d/").to_string()) {
            return Err(s3_error!(SignatureDoesNotMatch, "the credential must have the date of the request"));
        }
        let context = format!("{}\n{scope}", time.format(TIME_FORMAT));
        let mut names: Vec<&str> = signed_headers.split(';').collect();
        names.sort_unstable();
        names.dedup();
        let texts = canonical_requests(head, &names, payload);
        key.verify(texts.map(|request| format!("{ALGORITHM}\n{context}\n{}", sha256(&request))), self.value)?;
        for (name, value) in head.headers.iter().map(|(name, value)| (name.as_str(), value.as_bytes())) {
            let is_exempt = !name.starts_with("x-amz-") || EXEMPT_HEADERS.contains(&name) || is_ignored(name, value);
            if !is_exempt && !names.contains(&name) {
                return Err(s3_error!(AccessDenied, "the signature does not cover the header {name}"));
            }
        }
        // Chunks could otherwise carry another length than the signed one.
        let chain =
            (payload != UNSIGNED_PAYLOAD).then(|| SignatureChain { key, context, previous: self.value.to_owned() });
        Encoding::new(head, chain, names.contains(&DECODED_LENGTH))
    }
}

fn parameter<'a, T>(head: &'a Head, name: &str, parse: impl FnOnce(&'a str) -> Option<T>) -> S3Result<T> {
    let value = head.parameters.get(name).and_then(parse);
    value.ok_or_else(|| s3_error!(AuthorizationQueryParametersError, "a presigned URL needs a valid {name}"))
}

fn parse_time(text: &str) -> Option<DateTime<Utc>> {
    Some(NaiveDateTime::parse_from_str(text, TIME_FORMAT).ok()?.and_utc())
}

fn skewed() -> S3Error {
    s3_error!(RequestTimeTooSkewed, "the request's time is over 15 minutes off; check the client's clock")
}

fn check_expiry(end_seconds: i64, now: DateTime<Utc>) -> S3Result {
    if now.timestamp() < end_seconds { Ok(()) } else { Err(s3_error!(AccessDenied, "{EXPIRED_LINK}")) }
}

/// Returns the texts that a client may have signed. Some sign the path as they send it, and they disagree on whether
/// white space outside ASCII is collapsed.
fn canonical_requests(head: &Head, names: &[&str], payload: &str) -> impl Iterator<Item = Vec<u8>> {
    let parameters = head.parameters.iter().filter(|(name, _)| *name != "X-Amz-Signature");
    let mut pairs: Vec<_> = parameters.map(|(name, value)| [name, value].map(encode_component)).collect();
    pairs.sort_unstable();
    let query = pairs.iter().map(|pair| pair.join("=")).collect::<Vec<_>>().join("&");
    [(false, true), (true, true), (false, false), (true, false)].into_iter().map(move |(is_raw, is_unicode)| {
        let path = if is_raw { head.uri.path().to_owned() } else { encode_path(&head.decoded_path) };
        let mut text = format!("{}\n{path}\n{query}\n", head.method).into_bytes();
        for name in names {
            let mut values = joined_values(&head.headers, name, |value| collapse_spaces(value, is_unicode));
            // A proxy handles and removes this header, which has only one valid value.
            if *name == "expect" && !head.headers.contains_key(*name) {
                values = b"100-continue".to_vec();
            }
            text.extend([name.as_bytes(), b":", &values, b"\n"].concat());
        }
        text.extend(format!("\n{}\n{payload}", names.join(";")).bytes());
        text
    })
}

fn collapse_spaces(value: &[u8], is_unicode: bool) -> Vec<u8> {
    let words: Vec<&[u8]> = match std::str::from_utf8(value) {
        Ok(text) if is_unicode => text.split_whitespace().map(str::as_bytes).collect(),
        _ => value.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty()).collect(),
    };
    words.join(&b' ')
}

fn joined_values(headers: &HeaderMap, name: &str, convert: impl Fn(&[u8]) -> Vec<u8>) -> Vec<u8> {
    headers.get_all(name).iter().map(|value| convert(value.as_bytes())).collect::<Vec<_>>().join(&b',')
}

fn version_2_text(head: &Head, headers: &HeaderMap, expires: &str, with_ignored: bool) -> Vec<u8> {
    let values = |name| joined_values(headers, name, |value| value.trim_ascii().to_vec());
    let mut lines = vec![head.method.as_str().into(), values("content-md5"), values("content-type"), expires.into()];
    let mut names: Vec<_> = headers.keys().map(HeaderName::as_str).filter(|name| name.starts_with("x-amz-")).collect();
    names.retain(|name| with_ignored || !is_ignored(name, &values(name)));
    names.sort_unstable();
    lines.extend(names.into_iter().map(|name| [name.as_bytes(), b":", &values(name)].concat()));
    let is_signed =
        |name: &str| name.starts_with("response-") || VERSION_2_PARAMETERS.split(' ').any(|one| one == name);
    let mut parameters: Vec<_> = head.parameters.iter().filter(|(name, _)| is_signed(name)).collect();
    parameters.sort_by_key(|(name, _)| *name);
    let mut resource = head.full_path.clone();
    for (index, (name, value)) in parameters.into_iter().enumerate() {
        resource.extend([if index == 0 { "?" } else { "&" }, name, if value.is_empty() { "" } else { "=" }, value]);
    }
    lines.push(resource.into());
    lines.join(&b'\n')
}

#[cfg(test)]
mod tests {
    use http::Request;

    use super::{Head, Signature, parse_time};

    /// The URL is the example in Amazon's description of signature version 4.
    const PRESIGNED: &str = "/test.txt?X-Amz-Algorithm=AWS4-HMAC-SHA256&X-Amz-Date=20130524T000000Z\
        &X-Amz-Credential=AKIAIOSFODNN7EXAMPLE%2F20130524%2Fus-east-1%2Fs3%2Faws4_request&X-Amz-Expires=86400\
        &X-Amz-SignedHeaders=host&X-Amz-Signature=aeeed9bbccd4d02ee5c0109b86d86835f995330da4c265957d157751f604d404";

    fn outcome(uri: &str, (name, value): (&str, &str), now: &str) -> String {
        let request = Request::get(uri).header("host", "examplebucket.s3.amazonaws.com").header(name, value);
        let head = Head::new(request.body(()).unwrap().into_parts().0, &[]).unwrap();
        let signature = Signature::of(&head, parse_time(now).unwrap());
        let verified = signature.and_then(|it| it.unwrap().verify(&"wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY".into()));
        verified.map_or_else(|error| error.code().as_str().to_owned(), |_| "valid".to_owned())
    }

    #[test]
    fn only_headers_without_effect_may_be_added() {
        for (header, expected) in [
            (("x-amz-cf-id", "1"), "valid"),
            (("x-amz-security-token", ""), "valid"),
            (("x-amz-copy-source", "b/secret"), "AccessDenied"),
            (("x-amz-acl", "public-read"), "AccessDenied"),
            (("x-amz-server-side-encryption", "AES256"), "AccessDenied"),
            (("x-amz-content-sha256", "STREAMING-UNSIGNED-PAYLOAD-TRAILER"), "NotImplemented"),
            (("authorization", "AWS4-HMAC-SHA256 SignedHeaders=x-amz-acl"), "InvalidArgument"),
        ] {
            assert_eq!(outcome(PRESIGNED, header, "20130524T000000Z"), expected, "{header:?}");
        }
    }

    #[test]
    fn a_presigned_url_lasts_as_signed_and_at_most_a_week() {
        for (seconds, now, expected) in [
            ("86400", "20130524T235959Z", "valid"),
            ("86400", "20130525T000000Z", "AccessDenied"),
            ("86400", "20130523T230000Z", "RequestTimeTooSkewed"),
            ("604800", "20130524T000000Z", "SignatureDoesNotMatch"),
            ("604801", "20130524T000000Z", "AccessDenied"),
        ] {
            assert_eq!(outcome(&PRESIGNED.replace("86400", seconds), ("a", "b"), now), expected, "{seconds} {now}");
        }
    }
}
