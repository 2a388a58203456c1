//! Signature Version 4 in the `Authorization` header and in forms.

use std::fmt::Write;
use std::net::SocketAddr;
use std::time::SystemTime;

use ring::{digest, hmac};
use serde_json::json;

use super::request::Request;
use super::{PayloadSigning, S3Endpoint};

const ALGORITHM: &str = "AWS4-HMAC-SHA256";
/// Length of the date at the start of a timestamp such as `20130524T000000Z`.
const DATE_LENGTH: usize = 8;

#[derive(Debug)]
pub(super) struct Signer {
    endpoint: S3Endpoint,
    host: String,
    signing: PayloadSigning,
    /// The latest scope, which changes once a day, with its signing key.
    key: Option<(String, hmac::Key)>,
}

impl Signer {
    pub(super) fn new(endpoint: S3Endpoint, signing: PayloadSigning) -> Self {
        Self { host: endpoint.address.to_string(), endpoint, signing, key: None }
    }

    pub(super) fn address(&self) -> SocketAddr {
        self.endpoint.address
    }

    /// Returns the request line and the headers, signed with the current time.
    pub(super) fn head(&mut self, request: &Request) -> String {
        let time = humantime::format_rfc3339_seconds(SystemTime::now()).to_string();
        self.head_at(request, &time.replace(['-', ':'], ""))
    }

    fn head_at(&mut self, request: &Request, timestamp: &str) -> String {
        let payload = match self.signing {
            PayloadSigning::Signed => sha256(request.body),
            PayloadSigning::Unsigned => "UNSIGNED-PAYLOAD".to_owned(),
        };
        let mut headers = vec![("host", &*self.host), ("x-amz-content-sha256", &payload), ("x-amz-date", timestamp)];
        headers.extend(&request.headers);
        headers.sort_unstable();
        let (mut canonical_headers, mut sent_headers) = (String::new(), String::new());
        for (name, value) in &headers {
            writeln!(canonical_headers, "{name}:{value}").expect("writing to a String cannot fail");
            write!(sent_headers, "{name}: {value}\r\n").expect("writing to a String cannot fail");
        }
        let names = headers.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(";");
        let (method, path, query) = (request.method, request.encoded_path(), request.encoded_query());
        let canonical = format!("{method}\n{path}\n{query}\n{canonical_headers}\n{names}\n{payload}");
        let scope = format!("{}/{}/s3/aws4_request", &timestamp[..DATE_LENGTH], self.endpoint.region);
        let text = format!("{ALGORITHM}\n{timestamp}\n{scope}\n{}", sha256(canonical.as_bytes()));
        let signature = hex(hmac::sign(self.key_for(&scope), text.as_bytes()).as_ref());
        let (id, length) = (&self.endpoint.access_key_id, request.body.len());
        let separator = if query.is_empty() { "" } else { "?" };
        format!(
            "{method} {path}{separator}{query} HTTP/1.1\r\n{sent_headers}content-length: {length}\r\n\
             authorization: {ALGORITHM} Credential={id}/{scope}, SignedHeaders={names}, Signature={signature}\r\n\r\n"
        )
    }

    /// Returns `fields` with a signed policy that allows exactly their values.
    pub(super) fn form<'a>(&mut self, fields: &[(&'a str, &str)]) -> Vec<(&'a str, String)> {
        let scope = format!("20260101/{}/s3/aws4_request", self.endpoint.region);
        let mut fields: Vec<_> = fields.iter().map(|(name, value)| (*name, (*value).to_owned())).collect();
        fields.extend([
            ("x-amz-algorithm", ALGORITHM.to_owned()),
            ("x-amz-credential", format!("{}/{scope}", self.endpoint.access_key_id)),
            ("x-amz-date", "20260101T000000Z".to_owned()),
        ]);
        let conditions: Vec<_> = fields.iter().map(|(name, value)| json!({ *name: value })).collect();
        let policy = base64(&json!({ "expiration": "9999-01-01T00:00:00Z", "conditions": conditions }).to_string());
        let signature = hex(hmac::sign(self.key_for(&scope), policy.as_bytes()).as_ref());
        fields.extend([("policy", policy), ("x-amz-signature", signature)]);
        fields
    }

    fn key_for(&mut self, scope: &str) -> &hmac::Key {
        self.key.take_if(|(cached, _)| cached != scope);
        let derive = || {
            let key = |bytes: &[u8]| hmac::Key::new(hmac::HMAC_SHA256, bytes);
            let first = key(format!("AWS4{}", self.endpoint.secret).as_bytes());
            (
                scope.to_owned(),
                scope.split('/').fold(first, |last, part| key(hmac::sign(&last, part.as_bytes()).as_ref())),
            )
        };
        &self.key.get_or_insert_with(derive).1
    }
}

/// Encodes JSON, to which it adds spaces instead of padding.
fn base64(json: &str) -> String {
    const DIGITS: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    let digits = |&[a, b, c]: &[u8; 3]| [a >> 2, a << 4 | b >> 4, b << 2 | c >> 6, c];
    let padded = format!("{json}  ");
    padded
        .as_bytes()
        .as_chunks()
        .0
        .iter()
        .flat_map(digits)
        .map(|digit| char::from(DIGITS[usize::from(digit % 64)]))
        .collect()
}

fn sha256(bytes: &[u8]) -> String {
    hex(digest::digest(&digest::SHA256, bytes).as_ref())
}

/// Formats a SHA-256 value. Two integers are much faster to format than 32 bytes in an unoptimized build.
fn hex(hash: &[u8]) -> String {
    let ([high, low], []) = hash.as_chunks() else { panic!("a SHA-256 value has 32 bytes") };
    format!("{:032x}{:032x}", u128::from_be_bytes(*high), u128::from_be_bytes(*low))
}

#[cfg(test)]
mod tests {
    use super::{PayloadSigning, Request, S3Endpoint, Signer};

    /// The requests and signatures are the examples in Amazon's description of Signature Version 4.
    #[test]
    fn signatures_match_the_published_examples() {
        let endpoint = S3Endpoint {
            address: ([127, 0, 0, 1], 0).into(),
            region: "us-east-1".to_owned(),
            access_key_id: "example".to_owned(),
            secret: "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY".to_owned(),
        };
        let host = "examplebucket.s3.amazonaws.com".to_owned();
        let mut signer = Signer { host, ..Signer::new(endpoint, PayloadSigning::Signed) };
        // The key of another day must not be reused.
        signer.head_at(&Request::new("GET", ""), "20130523T000000Z");
        for (request, signature) in [
            (
                Request::new("GET", "test.txt").header("range", "bytes=0-9"),
                "f0e8bdb87c964420e857bd35b5d6ed310bd44f0170aba48dd91039c6036bdb41",
            ),
            (
                Request::new("GET", "").query("prefix", "J").query("max-keys", "2"),
                "34b48302e7b5fa45bde8084f4b7868a86f0a534bc59db6670ed5711ef69dc6f7",
            ),
        ] {
            let head = signer.head_at(&request, "20130524T000000Z");
            assert!(head.contains(signature), "{head}");
        }
    }
}
