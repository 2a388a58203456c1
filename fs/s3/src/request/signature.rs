//! Refuses requests whose signature does not cover all that they ask for.
//!
//! `s3s` 0.14 obeys every header, so anyone could turn a presigned PUT into a copy by adding `x-amz-copy-source`.

use chrono::DateTime;
use http::header::{AUTHORIZATION, DATE};
use http::{HeaderMap, HeaderName, HeaderValue};
use s3s::dto::{Range, Timestamp, TimestampFormat};
use s3s::region::Region;
use s3s::{S3Result, s3_error};

use super::query::Parameters;
use crate::model::stored_headers::METADATA_PREFIX;

/// Headers that some clients do not list as signed. The first is always part of the signed text, and the others only
/// describe how the body is sent and checked.
const EXEMPT_HEADERS: [&str; 5] =
    [AMZ_DATE, "x-amz-content-sha256", "x-amz-decoded-content-length", "x-amz-trailer", "x-amz-checksum-algorithm"];
const AMZ_DATE: &str = "x-amz-date";
/// The parameter of a presigned URL of signature version 2. boto3 creates those by default.
const VERSION_2_SIGNATURE: &str = "Signature";
/// Maximum lifetime of a presigned URL of signature version 4, as in S3.
const PRESIGNED_LIMIT_SECONDS: u64 = 7 * 24 * 3600;

/// Returns whether a request is signed for a region that `s3s` refuses, such as the default `US` of s3cmd.
pub(crate) fn has_invalid_region(headers: &HeaderMap) -> bool {
    let region = || headers.get(AUTHORIZATION)?.to_str().ok()?.split_once("Credential=")?.1.split('/').nth(2);
    region().is_some_and(|region| !region.is_empty() && Region::new(region.into()).is_err())
}

/// Removes the unsigned ranges and dates that HTTP tells a server to ignore. `s3s` would refuse the request.
pub(crate) fn remove_ignored_headers(headers: &mut HeaderMap, parameters: &Parameters) {
    let Ok(signed) = signed_headers(headers, parameters).map(|signed| signed.unwrap_or_default().to_owned()) else {
        return;
    };
    for name in ["range", "if-modified-since", "if-unmodified-since"] {
        let Some(text) = headers.get(name).map(|value| value.to_str().unwrap_or_default()) else { continue };
        let is_valid = Range::parse(text).is_ok() || Timestamp::parse(TimestampFormat::HttpDate, text).is_ok();
        if !is_valid && !signed.split(';').any(|one| one == name) {
            headers.remove(name);
        }
    }
}

/// Derives `x-amz-date` from `Date`. A signature may use either header, but `s3s` reads only the first.
pub(crate) fn add_signing_time(headers: &mut HeaderMap) {
    if headers.contains_key(AUTHORIZATION)
        && !headers.contains_key(AMZ_DATE)
        && let Some(date) = headers.get(DATE).and_then(|date| DateTime::parse_from_rfc2822(date.to_str().ok()?).ok())
        && let Ok(time) = date.to_utc().format("%Y%m%dT%H%M%SZ").to_string().try_into()
    {
        headers.insert(AMZ_DATE, time);
    }
}

/// Fails unless the signature, which `s3s` has verified, covers every `x-amz-*` header.
pub(crate) fn check_signed_headers(headers: &HeaderMap, parameters: &Parameters) -> S3Result {
    let signed = signed_headers(headers, parameters)?;
    for (name, value) in headers.iter().filter(|(name, _)| name.as_str().starts_with("x-amz-")) {
        // `s3s` omits such a header when it computes the signature.
        if std::str::from_utf8(value.as_bytes()).is_err() {
            return Err(s3_error!(InvalidArgument, "the value of the header {name} is not UTF-8"));
        }
        let is_signed = signed.is_none_or(|signed| signed.split(';').any(|one| one == name.as_str()));
        if !is_signed && !EXEMPT_HEADERS.contains(&name.as_str()) {
            return Err(s3_error!(AccessDenied, "the signature does not cover the header {name}"));
        }
    }
    Ok(())
}

/// Returns the list of signed headers, or `None` if the signature covers all `x-amz-*` headers.
fn signed_headers<'a>(headers: &'a HeaderMap, parameters: &'a Parameters) -> S3Result<Option<&'a str>> {
    let has = |name| parameters.get(name).is_some();
    let lifetime = parameters.get("X-Amz-Expires").and_then(|seconds| seconds.parse::<u64>().ok());
    match (headers.get(AUTHORIZATION), has(VERSION_2_SIGNATURE), has("X-Amz-Signature")) {
        (None, true, false) if headers.get("x-amz-content-sha256").is_some_and(|hash| hash != "UNSIGNED-PAYLOAD") => {
            Err(s3_error!(NotImplemented, "x-amz-content-sha256 needs signature version 4"))
        }
        (None, true, false) => Ok(None),
        (None, false, true) if lifetime.is_some_and(|seconds| seconds > PRESIGNED_LIMIT_SECONDS) => {
            Err(s3_error!(AccessDenied, "X-Amz-Expires may be at most {PRESIGNED_LIMIT_SECONDS} seconds"))
        }
        (None, false, true) => Ok(Some(parameters.get("X-Amz-SignedHeaders").unwrap_or_default())),
        (Some(value), false, false) => {
            // `s3s` does not check the time of a version 2 header, so such a request could be replayed forever.
            let fields = value.to_str().ok().and_then(|value| value.strip_prefix("AWS4-HMAC-SHA256 "));
            let fields =
                fields.ok_or_else(|| s3_error!(NotImplemented, "sign the request with signature version 4"))?;
            match fields.split("SignedHeaders=").collect::<Vec<_>>()[..] {
                [_, rest] => Ok(rest.split(',').next()),
                _ => Err(s3_error!(AuthorizationHeaderMalformed, "the header must have one list of signed headers")),
            }
        }
        _ => Err(s3_error!(InvalidArgument, "the request must have exactly one signature")),
    }
}

/// Returns `headers` with the user metadata that some SDKs move into the query of a presigned URL.
pub(crate) fn with_signed_metadata(mut headers: HeaderMap, parameters: &Parameters) -> S3Result<HeaderMap> {
    // Version 2 does not sign these parameters.
    if parameters.get(VERSION_2_SIGNATURE).is_some() {
        return Ok(headers);
    }
    for (name, value) in parameters.iter().filter(|(name, _)| name.to_ascii_lowercase().starts_with(METADATA_PREFIX)) {
        let header = HeaderName::try_from(name).ok().zip(HeaderValue::from_bytes(value.as_bytes()).ok());
        let (name, value) = header.ok_or_else(|| s3_error!(InvalidArgument, "{name:?} is not a valid header"))?;
        headers.insert(name, value);
    }
    Ok(headers)
}

#[cfg(test)]
mod tests {
    use http::{HeaderMap, HeaderValue};

    use super::{Parameters, add_signing_time, check_signed_headers, has_invalid_region, remove_ignored_headers};

    fn code(uri: &str, authorization: Option<&str>, added: &'static str, value: &[u8]) -> Option<String> {
        let mut headers = HeaderMap::new();
        headers.insert(added, HeaderValue::from_bytes(value).unwrap());
        headers.extend(authorization.map(|value| (http::header::AUTHORIZATION, value.parse().unwrap())));
        let checked = check_signed_headers(&headers, &Parameters::of(&uri.parse().unwrap()));
        checked.err().map(|error| error.code().as_str().to_owned())
    }

    #[test]
    fn an_added_header_is_refused() {
        let header = Some("AWS4-HMAC-SHA256 Credential=a, SignedHeaders=host;x-amz-meta-a, Signature=b");
        let presigned = "/b/k?X-Amz-Signature=b&X-Amz-SignedHeaders=host%3Bx-amz-meta-a";
        for (uri, authorization) in [("/b/k", header), (presigned, None)] {
            assert_eq!(code(uri, authorization, "x-amz-meta-a", b"1"), None);
            assert_eq!(code(uri, authorization, "x-amz-content-sha256", b"1"), None);
            assert_eq!(code(uri, authorization, "x-amz-copy-source", b"b/secret").unwrap(), "AccessDenied");
            assert_eq!(code(uri, authorization, "x-amz-meta-a", b"\xff").unwrap(), "InvalidArgument");
        }
    }

    #[test]
    fn the_date_header_can_give_the_signing_time() {
        let sent = [("authorization", "AWS4-HMAC-SHA256"), ("date", "Sun, 27 Dec 2026 05:11:06 -0000")];
        let mut headers: HeaderMap =
            sent.iter().map(|(name, text)| (name.parse().unwrap(), text.parse().unwrap())).collect();
        add_signing_time(&mut headers);
        assert_eq!(headers["x-amz-date"], "20261227T051106Z");
    }

    #[test]
    fn a_presigned_url_lasts_at_most_a_week() {
        let lasting = |seconds| code(&format!("/b/k?X-Amz-Signature=b&X-Amz-Expires={seconds}"), None, "host", b"a");
        assert_eq!([lasting(604_800), lasting(604_801)], [None, Some("AccessDenied".to_owned())]);
    }

    #[test]
    fn only_unsigned_invalid_ranges_are_removed() {
        let is_kept = |signed, range: &str| {
            let mut headers = HeaderMap::from_iter([(http::header::RANGE, range.parse().unwrap())]);
            let uri = format!("/b/k?X-Amz-Signature=b&X-Amz-SignedHeaders={signed}").parse().unwrap();
            remove_ignored_headers(&mut headers, &Parameters::of(&uri));
            !headers.is_empty()
        };
        assert!(is_kept("host", "bytes=0-1") && is_kept("range", "bytes=0-1,3-4") && !is_kept("host", "bytes=0-1,3-4"));
    }

    #[test]
    fn the_default_region_of_s3cmd_is_recognized() {
        let is_invalid = |region| {
            let value = format!("AWS4-HMAC-SHA256 Credential=a/20260101/{region}/s3/aws4_request,SignedHeaders=host");
            has_invalid_region(&HeaderMap::from_iter([(http::header::AUTHORIZATION, value.parse().unwrap())]))
        };
        assert!(is_invalid("US") && !is_invalid("eu-west-1") && !is_invalid(""));
    }

    #[test]
    fn a_second_list_of_signed_headers_is_refused() {
        let forged = "SignedHeaders=x-amz-copy-source, Credential=a, SignedHeaders=host, Signature=b";
        for authorization in [forged.to_owned(), format!("AWS4-HMAC-SHA256 {forged}")] {
            assert!(code("/b/k", Some(&authorization), "x-amz-copy-source", b"b/secret").is_some());
        }
        let header = Some("AWS4-HMAC-SHA256 Credential=a, SignedHeaders=x-amz-copy-source, Signature=b");
        assert!(code("/b/k?X-Amz-Signature=b&X-Amz-SignedHeaders=host", header, "x-amz-copy-source", b"b/s").is_some());
    }
}
