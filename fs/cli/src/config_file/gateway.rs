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
pub(crate) struct GatewayFile {
    #[schemars(flatten)]
    pub(crate) config: GatewayConfig,
    #[schemars(flatten)]
    pub(crate) declarations: Declarations,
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
    pub(crate) fn load(path: &Path) -> Result<Self, ConfigFileError> {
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
