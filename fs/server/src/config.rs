//! The server's configuration file, and the values that override it.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use cairn_daemon::config_file;
use cairn_master::plan::ChunkCounts;
use cairn_node::DiskSleep;
use cairn_proto::records::Pool;
use cairn_proto::wire::Label;
use cairn_report::Failure;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use toml::{Table, Value};

use crate::backup_schedule::BackupSchedule;
use crate::failure::ServerFailure;
use crate::host_list::HostList;
use crate::pool_flag::PoolFlag;
use crate::stray_hosts;

/// The configuration file of the installed service.
pub const CONFIG_FILE: &str = "/etc/cairn/server.toml";
/// The directory with the credentials of the installed service.
pub const SECURITY_DIR: &str = "/etc/cairn/security";
/// Maximum number of disks of one host, which the block of ports limits.
pub(crate) const MAX_DISKS: u16 = 80;
const MIN_PROBE_INTERVAL: Duration = Duration::from_secs(1);
const DEFAULT_BASE_PORT: u16 = 7000;
/// Highest base port that leaves space for all ports of a host.
const MAX_BASE_PORT: u16 = 65_000;
/// The lists in `[gateway]` whose entries have paths, each with the name of such a path.
const GATEWAY_LIST_PATHS: [(&str, &str); 4] =
    [("keys", "secret_file"), ("webhooks", "url_file"), ("webhooks", "token_file"), ("webhooks", "ca_file")];

/// The configuration of `cairn server`, as read from `server.toml`.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent settings")]
pub struct ServerConfig {
    /// Names or IP addresses of this host and others of the cluster; for a new cluster, all of them in the same order
    /// on each. By default, the cluster has one host and listens only on loopback.
    #[serde(default, skip_serializing_if = "HostList::is_default")]
    #[schemars(with = "Vec<String>")]
    pub(crate) hosts: HostList,
    /// This host's entry in `hosts`. By default, the entry that has an address of this host.
    pub(crate) host: Option<String>,
    /// Without `hosts`, listens on all IPv4 addresses, and uses the one on the default route as this host's entry.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) detect_address: bool,
    /// One directory for each disk. The first directory of the first start also holds the master. Paths are relative
    /// to this file.
    #[serde(default)]
    pub(crate) disks: Vec<PathBuf>,
    /// The entries of `disks` that this host's masters prefer, such as SSDs. By default, the first ones.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) master_disks: Vec<PathBuf>,
    /// The pool of the new disks that `pools` does not list. By default, `default`.
    #[schemars(with = "Option<String>")]
    pub(crate) pool: Option<Pool>,
    /// The entries of `disks` in each pool, such as `{ fast = ["/mnt/ssd1"] }`. A disk enters its pool when it first
    /// joins; `cairn node set-pool` changes it later.
    #[serde(default)]
    #[schemars(with = "BTreeMap<String, Vec<String>>")]
    pub(crate) pools: BTreeMap<Pool, Vec<PathBuf>>,
    /// Leaves idle disks without a master alone, so that they can spin down.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) disk_sleep: bool,
    /// Time after which `disk_sleep` wakes an idle disk for a probe. By default, 12 hours.
    #[serde(default, with = "humantime_serde", skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub(crate) disk_probe_interval: Option<Duration>,
    /// Directory with `master.pem` and `node.pem` from `cairn security init`, and `administrator.pem` for `s3`.
    pub(crate) security: Option<PathBuf>,
    /// Allows a cluster without `security` outside loopback. Anyone who reaches it can read and delete all data.
    #[serde(default)]
    pub(crate) insecure: bool,
    /// File with the key that encrypts new disks and unlocks encrypted ones. It must not be on any of them.
    pub(crate) encryption_key: Option<PathBuf>,
    /// Layout of a new cluster, such as `6+3`. By default, the layout follows the numbers of hosts and disks.
    #[schemars(with = "Option<String>")]
    pub(crate) layout: Option<ChunkCounts>,
    /// Runs an S3 gateway on port 9000. It listens only on loopback unless it has a certificate or is `insecure`.
    #[serde(default)]
    pub(crate) s3: bool,
    /// Serves the web console on port 9001, under the same rules. It needs `s3`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) console: bool,
    /// Serves the status page and the metrics only on loopback.
    #[serde(default)]
    pub(crate) private_http: bool,
    /// First port of a block of 200. It must be the same on all hosts, and cannot be changed later.
    #[serde(default = "default_base_port")]
    pub(crate) base_port: u16,
    /// Schedules backups of the files, the settings and the metadata to a directory or an S3 bucket.
    pub(crate) backup: Option<BackupSchedule>,
    /// Further settings of the master; see `cairn config reference master`.
    #[serde(default)]
    #[schemars(with = "BTreeMap<String, serde_json::Value>")]
    pub(crate) master: Table,
    /// Further settings of every node; see `cairn config reference node`.
    #[serde(default)]
    #[schemars(with = "BTreeMap<String, serde_json::Value>")]
    pub(crate) node: Table,
    /// Further settings of the S3 gateway, such as its `buckets`, `keys` and `webhooks`; see `cairn config reference s3`.
    #[serde(default)]
    #[schemars(with = "BTreeMap<String, serde_json::Value>")]
    pub(crate) gateway: Table,
}

fn default_base_port() -> u16 {
    DEFAULT_BASE_PORT
}

/// Values that take precedence over those of a [`ServerConfig`]. An empty or false value overrides nothing.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent settings")]
pub struct ConfigOverrides {
    pub disks: Vec<PathBuf>,
    pub hosts: Option<HostList>,
    pub host: Option<String>,
    pub security: Option<PathBuf>,
    pub insecure: bool,
    pub encryption_key: Option<PathBuf>,
    pub layout: Option<ChunkCounts>,
    pub s3: bool,
    pub console: bool,
    pub disk_sleep: bool,
    pub master_disks: Vec<PathBuf>,
    pub pools: Vec<PoolFlag>,
    pub base_port: Option<u16>,
    pub locality: Vec<Label>,
}

impl ConfigOverrides {
    /// Returns `file` with these values in place of its settings.
    pub fn apply(self, mut file: ServerConfig) -> Result<ServerConfig, Failure> {
        if let Some(hosts) = &self.hosts {
            stray_hosts::check(hosts, &self.disks, &file.disks)?;
        }
        if !self.locality.is_empty() {
            let labels: Vec<String> = self.locality.iter().map(|it| format!("{}={}", it.key, it.value)).collect();
            file.node.insert("locality".to_owned(), labels.into());
        }
        let lists_disks = !self.disks.is_empty();
        let config = ServerConfig {
            detect_address: file.detect_address && self.hosts.is_none() && self.host.is_none(),
            disks: if self.disks.is_empty() { file.disks } else { self.disks },
            hosts: self.hosts.unwrap_or(file.hosts),
            host: self.host.or(file.host),
            security: self.security.or(file.security),
            insecure: self.insecure || file.insecure,
            encryption_key: self.encryption_key.or(file.encryption_key),
            layout: self.layout.or(file.layout),
            s3: self.s3 || file.s3,
            console: self.console || file.console,
            disk_sleep: self.disk_sleep || file.disk_sleep,
            master_disks: if self.master_disks.is_empty() { file.master_disks } else { self.master_disks },
            base_port: self.base_port.unwrap_or(file.base_port),
            ..file
        };
        let mut config = config.relative_to(Path::new(""))?;
        config.override_pools(self.pools, lists_disks)?;
        Ok(config)
    }
}

impl ServerConfig {
    /// Reads the file, if any, and applies the `CAIRN_SERVER_*` variables.
    pub fn load(path: Option<&Path>) -> Result<Self, Failure> {
        let config: Self = config_file::load_daemon(path.unwrap_or(Path::new("/dev/null")), "server")?;
        config.relative_to(path.and_then(Path::parent).unwrap_or(Path::new("")))
    }

    /// Returns the pool that is declared for the disk at `path`.
    pub(crate) fn pool_of(&self, path: &Path) -> Option<Pool> {
        let listing = self.pools.iter().find(|(_, disks)| disks.iter().any(|disk| disk == path));
        listing.map(|(pool, _)| *pool).or(self.pool)
    }

    /// Returns the number of disks that are declared for a named pool.
    pub(crate) fn pooled_disks(&self) -> u8 {
        let pooled = self.disks.iter().filter(|disk| self.pool_of(disk).is_some_and(|pool| !pool.is_default()));
        pooled.count().try_into().unwrap_or(u8::MAX)
    }

    /// Applies `flags`, and keeps the pools of the other disks. With `has_new_list`, forgets those that it omits.
    fn override_pools(&mut self, flags: Vec<PoolFlag>, has_new_list: bool) -> Result<(), Failure> {
        let (mut named, mut of_host) = (Vec::new(), None);
        for PoolFlag { pool, disk } in flags {
            match disk {
                Some(disk) => named.push((pool, absolute(&disk)?)),
                None if of_host.replace(pool).is_some_and(|earlier| earlier != pool) => {
                    return Err(Failure::usage(
                        "--pool gives this host two pools; name each disk, as in fast=/mnt/ssd1",
                    ));
                }
                None => self.pool = of_host,
            }
        }
        for disks in self.pools.values_mut() {
            disks.retain(|disk| named.iter().all(|(_, it)| it != disk) && (!has_new_list || self.disks.contains(disk)));
        }
        for (pool, disk) in named {
            self.pools.entry(pool).or_default().push(disk);
        }
        self.pools.retain(|_, disks| !disks.is_empty());
        Ok(())
    }

    pub(crate) fn detects_address(&self) -> bool {
        self.detect_address && self.hosts.is_default() && self.host.is_none()
    }

    /// Returns the time that any access to a disk may spend waiting for it to wake.
    pub(crate) fn wake_time(&self) -> Duration {
        if self.disk_sleep { DiskSleep::WAKE_TIME } else { Duration::ZERO }
    }

    /// Formats the file without empty tables, because TOML would refuse an appended table of the same name.
    pub(crate) fn to_toml(&self) -> String {
        let all = Table::try_from(self).expect("the configuration has only UTF-8 paths and TOML values");
        let used = all.into_iter().filter(|(_, value)| value.as_table().is_none_or(|table| !table.is_empty()));
        used.collect::<Table>().to_string()
    }

    /// Returns the target of the scheduled backups, if that is a directory.
    #[must_use]
    pub fn backup_directory(&self) -> Option<&Path> {
        self.backup.as_ref()?.directory()
    }

    /// Returns the further directory for the automatic backups of the metadata.
    #[must_use]
    pub fn master_backup_directory(&self) -> Option<&Path> {
        self.master.get("backup")?.get("dir")?.as_str().map(Path::new)
    }

    /// Repeats the configured durations that protect data in words.
    #[doc(hidden)]
    pub fn durations_in_words(&self) -> Vec<String> {
        let master = config_file::durations::of_master(&self.master);
        self.backup.iter().map(BackupSchedule::in_words).chain(master).collect()
    }

    fn relative_to(mut self, directory: &Path) -> Result<Self, Failure> {
        let disks = self.disks.iter_mut().chain(&mut self.master_disks).chain(self.pools.values_mut().flatten());
        for path in disks.chain(&mut self.security).chain(&mut self.encryption_key) {
            *path = absolute(&directory.join(&*path))?;
        }
        if let Some(backup) = &mut self.backup {
            backup.resolve_target(directory)?;
            for path in backup.paths() {
                *path = absolute(&directory.join(&*path))?;
            }
        }
        for key in ["access_key", "tls_certificate", "tls_key", "cache_dir"] {
            if let Some(Value::String(path)) = self.gateway.get_mut(key) {
                *path = absolute(&directory.join(&*path))?.display().to_string();
            }
        }
        for (list, key) in GATEWAY_LIST_PATHS {
            for entry in self.gateway.get_mut(list).and_then(Value::as_array_mut).into_iter().flatten() {
                if let Some(Value::String(path)) = entry.get_mut(key) {
                    *path = absolute(&directory.join(&*path))?.display().to_string();
                }
            }
        }
        Ok(self)
    }

    /// Validates the server's own settings without opening any file or socket.
    pub(crate) fn check(&self) -> Result<(), ServerFailure> {
        let invalid = |why| Err(ServerFailure::Settings(why));
        if !(1..=usize::from(MAX_DISKS)).contains(&self.disks.len()) {
            let count = self.disks.len();
            return invalid(format!(
                "{count} disks are listed; list 1 to {MAX_DISKS} directories, as in: cairn server /mnt/disk1 /mnt/disk2"
            ));
        }
        for (index, disk) in self.disks.iter().enumerate() {
            let path = disk.display().to_string();
            if path.contains(['{', '*']) {
                return invalid(format!("{path} is a pattern that no shell has expanded; list each directory"));
            }
            if let Some(other) =
                self.disks[..index].iter().find(|other| other.starts_with(disk) || disk.starts_with(other))
            {
                return invalid(format!("{} and {path} overlap; list each disk once", other.display()));
            }
        }
        if let Some(stray) = self.master_disks.iter().find(|disk| !self.disks.contains(disk)) {
            let stray = stray.display();
            return invalid(format!(
                "the master disk {stray} is not among the disks; list it there, or change --master-disk (master_disks)"
            ));
        }
        for (pool, disk) in self.pools.iter().flat_map(|(pool, disks)| disks.iter().map(move |disk| (*pool, disk))) {
            let path = disk.display();
            if !self.disks.contains(disk) {
                return invalid(format!(
                    "{path} of the pool {pool} is not among the disks; list it there, or change --pool (pools)"
                ));
            }
            if let Some(other) = self.pool_of(disk).filter(|other| *other != pool) {
                return invalid(format!("{path} is in the pools {other} and {pool}; name it in only one"));
            }
        }
        if self.disk_probe_interval.is_some_and(|interval| interval < MIN_PROBE_INTERVAL) {
            return invalid("disk_probe_interval is too short; set it to at least 1s".to_owned());
        }
        if !(1..=MAX_BASE_PORT).contains(&self.base_port) {
            return invalid(format!("the base port {} is out of range; use 1 to {MAX_BASE_PORT}", self.base_port));
        }
        self.backup.iter().try_for_each(BackupSchedule::check).map_err(ServerFailure::Settings)
    }
}

/// Makes a path absolute without accessing it, because its disk may hang. Fails unless it is UTF-8, as TOML requires.
pub(crate) fn absolute(path: &Path) -> Result<PathBuf, Failure> {
    let path: PathBuf = std::path::absolute(path).map_err(Failure::file("resolve", path))?.components().collect();
    if path.to_str().is_none() {
        return Err(ServerFailure::Settings(format!("{} is not valid UTF-8; rename it", path.display())).into());
    }
    Ok(path)
}

#[test]
fn files_of_webhooks_are_relative_to_the_configuration() {
    let text = "gateway.webhooks = [{ name = 'a', url_file = 'u', token_file = 't', ca_file = '/c' }]";
    let config = toml::from_str::<ServerConfig>(text).unwrap().relative_to(Path::new("/etc")).unwrap();
    let paths = ["url_file", "token_file", "ca_file"].map(|key| config.gateway["webhooks"][0][key].as_str());
    assert_eq!(paths, ["/etc/u", "/etc/t", "/c"].map(Some));
}

#[test]
fn tables_can_be_appended_to_a_generated_file() {
    let generated = toml::from_str::<ServerConfig>("disks = ['/d']").unwrap().to_toml();
    let edited = format!("{generated}[master]\n[node]\n[gateway]\ninsecure = true\n");
    assert!(toml::from_str::<ServerConfig>(&edited).unwrap().gateway.contains_key("insecure"));
}

#[test]
fn pool_flags_change_only_the_disks_that_they_name() {
    let text = "disks = ['/a', '/b', '/c']\npools = { fast = ['/a', '/b', '/gone'] }";
    let mut config = toml::from_str::<ServerConfig>(text).unwrap();
    config.check().unwrap_err();
    config.override_pools(["default=/b/", "lab"].map(|flag| flag.parse().unwrap()).into(), true).unwrap();
    let config = toml::from_str::<ServerConfig>(&config.to_toml()).unwrap();
    config.check().unwrap();
    assert_eq!(
        ["/a", "/b", "/c"].map(|disk| config.pool_of(Path::new(disk)).unwrap().to_string()),
        ["fast", "default", "lab"]
    );
    assert_eq!(config.pooled_disks(), 2);
}
