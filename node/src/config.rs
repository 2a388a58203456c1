use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use bytesize::ByteSize;
use cairn_proto::records::{NODE_LIST_LIMIT, NODE_TEXT_LIMIT_BYTES, Pool};
use cairn_proto::security::{CredentialsError, Peer, Protection};
use cairn_proto::transport::LocalAdmission;
use cairn_proto::values::field;
use cairn_proto::wire;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::device_config::{self, DeviceConfig, InvalidDevices, min_memory};
use crate::locality::{self, Locality};
use crate::store::Compression;

/// Default memory budget of a node.
const DEFAULT_MEMORY: ByteSize = ByteSize::mib(256);

/// Default bandwidth for background work, in bytes per second. It is below the throughput of any disk, but enough to
/// rebuild 100 MiB of chunks per second.
const DEFAULT_BACKGROUND_BANDWIDTH: ByteSize = ByteSize::mib(200);

/// Minimum background bandwidth. At a lower rate, other nodes would time out while reading from this node.
const MIN_BACKGROUND_BANDWIDTH: ByteSize = ByteSize::mib(16);

/// Default scrub period. It bounds how long damage to rarely read data stays undetected.
const DEFAULT_SCRUB_PERIOD: Duration = Duration::from_hours(30 * 24);

/// The configuration of a storage node, as read from `node.toml`.
#[derive(Debug, Clone, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Config {
    /// Name of the node. It is also stored in `dir`, so the node refuses to start with another node's directory.
    pub name: String,
    /// Directory that holds the node's identity. It also holds the chunks unless `devices` is set.
    pub dir: PathBuf,
    /// Devices that store chunks, each with a `name`, a `dir` and an optional `limit`. If the list is empty, chunks are
    /// stored in the node's `dir`.
    #[serde(default)]
    pub devices: Vec<DeviceConfig>,
    /// Names of lost devices to remove permanently. Set by `--without-device`, not by the configuration file.
    #[serde(skip)]
    pub without_devices: Vec<String>,
    /// Address to listen on, as `host:port`. Port 0 selects a free port.
    #[serde(deserialize_with = "field::listen_socket")]
    #[schemars(with = "String")]
    pub listen: SocketAddr,
    /// Address at which clients, masters and other nodes connect to this node. Defaults to `listen`; required if
    /// `listen` is a wildcard address.
    #[serde(default, deserialize_with = "field::address")]
    pub advertise: Option<String>,
    /// Address of the HTTP endpoint for metrics and health checks, as `host:port`. Disabled by default.
    #[serde(default, deserialize_with = "field::listen_address")]
    pub http: Option<String>,
    /// Allows a non-loopback address for `http`. The HTTP endpoint is never encrypted.
    #[serde(default)]
    pub public_http: bool,
    /// Allows unencrypted connections from every local user, and on a non-loopback `listen` address. Implies
    /// `public_http`.
    #[serde(default)]
    pub insecure: bool,
    /// Path of the node credentials file created by `cairn security init`. If set, connections are encrypted and only
    /// members of the cluster can connect.
    #[serde(default)]
    pub credentials: Option<PathBuf>,
    /// Accepts unencrypted connections even though `credentials` is set. Use this while migrating a cluster to
    /// encryption.
    #[serde(default)]
    pub plaintext: bool,
    /// Addresses of all masters, each as `host:port`.
    #[serde(deserialize_with = "field::addresses")]
    pub masters: Vec<String>,
    /// Maximum amount of data to store, such as `500GiB`. Defaults to the whole disk minus a small reserve. Cannot be
    /// combined with `devices`, which have their own limits.
    #[serde(default, deserialize_with = "field::storage_limit")]
    #[schemars(with = "Option<String>")]
    pub limit: Option<ByteSize>,
    /// Compression of newly written cells: `none` or `lz4`. Existing cells stay readable after a change.
    #[serde(default, deserialize_with = "field::choice")]
    pub compression: Compression,
    /// Labels of the form `key=value` that describe the node's location, widest failure domain first.
    #[serde(default, deserialize_with = "locality::labels")]
    #[schemars(with = "Vec<String>")]
    pub locality: Vec<Locality>,
    /// Pool that the node enters when it first joins the cluster. Defaults to that of the node that it replaces, or else
    /// to `default`.
    #[serde(default)]
    #[schemars(with = "Option<String>")]
    pub pool: Option<Pool>,
    /// Length of the maintenance window that the node announces on a clean shutdown. The masters do not treat the node
    /// as failed during the window, which ends as soon as the node is back. Disabled by default.
    #[serde(default, deserialize_with = "field::duration")]
    #[schemars(with = "Option<String>")]
    pub planned_stop: Option<Duration>,
    /// Memory budget shared by write buffers, caches and streams. At least 64 MiB, plus 32 MiB for each device after
    /// the first. With less than 6 GiB on the host or in the cgroup, the default is halved unless `devices` is set.
    #[serde(default = "default_memory", deserialize_with = "field::capacity")]
    #[schemars(with = "String")]
    pub memory: ByteSize,
    /// Bytes per second that background work may read and write in total. This covers rebuilding and moving chunks,
    /// serving such reads to other nodes, and scrubbing. At least 16 MiB.
    #[serde(default = "default_background_bandwidth", deserialize_with = "field::bandwidth")]
    #[schemars(with = "String")]
    pub background_bandwidth: ByteSize,
    /// Period in which the scrubber reads and verifies all stored data once.
    #[serde(
        default = "default_scrub_period",
        deserialize_with = "field::period",
        serialize_with = "humantime_serde::serialize"
    )]
    #[schemars(with = "String")]
    pub scrub_period: Duration,
}

/// An error in the node configuration.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidConfig {
    /// `listen` is not a loopback address, connections are not encrypted, and `insecure` is not set.
    #[error(
        "listen = {0} is reachable from other machines and traffic is not encrypted; give the node \
         credentials with cairn security init, listen on 127.0.0.1, or allow it with --insecure (insecure = \
         true)"
    )]
    NotLoopback(SocketAddr),
    /// The node name is empty.
    #[error("name is empty; give the node a name")]
    NoName,
    /// The list of masters is empty.
    #[error("masters is empty; add the host:port of at least one master")]
    NoMasters,
    /// `listen` is a wildcard address and `advertise` is not set.
    #[error("listen = {0} is a wildcard address that clients cannot connect to; set advertise = \"host:port\"")]
    NoAdvertisedAddress(SocketAddr),
    /// `memory` is below the minimum.
    #[error("memory = {0} is too low; set it to at least {minimum}", minimum = min_memory(1))]
    Memory(ByteSize),
    /// The device list is invalid.
    #[error(transparent)]
    Devices(#[from] InvalidDevices),
    /// `background_bandwidth` is below the minimum.
    #[error(
        "background_bandwidth = {0} is too low; set it to at least {MIN_BACKGROUND_BANDWIDTH} per second (it \
         cannot be unlimited)"
    )]
    BackgroundBandwidth(ByteSize),
    /// The name, the advertised address or the locality exceeds the limits that the masters enforce.
    #[error(
        "name, advertise or locality is too long; use at most {NODE_LIST_LIMIT} labels, and {NODE_TEXT_LIMIT_BYTES} \
         bytes for each name, address, key and value"
    )]
    TooLong,
}

fn default_memory() -> ByteSize {
    DEFAULT_MEMORY
}

fn default_background_bandwidth() -> ByteSize {
    DEFAULT_BACKGROUND_BANDWIDTH
}

fn default_scrub_period() -> Duration {
    DEFAULT_SCRUB_PERIOD
}

impl Config {
    /// Validates the configuration without opening any file or socket.
    pub fn check(&self) -> Result<(), InvalidConfig> {
        if self.name.is_empty() {
            return Err(InvalidConfig::NoName);
        }
        if self.masters.is_empty() {
            return Err(InvalidConfig::NoMasters);
        }
        let labels = self.labels();
        let mut texts =
            labels.iter().flat_map(|label| [&label.key, &label.value]).chain([&self.name]).chain(&self.advertise);
        if labels.len() > NODE_LIST_LIMIT || texts.any(|text| text.len() > NODE_TEXT_LIMIT_BYTES) {
            return Err(InvalidConfig::TooLong);
        }
        let is_encrypted = self.credentials.is_some() && !self.plaintext;
        if !self.listen.ip().is_loopback() && !self.insecure && !is_encrypted {
            return Err(InvalidConfig::NotLoopback(self.listen));
        }
        if self.listen.ip().is_unspecified() && self.advertise.is_none() {
            return Err(InvalidConfig::NoAdvertisedAddress(self.listen));
        }
        if self.memory < min_memory(1) {
            return Err(InvalidConfig::Memory(self.memory));
        }
        device_config::check(&self.devices, self.memory)?;
        if self.limit.is_some() && !self.devices.is_empty() {
            return Err(InvalidDevices::NodeLimitWithDevices.into());
        }
        if self.background_bandwidth < MIN_BACKGROUND_BANDWIDTH {
            return Err(InvalidConfig::BackgroundBandwidth(self.background_bandwidth));
        }
        Ok(())
    }

    /// Loads the TLS settings. Returns `None` if `credentials` is not set.
    pub fn protection(&self) -> Result<Option<Protection>, CredentialsError> {
        Protection::of_daemon(self.credentials.as_deref(), Peer::Node, self.plaintext)
    }

    /// Returns the rule for connections without credentials, unless the listener admits all or none of them.
    pub fn local_admission(&self) -> Option<LocalAdmission> {
        LocalAdmission::of_daemon(self.credentials.is_some(), self.plaintext, self.insecure)
    }

    /// Returns the locality labels in their wire format.
    pub fn labels(&self) -> Vec<wire::Label> {
        self.locality.iter().map(wire::Label::from).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::{Config, InvalidConfig};
    use crate::device_config::InvalidDevices;

    const MINIMAL: &str = r#"
        name = "node-1"
        dir = "/nowhere"
        listen = "127.0.0.1:0"
        masters = ["127.0.0.1:7001"]
    "#;

    fn with(extra: &str) -> Config {
        toml::from_str(&format!("{MINIMAL}\n{extra}")).unwrap()
    }

    #[test]
    fn minimal_config_has_documented_defaults() {
        let config = with("");
        assert_eq!(config.memory.as_u64(), 256 << 20);
        assert_eq!(config.background_bandwidth.as_u64(), 200 << 20);
        assert_eq!(config.scrub_period.as_secs(), 30 * 24 * 3600);
        assert_eq!((config.limit, config.planned_stop), (None, None));
        assert!(!config.insecure);
        assert_eq!(config.check(), Ok(()));
    }

    #[test]
    fn labels_keep_their_order() {
        let labels = with(r#"locality = ["region=a", "rack=r1"]"#).labels();
        assert_eq!(labels[0].key, "region");
        assert_eq!(labels[1].value, "r1");
        for typed in ["'region=a,rack=r1'", "['region=a,rack=r1']", "'region=a rack=r1'", "['region = a', ' rack=r1']"]
        {
            assert_eq!(with(&format!("locality = {typed}")).labels(), labels, "{typed}");
        }
    }

    #[test]
    fn common_value_spellings_are_accepted() {
        let config = with("compression = 'LZ4'\nbackground_bandwidth = '100MB/s'\nadvertise = 'http://n1:7011/'");
        assert_eq!(config.compression, super::Compression::Lz4);
        assert_eq!(config.background_bandwidth.as_u64(), 100_000_000);
        assert_eq!(config.advertise.as_deref(), Some("n1:7011"));
        assert_eq!(with("limit = 500_000_000_000").limit, Some(bytesize::ByteSize::gb(500)));
    }

    #[test]
    fn overlong_label_is_rejected() {
        assert_eq!(with(&format!("locality = 'dc={}'", "a".repeat(256))).check(), Ok(()));
        assert_eq!(with(&format!("locality = 'dc={}'", "a".repeat(257))).check(), Err(InvalidConfig::TooLong));
    }

    #[test]
    fn label_without_value_is_rejected() {
        let text = format!("{MINIMAL}\nlocality = [\"rack\"]");
        assert!(toml::from_str::<Config>(&text).unwrap_err().to_string().contains("key=value"));
    }

    #[test]
    fn unknown_setting_is_rejected() {
        assert!(toml::from_str::<Config>(&format!("{MINIMAL}\nlimits = \"1G\"")).is_err());
    }

    #[test]
    fn listening_outside_loopback_needs_the_insecure_setting() {
        let mut config = with("");
        config.listen = "192.0.2.1:7100".parse().unwrap();
        assert_eq!(config.check(), Err(InvalidConfig::NotLoopback(config.listen)));
        config.insecure = true;
        assert_eq!(config.check(), Ok(()));
        (config.insecure, config.credentials) = (false, Some("/etc/cairn/node.pem".into()));
        assert_eq!(config.check(), Ok(()), "credentials allow a public address");
        config.plaintext = true;
        assert_eq!(config.check(), Err(InvalidConfig::NotLoopback(config.listen)));
    }

    #[test]
    fn wildcard_listen_address_requires_advertise() {
        let mut config = with("insecure = true");
        config.listen = "0.0.0.0:7100".parse().unwrap();
        assert_eq!(config.check(), Err(InvalidConfig::NoAdvertisedAddress(config.listen)));
        config.advertise = Some("node-1.example:7100".to_owned());
        assert_eq!(config.check(), Ok(()));
    }

    #[test]
    fn limits_are_set_per_device() {
        let devices = "devices = [{ name = \"a\", dir = \"/x\", limit = \"1GiB\" }, { name = \"b\", dir = \"/y\" }]";
        let config = with(devices);
        assert_eq!(config.check(), Ok(()));
        assert_eq!(config.devices[0].limit, Some(bytesize::ByteSize::gib(1)));
        let both = with(&format!("{devices}\nlimit = \"2GiB\""));
        assert_eq!(both.check(), Err(InvalidDevices::NodeLimitWithDevices.into()));
        assert!(matches!(with(&format!("{devices}\nmemory = \"64MiB\"")).check(), Err(InvalidConfig::Devices(_))));
    }

    #[test]
    fn too_little_memory_is_refused() {
        assert!(matches!(with("memory = \"8MiB\"").check(), Err(InvalidConfig::Memory(_))));
    }

    #[test]
    fn low_background_bandwidth_is_rejected() {
        let config = with("background_bandwidth = \"1MiB\"");
        assert!(matches!(config.check(), Err(InvalidConfig::BackgroundBandwidth(_))));
        assert_eq!(with("background_bandwidth = \"16MiB\"").check(), Ok(()));
    }
}
