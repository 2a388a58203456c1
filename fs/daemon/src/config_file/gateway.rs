//! A gateway's file. [`GatewayConfig`] cannot hold newer settings, because programs construct it with all its fields.

use std::path::Path;

use cairn_proto::values::field;
use cairn_s3::for_console::ConsoleSettings;
use cairn_s3::{Declarations, GatewayConfig, WritePath};
use schemars::JsonSchema;
use serde::de::Error;
use serde::{Deserialize, Deserializer};
use toml::Table;

use super::{ConfigFileError, load, load_daemon};

const DECLARATIONS: [&str; 3] = ["buckets", "keys", "webhooks"];
const WRITE_PATH: &str = "write_path";
const CONSOLE: [&str; 2] = ["console_listen", "public_url"];

#[derive(Debug, JsonSchema)]
pub struct GatewayFile {
    #[schemars(flatten)]
    pub config: GatewayConfig,
    /// Path of uploads to the nodes: `direct` sends each chunk to its node, `relay` sends the data once through one
    /// node, and `auto` chooses by the speed of the link.
    #[schemars(with = "String", default)]
    pub write_path: WritePath,
    #[schemars(flatten)]
    pub declarations: Declarations,
    #[schemars(flatten)]
    pub console: ConsoleSettings,
}

/// With `#[serde(flatten)]`, errors would not name their setting.
impl<'de> Deserialize<'de> for GatewayFile {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (declarations, mut config): (Table, Table) =
            Table::deserialize(deserializer)?.into_iter().partition(|(name, _)| DECLARATIONS.contains(&name.as_str()));
        let write_path = config.remove(WRITE_PATH).map(field::choice).transpose();
        let (console, config): (Table, Table) =
            config.into_iter().partition(|(name, _)| CONSOLE.contains(&name.as_str()));
        Ok(Self {
            write_path: write_path
                .map_err(|error| D::Error::custom(format!("{WRITE_PATH}: {error}")))?
                .unwrap_or_default(),
            console: console.try_into().map_err(D::Error::custom)?,
            config: config.try_into().map_err(D::Error::custom)?,
            declarations: declarations.try_into().map_err(D::Error::custom)?,
        })
    }
}

impl GatewayFile {
    /// Reads the file, applies the `CAIRN_S3_*` variables, and resolves relative paths.
    pub fn load(path: &Path) -> Result<Self, ConfigFileError> {
        let newer = [&DECLARATIONS[..], &CONSOLE, &[WRITE_PATH]].concat();
        if !load::<Table>(path)?.keys().any(|name| newer.contains(&name.as_str())) {
            // Only these errors name their line.
            load_daemon::<GatewayConfig>(path, "s3")?;
        }
        let Self { mut config, write_path, mut declarations, console } = load_daemon(path, "s3")?;
        let directory = path.parent().unwrap_or(Path::new(""));
        let paths = [&mut config.access_key, &mut config.tls_certificate, &mut config.tls_key, &mut config.cache_dir];
        for file in paths.into_iter().flatten().chain(declarations.secret_files()) {
            *file = directory.join(&*file);
        }
        Ok(Self { config, write_path, declarations, console })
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

#[test]
fn write_path_is_optional_and_checked() {
    let directory = tempfile::tempdir().unwrap();
    let load = |setting: &str| {
        let path = directory.path().join("s3.toml");
        std::fs::write(&path, format!("masters = 'a:1'\n{setting}")).unwrap();
        GatewayFile::load(&path).map(|file| file.write_path)
    };
    assert_eq!([load("").unwrap(), load("write_path = 'Relay'").unwrap()], [WritePath::Auto, WritePath::Relay]);
    assert!(load("write_path = 'tree'").unwrap_err().to_string().contains("write_path"));
}
