//! Validates the settings of a bucket's endpoint.

use std::time::Duration;

use cairn_disk::parent_of;
use cairn_http::CaFile;
use cairn_report::Failure;

use crate::error::unusable;
use crate::targets::config::{AddressingStyle, BucketConfig, read_named};

const DEFAULT_TIMEOUT: Duration = Duration::from_mins(2);

pub(super) struct Endpoint {
    /// The URL below which the objects of the bucket are.
    pub(super) url: reqwest::Url,
    pub(super) region: String,
    pub(super) ca_file: Option<CaFile>,
    pub(super) timeout: Duration,
}

impl Endpoint {
    pub(super) fn of(config: &BucketConfig, bucket: &str) -> Result<Self, Failure> {
        let path = &config.path;
        let mut url = parse_endpoint(&config.endpoint).ok_or_else(|| {
            unusable(path, "endpoint must be a URL without a user or a bucket, such as https://s3.example.com:9000")
        })?;
        let region = config.region.clone().unwrap_or_else(|| "us-east-1".to_owned());
        let is_word = |text: &&String| !text.is_empty() && text.chars().all(|letter| letter.is_ascii_graphic());
        if ![&region, &config.access_key_id].iter().all(is_word) || config.secret_access_key.is_empty() {
            return Err(unusable(path, "region and the access key must be ASCII text, without spaces and not empty"));
        }
        if config.timeout.is_some_and(|timeout| !(1..=86_400).contains(&timeout.as_secs())) {
            return Err(unusable(path, "timeout must be between 1s and 1day"));
        }
        match config.addressing_style {
            AddressingStyle::Path => url.set_path(bucket),
            AddressingStyle::Virtual => {
                let host = url.domain().map(|domain| format!("{bucket}.{domain}"));
                if host.is_none() || url.set_host(host.as_deref()).is_err() || url.host_str() != host.as_deref() {
                    let why = "a virtual-hosted address needs an endpoint with a DNS name, and a bucket in lower case; \
                               otherwise remove addressing_style";
                    return Err(unusable(path, why));
                }
            }
        }
        let read_ca_file = |name| {
            let file = parent_of(path).join(name);
            CaFile::parse(&read_named(path, "ca_file", &file, CaFile::LIMIT_BYTES)?).map_err(|why| unusable(&file, why))
        };
        let ca_file = config.ca_file.as_ref().map(read_ca_file).transpose()?;
        Ok(Self { url, region, ca_file, timeout: config.timeout.unwrap_or(DEFAULT_TIMEOUT) })
    }
}

fn parse_endpoint(text: &str) -> Option<reqwest::Url> {
    let url = reqwest::Url::parse(text).ok().filter(|url| matches!(url.scheme(), "http" | "https"))?;
    (url.as_str() == format!("{}/", url.origin().ascii_serialization())).then_some(url)
}

#[test]
fn endpoint_is_only_an_origin() {
    for url in ["https://a", "http://[::1]:9000/"] {
        assert!(parse_endpoint(url).is_some(), "{url}");
    }
    for url in ["", "a:9000", "ftp://a", "https://id:secret@a", "https://a/bucket", "https://a?b"] {
        assert!(parse_endpoint(url).is_none(), "{url}");
    }
}
