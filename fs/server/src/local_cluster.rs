//! The cluster of the installed service, which commands on its host find without a configuration of their own.

use std::fs::File;
use std::path::{Path, PathBuf};

use cairn_daemon::CredentialsDirectory;

use crate::config::{CONFIG_FILE, ServerConfig};
use crate::own_address::is_local;

/// The addresses and the credentials of the installed service.
#[derive(Debug)]
pub struct LocalCluster(ServerConfig);

impl LocalCluster {
    /// Returns `None` unless the service has a valid configuration. The service reports an invalid one.
    pub fn find() -> Option<Self> {
        let file = Path::new(CONFIG_FILE);
        file.exists().then(|| ServerConfig::load(Some(file)).ok()).flatten().map(Self)
    }

    /// Returns the cluster of a server with this configuration.
    pub fn of(config: ServerConfig) -> Self {
        Self(config)
    }

    /// Returns the addresses that lead to the masters. A joined host is the last of its list, and comes first.
    pub fn masters(&self) -> Vec<String> {
        self.0.hosts.all().iter().rev().map(|host| format!("{host}:{}", self.port())).collect()
    }

    /// Returns whether the master at `address` is known to belong to this cluster.
    pub fn has(&self, address: &str) -> bool {
        let Some(host) = address.strip_suffix(&format!(":{}", self.port())) else { return false };
        self.0.hosts.all().iter().any(|listed| listed == host)
            || (self.0.detects_address() && (host == "localhost" || is_local(host)))
    }

    /// Returns credentials with an administrator's rights, if this user may read any.
    pub fn access_key(&self) -> Option<PathBuf> {
        let directory = CredentialsDirectory::at(self.0.security.as_ref()?);
        [directory.administrator(), directory.master()].into_iter().find(|file| File::open(file).is_ok())
    }

    /// A configuration with an invalid base port has no running service.
    fn port(&self) -> u16 {
        self.0.base_port.saturating_add(1)
    }
}
