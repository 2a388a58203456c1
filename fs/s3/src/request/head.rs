//! A request without its body, and the bucket and object that it addresses.

use http::header::HOST;
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Uri};
use percent_encoding::{CONTROLS, percent_decode_str, percent_encode};
use s3s::dto::Range;
use s3s::path::{ParseS3PathError, S3Path, parse_virtual_hosted_style};
use s3s::{Body, S3Result, s3_error};

use super::features::is_ignored;
use super::query::{Parameters, encode_path};
use crate::model::checksum::{Algorithm, Hasher};
use crate::model::conditions::parse_date;
use crate::model::lock;
use crate::model::stored_headers::METADATA_PREFIX;
use crate::store::GatewayOptions;

/// Maximum total length of a request's target and headers.
const HEAD_LIMIT_BYTES: usize = 16 << 10;
/// Prefixes of the headers that SDKs move into the query of a presigned URL, besides the `x-amz-checksum-*` values.
const HEADERS_IN_QUERY: [&str; 8] = [
    "content-md5",
    METADATA_PREFIX,
    "x-amz-acl",
    "x-amz-tagging",
    "x-amz-metadata-directive",
    lock::HEADER_PREFIX,
    "x-amz-bucket-object-lock-enabled",
    "x-amz-bypass-governance-retention",
];

#[derive(Debug)]
pub(crate) struct Head {
    pub method: Method,
    pub uri: Uri,
    pub headers: HeaderMap,
    pub parameters: Parameters,
    pub target: S3Path,
    pub(super) decoded_path: String,
    /// The path as it was sent, after the bucket if the host name selects that.
    pub(super) full_path: String,
}

impl Head {
    /// Validates the size and the path. The host name `<bucket>.<domain>` selects a bucket.
    pub(crate) fn new(Parts { method, uri, headers, .. }: Parts, domains: &[String]) -> S3Result<Self> {
        let target_bytes = uri.path_and_query().map_or(0, |target| target.as_str().len());
        let header_bytes: usize = headers.iter().map(|(name, value)| name.as_str().len() + value.len()).sum();
        if target_bytes + header_bytes > HEAD_LIMIT_BYTES {
            return Err(s3_error!(RequestHeaderSectionTooLarge, "the URL and the headers may have at most 16 KiB"));
        }
        if headers.get_all(HOST).iter().count() > 1 {
            return Err(s3_error!(InvalidRequest, "the request may have only one Host header"));
        }
        let invalid = || s3_error!(InvalidURI, "the URL is not valid percent-encoded UTF-8");
        let decoded_path = percent_decode_str(uri.path()).decode_utf8().map_err(|_| invalid())?.into_owned();
        let bucket = hosted_bucket(&headers, domains);
        let target = parse_virtual_hosted_style(bucket, &decoded_path).map_err(|error| match error {
            ParseS3PathError::InvalidPath => invalid(),
            ParseS3PathError::InvalidBucketName => {
                s3_error!(InvalidBucketName, "a bucket name has 3 to 63 lower-case letters, digits, dots and hyphens")
            }
            ParseS3PathError::KeyTooLong => {
                s3_error!(KeyTooLongError, "the bucket and the key together may have at most 1023 bytes")
            }
        })?;
        let full_path = bucket.map_or_default(|bucket| format!("/{bucket}")) + uri.path();
        Ok(Self { parameters: Parameters::of(&uri), method, uri, headers, target, decoded_path, full_path })
    }

    /// Returns the first value of a header, if it is ASCII.
    pub(crate) fn text(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    /// Returns the headers together with those in the query.
    pub(super) fn all_headers(&self) -> S3Result<HeaderMap> {
        let mut headers = self.headers.clone();
        for (name, value) in self.parameters.iter().map(|(name, value)| (name.to_ascii_lowercase(), value)) {
            if HEADERS_IN_QUERY.iter().any(|prefix| name.starts_with(prefix)) || self.claims_checksum(&name, value) {
                let header = HeaderName::try_from(&name).ok().zip(HeaderValue::try_from(value).ok());
                let (name, value) =
                    header.ok_or_else(|| s3_error!(InvalidArgument, "{name:?} is not a valid header"))?;
                headers.insert(name, value);
            }
        }
        Ok(headers)
    }

    /// Returns whether a parameter is a checksum that the body must have. An SDK that adds a checksum by itself names
    /// its algorithm, and signs that of an empty body if it has none.
    fn claims_checksum(&self, name: &str, value: &str) -> bool {
        let Some(algorithm) = Algorithm::ALL.into_iter().find(|algorithm| algorithm.header() == name) else {
            return false;
        };
        let is_by_sdk =
            self.parameters.iter().any(|(name, _)| name.eq_ignore_ascii_case("x-amz-sdk-checksum-algorithm"));
        !(is_by_sdk && Hasher::new(algorithm).finish().matches(value))
    }

    /// Adds the headers in the query, and removes the ignored ones, which no signature needs to cover.
    pub(crate) fn keep_effective_headers(&mut self) -> S3Result {
        self.headers = select(&self.all_headers()?, |name, value| !is_ignored(name, value.as_bytes()));
        Ok(())
    }

    /// Returns the request for `s3s`. It has no signature, and nothing that the operations read themselves, because
    /// `s3s` refuses many valid values.
    pub(crate) fn for_routing(&self, document: Body) -> S3Result<Request<Body>> {
        let parameters = self.parameters.iter();
        let parameters = parameters.filter(|(name, _)| !name.ends_with("Signature") && !name.starts_with("response-"));
        let query = form_urlencoded::Serializer::new(String::new()).extend_pairs(parameters).finish();
        let request = Request::builder().method(&self.method).uri(format!("{}?{query}", self.full_path));
        let mut request = request.body(document).map_err(|error| s3_error!(InvalidURI, "{error}"))?;
        *request.headers_mut() = select(&self.headers, |name, value| match name {
            // HTTP tells a server to ignore other ranges.
            "range" => value.to_str().is_ok_and(|range| Range::parse(range).is_ok()),
            // `s3s` refuses a condition that cannot be evaluated.
            "x-amz-copy-source-if-modified-since" | "x-amz-copy-source-if-unmodified-since" => {
                parse_date(value).is_none()
            }
            _ if name.starts_with(lock::HEADER_PREFIX) => false,
            _ => name.starts_with("x-amz-") && !name.starts_with(METADATA_PREFIX) && name != "x-amz-tagging",
        });
        // Some clients send the source as raw UTF-8.
        if let Some(source) = request.headers_mut().get_mut("x-amz-copy-source") {
            let encoded = percent_encode(source.as_bytes(), CONTROLS).to_string();
            *source = HeaderValue::try_from(encoded).expect("percent-encoded text is a valid header value");
        }
        Ok(request)
    }
}

fn select(headers: &HeaderMap, keep: impl Fn(&str, &HeaderValue) -> bool) -> HeaderMap {
    let kept = headers.iter().filter(|(name, value)| keep(name.as_str(), value));
    kept.map(|(name, value)| (name.clone(), value.clone())).collect()
}

fn hosted_bucket<'a>(headers: &'a HeaderMap, domains: &[String]) -> Option<&'a str> {
    let host = headers.get(HOST)?.to_str().ok()?;
    let name = host.rsplit_once(':').map_or(host, |(name, _port)| name);
    let buckets = domains.iter().filter_map(|domain| name.strip_suffix(domain.as_str())?.strip_suffix('.'));
    // The longest domain wins, so that one may be a subdomain of another.
    buckets.min_by_key(|bucket| bucket.len()).filter(|_| !domains.iter().any(|domain| domain == name))
}

/// Returns the URL of an object, as the sender of `headers` reaches the gateway.
pub(crate) fn object_url(options: &GatewayOptions, headers: &HeaderMap, bucket: &str, key: &str) -> String {
    let text = |name| headers.get(name).and_then(|value| value.to_str().ok());
    let is_https = text("x-forwarded-proto").map_or(options.is_https, |schemes| schemes.starts_with("https"));
    let scheme = if is_https { "https" } else { "http" };
    let origin = text("host").map_or_default(|host| format!("{scheme}://{host}"));
    match hosted_bucket(headers, &options.domains) {
        Some(_) => format!("{origin}/{}", encode_path(key)),
        None => format!("{origin}/{bucket}/{}", encode_path(key)),
    }
}
