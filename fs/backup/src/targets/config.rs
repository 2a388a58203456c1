//! The file with a target's encryption key, and with the endpoint and the credentials of a bucket.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use cairn_disk::parent_of;
use cairn_proto::security::key_file;
use cairn_proto::text;
use cairn_proto::wire::FileBackupStatus;
use cairn_report::Failure;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::directory::{IDENTITY_FILE, identity};
use super::format::cipher::Keys;
use super::format::names::SCOPES;
use super::location::{Location, Place};
use crate::error::unusable;

/// Maximum size of a configuration file.
const MAX_FILE_BYTES: u64 = 1 << 20;
const BUCKET_SETTINGS: &str = "endpoint, access_key_id, secret_access_key and encryption_key are required; region, \
                               addressing_style, ca_file, store and timeout are optional";
const DIRECTORY_SETTINGS: &str = "a directory has only the setting encryption_key";

/// The place of the bucket's name in a request.
#[derive(Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum AddressingStyle {
    #[default]
    Path,
    Virtual,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(not(feature = "s3"), expect(dead_code, reason = "only the S3 client reads the settings"))]
pub(super) struct BucketConfig {
    #[serde(skip)]
    pub(super) path: PathBuf,
    pub(super) endpoint: String,
    pub(super) region: Option<String>,
    #[serde(default)]
    pub(super) addressing_style: AddressingStyle,
    pub(super) access_key_id: String,
    pub(super) secret_access_key: String,
    encryption_key: PathBuf,
    pub(super) ca_file: Option<PathBuf>,
    /// The idle timeout of a request, and the time limit for its retries.
    #[serde(default, with = "humantime_serde")]
    pub(super) timeout: Option<Duration>,
    store: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct DirectoryConfig {
    encryption_key: PathBuf,
}

/// A target, with the contents of `--target-config` and of the key file.
pub struct TargetConfig {
    pub location: Location,
    pub(super) keys: Arc<Keys>,
    /// `None` for a directory.
    pub(super) bucket: Option<BucketConfig>,
}

impl TargetConfig {
    /// Reads the file `path`, without which a directory is not encrypted.
    pub fn read(location: Location, path: Option<&Path>) -> Result<Self, Failure> {
        let (keys, bucket) = match (&location.place, path) {
            (Place::Directory(_), None) => (Keys::none(), None),
            (Place::Directory(_), Some(path)) => {
                (read_keys(path, &load::<DirectoryConfig>(path, DIRECTORY_SETTINGS)?.encryption_key)?, None)
            }
            (Place::Bucket { .. }, Some(path)) => {
                let bucket = BucketConfig { path: path.to_owned(), ..load(path, BUCKET_SETTINGS)? };
                (read_keys(path, &bucket.encryption_key)?, Some(bucket))
            }
            (Place::Bucket { .. }, None) => {
                let why = "an s3:// target needs --target-config FILE, or target_config in [backup]";
                return Err(unusable(location.to_string(), why));
            }
        };
        Ok(Self { location, keys: Arc::new(keys), bucket })
    }

    /// Returns whether the target is a directory in which no backup has begun. Blocks on disk I/O.
    #[must_use]
    pub fn is_unused_directory(&self) -> bool {
        self.location.directory().is_some_and(|root| root.join(IDENTITY_FILE).try_exists().is_ok_and(|it| !it))
    }

    /// Fails if one of the cluster's `destinations` has a backup at this path. An unused directory is then probably
    /// the mount point of a missing disk.
    pub fn refuse_recorded(&self, destinations: &[FileBackupStatus]) -> Result<(), Failure> {
        let (path, series) = (self.location.to_string(), format!("/{SCOPES}/"));
        let is_here = |rest: &str| rest.is_empty() || rest.starts_with('@') || rest.starts_with(&series);
        let mut recorded =
            destinations.iter().filter(|it| it.age_s.is_some() && it.target.strip_prefix(&path).is_some_and(is_here));
        let Some(first) = recorded.next() else { return Ok(()) };
        let name = if recorded.next().is_some() { "DESTINATION".into() } else { cairn_report::quote(&first.target) };
        let why = format!(
            "it has none of the backups that cairn status records; mount its disk. If a new disk has replaced that, \
             run: cairn backup forget {name}"
        );
        Err(unusable(path, why))
    }

    /// Returns the name by which the masters tell two stores with one target apart. The status page shows it, and a
    /// shell reads it in the advice. So it has no credentials and needs no quotes.
    pub fn store_name(&self) -> Result<String, Failure> {
        const MAX_NAME_BYTES: usize = 253;
        let fail = |why: String| unusable(self.location.to_string(), why);
        let name = match self.location.directory() {
            Some(root) => identity(root).map_err(|error| {
                fail(format!("{error}; the directory and its files must belong to the user that makes the backups"))
            })?,
            None => (self.bucket.as_ref().and_then(|it| it.store.clone().or_else(|| address_of(&it.endpoint))))
                .ok_or_else(|| fail("its endpoint must be a URL without a user or a bucket".to_owned()))?,
        };
        let plain = |letter: char| if letter.is_ascii_alphanumeric() || ".:-".contains(letter) { letter } else { '_' };
        Ok(name.chars().take(MAX_NAME_BYTES).map(plain).collect())
    }
}

fn address_of(endpoint: &str) -> Option<String> {
    let endpoint = endpoint.to_ascii_lowercase();
    let address = endpoint.strip_prefix("https://").or(endpoint.strip_prefix("http://"))?.trim_end_matches('/');
    (!address.contains(['@', '/', '?', '#'])).then(|| address.to_owned())
}

fn read_keys(config: &Path, name: &Path) -> Result<Keys, Failure> {
    let path = parent_of(config).join(name);
    let contents = read_named(config, "encryption_key", &path, key_file::MAX_FILE_BYTES)?;
    key_file::parse(&contents).map(Keys::new).ok_or_else(|| {
        let why = format!(
            "an encryption key needs {}; restore the file. Only for a new target, create a key with: openssl rand -hex \
             32",
            key_file::FORMAT
        );
        unusable(&path, why)
    })
}

fn load<T: DeserializeOwned>(path: &Path, settings: &str) -> Result<T, Failure> {
    parse(&read(path, MAX_FILE_BYTES)?, settings).map_err(|why| unusable(path, why))
}

fn read(path: &Path, limit: u64) -> Result<Vec<u8>, Failure> {
    let mut contents = Vec::new();
    let read = File::open(path).and_then(|file| file.take(limit).read_to_end(&mut contents));
    read.map(|_| contents).map_err(Failure::file("read", path))
}

/// Reads the file that `setting` names in `config`. A path that names no file may be a key, so the error omits it.
pub(super) fn read_named(config: &Path, setting: &str, path: &Path, limit: u64) -> Result<Vec<u8>, Failure> {
    read(path, limit).map_err(|error| match error {
        Failure::File { source, .. } if !path.exists() => unusable(
            config,
            format!("cannot read the file that {setting} names: {source}; give the path of a file, not its contents"),
        ),
        other => other,
    })
}

/// The parser's messages quote the file, which has a secret, so an error gives only the line.
fn parse<T: DeserializeOwned>(contents: &[u8], settings: &str) -> Result<T, String> {
    let text = text::decode(contents).map_err(|error| error.to_string())?;
    toml::from_str(&text).map_err(|error| {
        let line = error.span().and_then(|span| text.get(..span.start)).map_or(0, |text| text.matches('\n').count());
        if let Some(cause) = error.span().and_then(|span| text::unusual_space(&text, span.start)) {
            return format!("line {}: {cause}", line + 1);
        }
        match error.message() {
            missing if missing.starts_with("missing field") => format!("{missing}; {settings}"),
            variant if variant.ends_with("expected `path` or `virtual`") => {
                "addressing_style must be \"path\" or \"virtual\"".to_owned()
            }
            _ => format!("line {} is not a setting of the form name = \"value\"; {settings}", line + 1),
        }
    })
}

#[test]
fn name_of_a_store_has_no_credentials() {
    assert_eq!(address_of("https://S3.example.com:9000/").unwrap(), "s3.example.com:9000");
    for endpoint in ["secret", "https://id:secret@a", "https://a?secret"] {
        assert_eq!(address_of(endpoint), None, "{endpoint}");
    }
}

#[test]
fn errors_never_quote_the_file() {
    let parse = |text: &[u8]| parse::<BucketConfig>(text, BUCKET_SETTINGS);
    for text in ["secret_access_key = 4711", "\nsecret_access_key = \"4711", "4711 = \"\"", "timeout = \"4711\""] {
        let error = parse(text.as_bytes()).err().unwrap();
        assert!(error.starts_with("line ") && !error.contains("4711"), "{error}");
    }
    assert!(parse(b"\xef\xbb\xbfendpoint = \"a\"\r\n").err().unwrap().contains("missing field `access_key_id`"));
    assert!(parse(b"\xff\xfe#\0").err().unwrap().contains("missing field `endpoint`"));
    let error = parse("\nendpoint =\u{a0}'a'".as_bytes()).err().unwrap();
    assert!(error.starts_with("line 2: column 11 has a no-break space"), "{error}");
}
