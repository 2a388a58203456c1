//! The URL of a target, and the file with its endpoint and secrets.

use std::fmt;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::Duration;

use cairn_disk::parent_of;
use cairn_http::CaFile;
use cairn_proto::security::key_file;
use cairn_proto::text;
use serde::Deserialize;

use super::format::cipher::Keys;
use super::format::names::{LISTS, RunId};
use crate::error::BackupError;

/// Maximum size of a configuration file.
const MAX_FILE_BYTES: u64 = 1 << 20;
/// Maximum length of a bucket and a prefix together. It leaves room for the names of the objects in an S3 key.
const MAX_PATH_BYTES: usize = 512;
const DEFAULT_TIMEOUT: Duration = Duration::from_mins(2);
const SETTINGS: &str = "endpoint, access_key_id, secret_access_key and encryption_key are required; region, \
                        addressing_style, ca_file and timeout are optional";

/// `s3://BUCKET/PREFIX`, or the URL of one backup there.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Location {
    pub(super) bucket: String,
    /// Empty, or ends with a slash.
    pub(super) prefix: String,
    pub(super) backup: Option<RunId>,
}

impl Location {
    #[must_use]
    pub fn names_one_backup(&self) -> bool {
        self.backup.is_some()
    }
}

impl FromStr for Location {
    type Err = String;

    fn from_str(url: &str) -> Result<Self, String> {
        let invalid = || {
            format!(
                "a target is s3://BUCKET/PREFIX, with up to {MAX_PATH_BYTES} letters, digits, dots, hyphens and \
                 underscores between single slashes; the endpoint and the credentials belong in --target-config"
            )
        };
        let path = url.strip_prefix("s3://").filter(|path| path.len() <= MAX_PATH_BYTES).ok_or_else(invalid)?;
        let mut names: Vec<&str> = path.strip_suffix('/').unwrap_or(path).split('/').collect();
        let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || "._-".contains(letter);
        if names.iter().any(|name| matches!(*name, "" | "." | "..") || !name.chars().all(is_allowed)) {
            return Err(invalid());
        }
        let backup = match names[..] {
            [_, .., LISTS, name] => {
                Some(name.parse().map_err(|()| "cairn backup list shows the names of the backups")?)
            }
            _ => None,
        };
        names.truncate(names.len() - if backup.is_some() { 2 } else { 0 });
        let prefix = names[1..].iter().flat_map(|name| [name, "/"]).collect();
        Ok(Self { bucket: names[0].to_owned(), prefix, backup })
    }
}

/// Shows the target, without the backup.
impl fmt::Display for Location {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(format!("s3://{}/{}", self.bucket, self.prefix).trim_end_matches('/'))
    }
}

/// The place of the bucket's name in a request.
#[derive(Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "lowercase")]
enum AddressingStyle {
    #[default]
    Path,
    Virtual,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ConfigFile {
    endpoint: String,
    region: Option<String>,
    #[serde(default)]
    addressing_style: AddressingStyle,
    access_key_id: String,
    secret_access_key: String,
    encryption_key: PathBuf,
    ca_file: Option<PathBuf>,
    #[serde(default, with = "humantime_serde")]
    timeout: Option<Duration>,
    /// Only the reports to the cluster use this name.
    #[serde(rename = "store")]
    _store: Option<String>,
}

/// The contents of `--target-config`, and of the files that it names.
#[non_exhaustive]
pub struct TargetConfig {
    pub(super) path: PathBuf,
    pub(super) endpoint: reqwest::Url,
    pub(super) region: String,
    addressing_style: AddressingStyle,
    pub(super) access_key_id: String,
    pub(super) secret_access_key: String,
    pub(super) keys: Keys,
    pub(super) ca_file: Option<CaFile>,
    /// The idle timeout of a request, and the time limit for its retries.
    pub(super) timeout: Duration,
}

impl TargetConfig {
    pub fn read(path: &Path) -> Result<Self, BackupError> {
        let file = parse(&read(path, MAX_FILE_BYTES)?).map_err(|why| unusable(path, why))?;
        let endpoint = parse_endpoint(&file.endpoint).ok_or_else(|| {
            unusable(path, "endpoint must be a URL without a user or a bucket, such as https://s3.example.com:9000")
        })?;
        let region = file.region.unwrap_or_else(|| "us-east-1".to_owned());
        let is_word = |text: &&String| !text.is_empty() && text.chars().all(|letter| letter.is_ascii_graphic());
        if ![&region, &file.access_key_id].iter().all(is_word) || file.secret_access_key.is_empty() {
            return Err(unusable(path, "region and the access key must be ASCII text, without spaces and not empty"));
        }
        if file.timeout.is_some_and(|timeout| !(1..=86_400).contains(&timeout.as_secs())) {
            return Err(unusable(path, "timeout must be between 1s and 1day"));
        }
        let key_path = parent_of(path).join(file.encryption_key);
        let contents = read_named(path, "encryption_key", &key_path, key_file::MAX_FILE_BYTES)?;
        let keys = key_file::parse(&contents).ok_or_else(|| {
            let why = format!(
                "an encryption key needs {}; restore the file. Only for a new target, create a key with: openssl rand \
                 -hex 32",
                key_file::FORMAT
            );
            unusable(&key_path, why)
        })?;
        let ca_file = file.ca_file.map(|name| read_ca_file(path, &parent_of(path).join(name))).transpose()?;
        Ok(Self {
            path: path.to_owned(),
            endpoint,
            region,
            addressing_style: file.addressing_style,
            access_key_id: file.access_key_id,
            secret_access_key: file.secret_access_key,
            keys: Keys::new(keys),
            ca_file,
            timeout: file.timeout.unwrap_or(DEFAULT_TIMEOUT),
        })
    }

    /// Returns the URL below which the objects of `bucket` are.
    pub(super) fn url_of(&self, bucket: &str) -> Result<reqwest::Url, BackupError> {
        let mut url = self.endpoint.clone();
        match self.addressing_style {
            AddressingStyle::Path => url.set_path(bucket),
            AddressingStyle::Virtual => {
                let host = self.endpoint.domain().map(|domain| format!("{bucket}.{domain}"));
                if host.is_none() || url.set_host(host.as_deref()).is_err() || url.host_str() != host.as_deref() {
                    let why = "a virtual-hosted address needs an endpoint with a DNS name, and a bucket in lower case; \
                               otherwise remove addressing_style";
                    return Err(unusable(&self.path, why));
                }
            }
        }
        Ok(url)
    }
}

fn unusable(path: &Path, why: impl Into<String>) -> BackupError {
    BackupError::Unusable { path: path.to_owned(), why: why.into() }
}

fn read(path: &Path, limit: u64) -> Result<Vec<u8>, BackupError> {
    let mut contents = Vec::new();
    let read = File::open(path).and_then(|file| file.take(limit).read_to_end(&mut contents));
    read.map(|_| contents).map_err(BackupError::file("read", path))
}

/// Reads the file that `setting` names in `config`. A path that names no file may be a key, so the error omits it.
fn read_named(config: &Path, setting: &str, path: &Path, limit: u64) -> Result<Vec<u8>, BackupError> {
    read(path, limit).map_err(|error| match error {
        BackupError::File { source, .. } if !path.exists() => unusable(
            config,
            format!("cannot read the file that {setting} names: {source}; give the path of a file, not its contents"),
        ),
        other => other,
    })
}

/// The parser's messages quote the file, which has a secret, so an error gives only the line.
fn parse(contents: &[u8]) -> Result<ConfigFile, String> {
    let text = text::decode(contents).map_err(|error| error.to_string())?;
    toml::from_str(&text).map_err(|error| {
        let line = error.span().and_then(|span| text.get(..span.start)).map_or(0, |text| text.matches('\n').count());
        if let Some(cause) = error.span().and_then(|span| text::unusual_space(&text, span.start)) {
            return format!("line {}: {cause}", line + 1);
        }
        match error.message() {
            missing if missing.starts_with("missing field") => format!("{missing}; {SETTINGS}"),
            variant if variant.ends_with("expected `path` or `virtual`") => {
                "addressing_style must be \"path\" or \"virtual\"".to_owned()
            }
            _ => format!("line {} is not a setting of the form name = \"value\"; {SETTINGS}", line + 1),
        }
    })
}

fn parse_endpoint(text: &str) -> Option<reqwest::Url> {
    let url = reqwest::Url::parse(text).ok().filter(|url| matches!(url.scheme(), "http" | "https"))?;
    (url.as_str() == format!("{}/", url.origin().ascii_serialization())).then_some(url)
}

fn read_ca_file(config: &Path, path: &Path) -> Result<CaFile, BackupError> {
    CaFile::parse(&read_named(config, "ca_file", path, CaFile::LIMIT_BYTES)?).map_err(|why| unusable(path, why))
}

#[cfg(test)]
mod tests {
    use super::{Location, parse, parse_endpoint};

    #[test]
    fn url_names_a_target_or_one_backup() {
        for (url, target, is_one) in [
            ("s3://vault", "s3://vault", false),
            ("s3://vault/a/b/", "s3://vault/a/b", false),
            ("s3://lists/a", "s3://lists/a", false),
            ("s3://vault/a/lists/0000000007-0000000000000009-0123456789abcdef", "s3://vault/a", true),
        ] {
            let location: Location = url.parse().unwrap();
            assert_eq!((&*location.to_string(), location.names_one_backup()), (target, is_one));
        }
        for url in ["s3://", "s3:/a", "s3://a//b", "s3://a/../b", "s3://id:secret@a", "s3://a:9000/b", "s3://a/lists/7"]
        {
            assert!(url.parse::<Location>().is_err(), "{url}");
        }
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

    #[test]
    fn errors_never_quote_the_file() {
        for text in ["secret_access_key = 4711", "\nsecret_access_key = \"4711", "4711 = \"\"", "timeout = \"4711\""] {
            let error = parse(text.as_bytes()).err().unwrap();
            assert!(error.starts_with("line ") && !error.contains("4711"), "{error}");
        }
        assert!(parse(b"\xef\xbb\xbfendpoint = \"a\"\r\n").err().unwrap().contains("missing field `access_key_id`"));
        assert!(parse(b"\xff\xfe#\0").err().unwrap().contains("missing field `endpoint`"));
        let error = parse("\nendpoint =\u{a0}'a'".as_bytes()).err().unwrap();
        assert!(error.starts_with("line 2: column 11 has a no-break space"), "{error}");
    }
}
