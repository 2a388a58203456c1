//! A gateway's file. [`GatewayConfig`] cannot hold the declarations, because programs construct it with all its fields.

use std::path::Path;

use cairn_s3::{Declarations, GatewayConfig};
use schemars::JsonSchema;
use serde::de::Error;
use serde::{Deserialize, Deserializer};
use toml::Table;

use super::{ConfigFileError, load, load_daemon};

const DECLARATIONS: [&str; 2] = ["buckets", "keys"];

#[derive(Debug, JsonSchema)]
pub struct GatewayFile {
    #[schemars(flatten)]
    pub config: GatewayConfig,
    #[schemars(flatten)]
    pub declarations: Declarations,
}

/// With `#[serde(flatten)]`, errors would not name their setting.
impl<'de> Deserialize<'de> for GatewayFile {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (declarations, config): (Table, Table) =
            Table::deserialize(deserializer)?.into_iter().partition(|(name, _)| DECLARATIONS.contains(&name.as_str()));
        Ok(Self {
            config: config.try_into().map_err(D::Error::custom)?,
            declarations: declarations.try_into().map_err(D::Error::custom)?,
        })
    }
}

impl GatewayFile {
    /// Reads the file, applies the `CAIRN_S3_*` variables, and resolves relative paths.
    pub fn load(path: &Path) -> Result<Self, ConfigFileError> {
        if !load::<Table>(path)?.keys().any(|name| DECLARATIONS.contains(&name.as_str())) {
            // These errors quote their line, which in a declaration could hold a misplaced secret.
            load_daemon::<GatewayConfig>(path, "s3")?;
        }
        let Self { mut config, mut declarations } = load_daemon(path, "s3")?;
        let directory = path.parent().unwrap_or(Path::new(""));
        let paths = [&mut config.access_key, &mut config.tls_certificate, &mut config.tls_key, &mut config.cache_dir];
        for file in paths.into_iter().flatten().chain(declarations.secret_files()) {
            *file = directory.join(&*file);
        }
        Ok(Self { config, declarations })
    }
}

#[test]
fn gateway_paths_are_relative_to_the_file() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("s3.toml");
    std::fs::write(&path, "masters = 'a:1'\naccess_key = 'key.pem'\ntls_key = '/etc/tls.pem'").unwrap();
    let config = GatewayFile::load(&path).unwrap().config;
    assert_eq!(config.access_key, Some(directory.path().join("key.pem")));
    assert_eq!(config.tls_key.as_deref(), Some(Path::new("/etc/tls.pem")));
}
