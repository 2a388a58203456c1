use std::net::{Ipv4Addr, SocketAddr};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytesize::ByteSize;
use cairn_client::{Client, ClientOptions};
use cairn_proto::security::{Credentials, Peer, Protection};
use cairn_proto::values::field;
use cairn_proto::wire::Label;
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serializer};

use super::error::GatewayError;
use super::tls::ServerTls;
use crate::store::GatewayOptions;

/// S3 clients assume this region by default.
const DEFAULT_REGION: &str = "us-east-1";
const DEFAULT_PORT: u16 = 9000;
const DEFAULT_MAX_CONNECTIONS: usize = 1024;
const DEFAULT_CLIENT_TIMEOUT: Duration = Duration::from_secs(30);
const DEFAULT_UPLOAD_EXPIRY: Duration = Duration::from_hours(7 * 24);
/// Allowed values of `max_connections`. Each connection needs a file descriptor, of which Linux allows about a million.
const CONNECTIONS: RangeInclusive<usize> = 1..=1_000_000;
/// Lower limit of `client_timeout` and `upload_expiry`. It also keeps 0 from being mistaken for "never".
const MIN_DURATION: Duration = Duration::from_secs(1);
/// Lower limit of `write_memory` and `read_memory`.
const MIN_MEMORY: ByteSize = ByteSize::mib(1);

/// The configuration of an S3 gateway, as read from `s3.toml`.
#[derive(Debug, Clone, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GatewayConfig {
    /// Address for S3 requests, as `host:port`. It speaks HTTPS if `tls_certificate` is set, and HTTP otherwise.
    #[serde(default = "default_listen", deserialize_with = "field::listen_socket")]
    #[schemars(with = "String")]
    pub listen: SocketAddr,
    /// Addresses of all masters, each as `host:port`.
    #[serde(deserialize_with = "field::addresses")]
    pub masters: Vec<String>,
    /// File of an administrator's access key; needed if the cluster uses credentials. This path and the two following
    /// ones are relative to the configuration file.
    #[serde(default)]
    pub access_key: Option<PathBuf>,
    /// PEM file with the certificate chain for HTTPS, the gateway's own certificate first. When this file or `tls_key`
    /// changes, new connections use the new certificate.
    #[serde(default)]
    pub tls_certificate: Option<PathBuf>,
    /// PEM file with the private key of `tls_certificate`.
    #[serde(default)]
    pub tls_key: Option<PathBuf>,
    /// Allows HTTP without encryption on a non-loopback `listen` address. Implies `public_http`.
    #[serde(default)]
    pub insecure: bool,
    /// Address of the HTTP endpoint for metrics and health checks, as `host:port`. Disabled by default.
    #[serde(default, deserialize_with = "field::listen_address")]
    pub http: Option<String>,
    /// Allows a non-loopback address for `http`. That endpoint is never encrypted.
    #[serde(default)]
    pub public_http: bool,
    /// Region that the gateway reports for its buckets.
    #[serde(default = "default_region")]
    pub region: String,
    /// DNS names of the gateway, without a port. A request to the host BUCKET.DOMAIN addresses that bucket.
    #[serde(default = "default_domains", deserialize_with = "names")]
    pub domains: Vec<String>,
    /// Origins whose pages may use the buckets that have no CORS rules of their own, such as `https://*.example.com`,
    /// or `*` for all. Their requests still need a signature or public access.
    #[serde(default, deserialize_with = "origins")]
    pub cors_origins: Vec<String>,
    /// Maximum number of client connections. Further clients get the error 503 and are disconnected.
    #[serde(default = "default_max_connections")]
    pub max_connections: usize,
    /// Time after which a client is disconnected if it is idle, has not finished the TLS handshake or its request
    /// headers, or makes no progress in sending or receiving a body.
    #[serde(
        default = "default_client_timeout",
        deserialize_with = "field::duration",
        serialize_with = "duration_text"
    )]
    #[schemars(with = "String")]
    pub client_timeout: Duration,
    /// Time after which an unfinished multipart upload is deleted. Use the same value on all gateways of a cluster.
    #[serde(default = "default_upload_expiry", deserialize_with = "field::duration", serialize_with = "duration_text")]
    #[schemars(with = "String")]
    pub upload_expiry: Duration,
    /// Labels of the form `key=value` that describe the gateway's location, widest failure domain first. Reads prefer
    /// nodes that share more labels.
    #[serde(default, deserialize_with = "field::labels")]
    #[schemars(with = "Vec<String>", extend("default" = []))]
    pub locality: Vec<Label>,
    /// Memory limit for encoded data that waits to be sent to nodes, over all uploads.
    /// The default is halved on a host with less than 6 GiB.
    #[serde(default = "default_write_memory", deserialize_with = "field::capacity")]
    #[schemars(with = "String")]
    pub write_memory: ByteSize,
    /// Memory limit for data that is being read from nodes, including read-ahead, over all downloads.
    /// The default is halved on a host with less than 6 GiB.
    #[serde(default = "default_read_memory", deserialize_with = "field::capacity")]
    #[schemars(with = "String")]
    pub read_memory: ByteSize,
    /// Size of the read cache in memory; 0 disables it.
    /// The default is halved on a host with less than 6 GiB.
    #[serde(default = "default_cache_size", deserialize_with = "field::capacity")]
    #[schemars(with = "String")]
    pub cache_size: ByteSize,
    /// Directory on a local disk in which data that was read is cached, also across restarts. The path is relative to
    /// the configuration file. Disabled by default.
    #[serde(default)]
    pub cache_dir: Option<PathBuf>,
    /// Disk space for `cache_dir`; 0 disables it.
    #[serde(default = "default_cache_dir_size", deserialize_with = "field::capacity")]
    #[schemars(with = "String")]
    pub cache_dir_size: ByteSize,
}

/// An error in the gateway's configuration.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidConfig {
    #[error(
        "listen = {0} is reachable from other machines and traffic is not encrypted; set tls_certificate and tls_key, \
         listen on 127.0.0.1, or allow it with --insecure (insecure = true)"
    )]
    NotLoopback(SocketAddr),
    #[error("masters is empty; add the host:port of at least one master")]
    NoMasters,
    #[error("only one of tls_certificate and tls_key is set; set both for HTTPS, or neither for HTTP")]
    IncompleteTls,
    #[error("region = {0:?} is not valid; use lower-case letters, digits and hyphens, such as \"{DEFAULT_REGION}\"")]
    Region(String),
    #[error(
        "{0:?} in domains is not a DNS name; write it without scheme, port or wildcard, such as \"s3.example.com\""
    )]
    Domain(String),
    #[error("max_connections = {0} is out of range; set it to between {min} and {max}",
        min = CONNECTIONS.start(), max = CONNECTIONS.end())]
    MaxConnections(usize),
    #[error("{0} is too short; set it to at least {min}", min = humantime::format_duration(MIN_DURATION))]
    TooShort(&'static str),
    #[error("{0} is too low; set it to at least {MIN_MEMORY}")]
    TooLittleMemory(&'static str),
}

impl GatewayConfig {
    /// Validates the configuration without opening any file or socket.
    pub fn check(&self) -> Result<(), InvalidConfig> {
        if self.masters.is_empty() {
            return Err(InvalidConfig::NoMasters);
        }
        if self.tls_certificate.is_some() != self.tls_key.is_some() {
            return Err(InvalidConfig::IncompleteTls);
        }
        if !self.listen.ip().is_loopback() && !self.insecure && self.tls_certificate.is_none() {
            return Err(InvalidConfig::NotLoopback(self.listen));
        }
        if !is_label(&self.region) {
            return Err(InvalidConfig::Region(self.region.clone()));
        }
        if let Some(domain) = self.domains.iter().find(|domain| !is_dns_name(domain)) {
            return Err(InvalidConfig::Domain(domain.clone()));
        }
        if !CONNECTIONS.contains(&self.max_connections) {
            return Err(InvalidConfig::MaxConnections(self.max_connections));
        }
        for (name, duration) in [("client_timeout", self.client_timeout), ("upload_expiry", self.upload_expiry)] {
            if duration < MIN_DURATION {
                return Err(InvalidConfig::TooShort(name));
            }
        }
        for (name, size) in [("write_memory", self.write_memory), ("read_memory", self.read_memory)] {
            if size < MIN_MEMORY {
                return Err(InvalidConfig::TooLittleMemory(name));
            }
        }
        Ok(())
    }

    /// Fails if the access key, the certificate or its private key is unusable.
    pub fn check_files(&self) -> Result<(), GatewayError> {
        self.client_options()?;
        self.tls().map(drop)
    }

    /// Loads the certificate and key for HTTPS. Returns `None` for plain HTTP.
    pub(super) fn tls(&self) -> Result<Option<ServerTls>, GatewayError> {
        let files = self.tls_certificate.as_deref().zip(self.tls_key.as_deref());
        files.map(|(certificate, key)| ServerTls::load(certificate, key)).transpose()
    }

    /// Returns the options of the connection to the cluster. Fails if `access_key` is unusable.
    /// Loads the access key. Returns `None` if none is configured.
    #[doc(hidden)]
    pub fn protection(&self) -> Result<Option<Protection>, GatewayError> {
        self.access_key.as_deref().map(protection).transpose()
    }

    pub(super) fn client_options(&self) -> Result<ClientOptions, GatewayError> {
        let bytes = |size: ByteSize| usize::try_from(size.as_u64()).unwrap_or(usize::MAX);
        Ok(ClientOptions {
            protection: self.protection()?,
            locality: self.locality.clone(),
            write_memory_bytes: bytes(self.write_memory),
            read_memory_bytes: bytes(self.read_memory),
            cache_bytes: bytes(self.cache_size),
            ..ClientOptions::new(self.masters.clone(), format!("s3 {}", self.listen))
        })
    }

    pub(super) fn gateway_options(&self, webhooks: Vec<String>, declared_ids: Vec<String>) -> GatewayOptions {
        GatewayOptions {
            region: self.region.clone(),
            domains: self.domains.clone(),
            cors_origins: self.cors_origins.clone(),
            is_https: self.tls_certificate.is_some(),
            upload_expiry: self.upload_expiry,
            client_timeout: self.client_timeout,
            webhooks,
            declared_ids,
        }
    }
}

/// Loads an access key. Only the masters know whether it is an administrator's.
fn protection(file: &Path) -> Result<Protection, GatewayError> {
    let credentials = Credentials::read(file)?;
    if matches!(credentials.peer(), Peer::Master | Peer::Node) {
        let why = format!("{} holds the credentials of a master or node", file.display());
        return Err(GatewayError::NotAdministrator(why));
    }
    if credentials.has_extra_key() {
        tracing::warn!(file = %file.display(), "{}", Credentials::EXTRA_KEY_WARNING);
    }
    Ok(Protection::new(&credentials, false)?)
}

fn is_label(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-')
}

fn is_dns_name(text: &str) -> bool {
    text.split('.').all(is_label) && text.parse::<Ipv4Addr>().is_err()
}

/// Reads a list of names, or one string with commas as in an environment variable.
pub(super) fn words<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<String>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged, expecting = "expected a list of strings, or one string with commas")]
    enum Names {
        One(String),
        Several(Vec<String>),
    }
    let text = match Names::deserialize(deserializer)? {
        Names::One(text) => text,
        Names::Several(names) => names.join(","),
    };
    Ok(text.split([',', ' ']).filter(|name| !name.is_empty()).map(str::to_owned).collect())
}

/// Like [`words`], but returns the names in lower case.
fn names<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<String>, D::Error> {
    Ok(words(deserializer)?.iter().map(|name| name.to_ascii_lowercase()).collect())
}

/// Like [`names`], for origins. Refuses those that no browser sends.
fn origins<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<String>, D::Error> {
    let origins = names(deserializer)?;
    let has_host =
        |origin: &str| origin.split_once("://").is_some_and(|(_, host)| !host.is_empty() && !host.contains('/'));
    match origins.iter().find(|origin| *origin != "*" && (!has_host(origin) || origin.matches('*').count() > 1)) {
        Some(origin) => Err(serde::de::Error::custom(format!(
            "{origin:?} is not an origin; write it with a scheme, no path and at most one *, such as \"https://example.com\""
        ))),
        None => Ok(origins),
    }
}

/// Formats a default value for `cairn config reference`.
fn duration_text<S: Serializer>(duration: &Duration, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(&humantime::format_duration(*duration))
}

fn default_listen() -> SocketAddr {
    (Ipv4Addr::LOCALHOST, DEFAULT_PORT).into()
}

fn default_region() -> String {
    DEFAULT_REGION.to_owned()
}

fn default_domains() -> Vec<String> {
    vec!["localhost".to_owned()]
}

fn default_max_connections() -> usize {
    DEFAULT_MAX_CONNECTIONS
}

fn default_client_timeout() -> Duration {
    DEFAULT_CLIENT_TIMEOUT
}

fn default_upload_expiry() -> Duration {
    DEFAULT_UPLOAD_EXPIRY
}

fn default_write_memory() -> ByteSize {
    client_default(|options| options.write_memory_bytes)
}

fn default_read_memory() -> ByteSize {
    client_default(|options| options.read_memory_bytes)
}

fn default_cache_size() -> ByteSize {
    client_default(|options| options.cache_bytes)
}

fn default_cache_dir_size() -> ByteSize {
    ByteSize::b(Client::DISK_CACHE_BYTES)
}

fn client_default(bytes: fn(&ClientOptions) -> usize) -> ByteSize {
    ByteSize::b(bytes(&ClientOptions::new(Vec::new(), "")) as u64)
}

#[cfg(test)]
mod tests {
    use super::{GatewayConfig, InvalidConfig};

    fn with(extra: &str) -> GatewayConfig {
        toml::from_str(&format!("masters = ['127.0.0.1:7001']\n{extra}")).unwrap()
    }

    #[test]
    fn minimal_config_has_documented_defaults() {
        let config = with("");
        assert_eq!(config.check(), Ok(()));
        assert_eq!((config.listen.to_string().as_str(), config.max_connections), ("127.0.0.1:9000", 1024));
        let options = config.gateway_options(Vec::new(), Vec::new());
        assert_eq!((options.region.as_str(), options.domains), ("us-east-1", vec!["localhost".to_owned()]));
        assert_eq!((options.client_timeout.as_secs(), options.upload_expiry.as_secs()), (30, 7 * 24 * 3600));
    }

    #[test]
    fn plain_http_outside_loopback_needs_the_insecure_setting() {
        let public = |extra: &str| with(&format!("listen = '0.0.0.0:9000'\n{extra}")).check();
        assert_eq!(public(""), Err(InvalidConfig::NotLoopback("0.0.0.0:9000".parse().unwrap())));
        assert_eq!(public("insecure = true"), Ok(()));
        assert_eq!(public("tls_certificate = 'c'\ntls_key = 'k'"), Ok(()));
    }

    #[test]
    fn invalid_settings_are_named() {
        let domain = |name: &str| InvalidConfig::Domain(name.to_owned());
        for (line, expected) in [
            ("tls_key = 'k'", InvalidConfig::IncompleteTls),
            ("tls_certificate = 'c'", InvalidConfig::IncompleteTls),
            ("region = 'US East'", InvalidConfig::Region("US East".to_owned())),
            ("domains = ['a.test', 'a.test:9000']", domain("a.test:9000")),
            ("domains = '*.a.test'", domain("*.a.test")),
            ("domains = '127.0.0.1'", domain("127.0.0.1")),
            ("max_connections = 0", InvalidConfig::MaxConnections(0)),
            ("client_timeout = '0s'", InvalidConfig::TooShort("client_timeout")),
            ("upload_expiry = 0", InvalidConfig::TooShort("upload_expiry")),
            ("read_memory = 0", InvalidConfig::TooLittleMemory("read_memory")),
        ] {
            assert_eq!(with(line).check(), Err(expected), "{line}");
        }
    }

    #[test]
    fn domains_are_a_list_or_one_string() {
        for line in ["domains = ['S3.a.test', 'localhost']", "domains = 's3.a.test, localhost'"] {
            assert_eq!(with(line).domains, ["s3.a.test", "localhost"]);
        }
    }

    #[test]
    fn origins_need_a_scheme_and_no_path() {
        assert_eq!(with("cors_origins = '*, https://*.a.test:1'").cors_origins, ["*", "https://*.a.test:1"]);
        for origin in ["a.test", "https://a.test/", "*://*"] {
            assert!(toml::from_str::<GatewayConfig>(&format!("masters = ['a:1']\ncors_origins = '{origin}'")).is_err());
        }
    }

    #[test]
    fn memory_sizes_reach_the_client() {
        let options = with("write_memory = '8MiB'\nread_memory = '4MiB'\ncache_size = 0").client_options().unwrap();
        assert_eq!((options.write_memory_bytes, options.read_memory_bytes, options.cache_bytes), (8 << 20, 4 << 20, 0));
    }
}
