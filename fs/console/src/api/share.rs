//! Share links: S3 URLs that are presigned with the user's secret. The gateway checks the user's rights at each use.

use std::ops::RangeInclusive;

use cairn_proto::records::{DELIMITER, Key, KeyEntry};
use chrono::{DateTime, Utc};
use hex_simd::AsciiCase;
use http::HeaderMap;
use http::header::HOST;
use http::uri::Authority;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use ring::{digest, hmac};
use serde::Deserialize;
use serde_json::json;

use super::buckets;
use crate::call::{Call, S3Address, Shared};
use crate::clock::{now_ms, time_of};
use crate::error::{Code, Result};
use crate::input;
use crate::points::At;
use crate::reply::{self, Reply};
use crate::token::hmac_key;

/// The lifetimes that S3 allows.
const EXPIRES_S: RangeInclusive<u64> = 1..=7 * 24 * 3600;
const ALGORITHM: &str = "AWS4-HMAC-SHA256";
/// The characters that a signature encodes in a parameter, and in a path.
const IN_QUERY: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
const IN_PATH: &AsciiSet = &IN_QUERY.remove(b'/');

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NewLink {
    key: String,
    expires_s: u64,
}

pub(crate) async fn create_link(Call { shared, headers, user, mut input, .. }: Call) -> Reply {
    let NewLink { key, expires_s } = input.document().await?;
    if !EXPIRES_S.contains(&expires_s) {
        return Err(Code::Invalid.because("a link can last from one second to seven days"));
    }
    let key = input::file_key(&key)?;
    let entry = *user.open(&key, &At::Now).await?.entry();
    if let Some(why) = obstacle(&shared, &key, &entry).await? {
        return Err(Code::Refused.because(why));
    }
    let (now_ms, origin, id) = (now_ms() / 1000 * 1000, s3_origin(&shared.s3, &headers)?, user.account.id.to_string());
    let link = Link { origin: &origin, region: &shared.s3.region, key: key.as_str(), now_ms, expires_s };
    Ok(reply::json(&json!({
        "url": link.sign(&id, &user.account.secret),
        "expires_at_ms": (now_ms + expires_s * 1000).min(user.account.key.expiry_ms().unwrap_or(u64::MAX)),
        "has_public_url": shared.s3.public_url.is_some(),
    })))
}

/// Returns the reason why no link can lead to a file that the user has opened, if there is one.
pub(super) async fn obstacle(shared: &Shared, key: &Key, entry: &KeyEntry) -> Result<Option<String>> {
    if !entry.attributes.is_regular() {
        return Ok(Some("only a regular file can be shared".to_owned()));
    }
    if key.as_str().split(DELIMITER).any(|name| [".", ".."].contains(&name)) {
        return Ok(Some("browsers remove . and .. from a link; rename the file first".to_owned()));
    }
    let why = match key.as_str().split_once(DELIMITER).map(|(top, _)| (top, buckets::marker(top))) {
        None => "this file is in none; move it into one".to_owned(),
        Some((top, Err(rule))) => format!("{top:?} cannot be one: {}; move the file into a bucket", rule.message),
        Some((_, Ok(marker))) if shared.lookups.has_bucket(&marker).await? => return Ok(None),
        Some((top, Ok(_))) => format!("{top:?} is not one yet; create a bucket of that name, which keeps its files"),
    };
    Ok(Some(format!("a link needs a bucket, and {why}")))
}

fn s3_origin(s3: &S3Address, headers: &HeaderMap) -> Result<String> {
    if let Some(url) = &s3.public_url {
        return Ok(url.clone());
    }
    let authority = headers.get(HOST).and_then(|host| Authority::try_from(host.as_bytes()).ok());
    let authority = authority.ok_or_else(|| Code::Invalid.because("the request has no Host; set public_url"))?;
    let (scheme, default_port) = if s3.is_https { ("https", 443) } else { ("http", 80) };
    let port = if s3.port == default_port { String::new() } else { format!(":{}", s3.port) };
    Ok(format!("{scheme}://{}{port}", authority.host().to_ascii_lowercase()))
}

struct Link<'a> {
    origin: &'a str,
    region: &'a str,
    key: &'a str,
    now_ms: u64,
    expires_s: u64,
}

impl Link<'_> {
    /// Returns the URL with a signature of version 4.
    fn sign(&self, id: &str, secret: &str) -> String {
        let Self { origin, region, key, now_ms, expires_s } = self;
        let time = DateTime::<Utc>::from(time_of(*now_ms)).format("%Y%m%dT%H%M%SZ").to_string();
        let scope = format!("{}/{region}/s3/aws4_request", &time[..8]);
        let query = format!(
            "X-Amz-Algorithm={ALGORITHM}&X-Amz-Credential={}&X-Amz-Date={time}&X-Amz-Expires={expires_s}\
             &X-Amz-SignedHeaders=host",
            utf8_percent_encode(&format!("{id}/{scope}"), IN_QUERY)
        );
        let (path, host) = (utf8_percent_encode(key, IN_PATH), origin.rsplit('/').next().unwrap_or_default());
        let request = format!("GET\n/{path}\n{query}\nhost:{host}\n\nhost\nUNSIGNED-PAYLOAD");
        let hash = hex_simd::encode_to_string(digest::digest(&digest::SHA256, request.as_bytes()), AsciiCase::Lower);
        let first = hmac_key(format!("AWS4{secret}").as_bytes());
        let signer = scope.split('/').fold(first, |last, step| hmac_key(hmac::sign(&last, step.as_bytes()).as_ref()));
        let signature = hmac::sign(&signer, format!("{ALGORITHM}\n{time}\n{scope}\n{hash}").as_bytes());
        format!("{origin}/{path}?{query}&X-Amz-Signature={}", hex_simd::encode_to_string(signature, AsciiCase::Lower))
    }
}
