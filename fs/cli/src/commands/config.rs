//! `cairn config`: validates configuration files and prints the configuration reference.

use std::path::{Path, PathBuf};

use cairn_daemon::config_file::reference::reference;
use cairn_daemon::{config_file, startup_checks};
use cairn_proto::security::{Credentials, Protection};
use cairn_report::{ExitStatus, Failure};
use cairn_server::{self, LocalCluster, ServerConfig};
use clap::{Args, Subcommand, ValueEnum};

use crate::arguments::backup_target::check_setting;
use crate::connection::ClientConfigFile;
use crate::output::console;

#[cfg(feature = "s3")]
use config_file::gateway::GatewayFile;

/// The settings of an S3 gateway that a client's file does not have.
const GATEWAY_SETTINGS: [&str; 23] = [
    "listen",
    "tls_certificate",
    "tls_key",
    "insecure",
    "http",
    "public_http",
    "region",
    "domains",
    "cors_origins",
    "max_connections",
    "client_timeout",
    "upload_expiry",
    "write_memory",
    "read_memory",
    "cache_size",
    "cache_dir",
    "cache_dir_size",
    "write_path",
    "buckets",
    "keys",
    "webhooks",
    "console_listen",
    "public_url",
];

/// Arguments of `cairn config`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  cairn config check /etc/cairn/cairn.toml\n  cairn config reference node")]
pub(crate) struct ConfigArguments {
    #[command(subcommand)]
    command: ConfigCommand,
}

#[derive(Debug, Subcommand)]
enum ConfigCommand {
    /// Check that a server, master, node, S3 gateway or client configuration file is valid on this host
    #[command(after_help = "Example:\n  cairn config check /etc/cairn/cairn.toml")]
    Check {
        /// Configuration file to check
        file: PathBuf,
    },
    /// Print every setting of a daemon with its description and default
    #[command(after_help = "Examples:\n  cairn config reference master\n  cairn config reference node > node.toml")]
    Reference {
        /// Daemon whose settings to print
        #[arg(value_enum, ignore_case = true)]
        daemon: Daemon,
    },
}

/// A daemon that is started with a configuration file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Daemon {
    Master,
    Node,
    S3,
    Server,
}

/// The kind of process that a configuration file is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ConfigKind {
    Master,
    Node,
    Gateway,
    Server,
    Client,
}

impl ConfigArguments {
    pub(crate) fn subject(&self) -> String {
        match &self.command {
            ConfigCommand::Check { file } => format!("config check {}", file.display()),
            ConfigCommand::Reference { .. } => "config reference".to_owned(),
        }
    }

    pub(crate) async fn run(self) -> Result<ExitStatus, Failure> {
        let file = match self.command {
            ConfigCommand::Check { file } => file,
            ConfigCommand::Reference { daemon } => {
                let text = match daemon {
                    Daemon::Master => reference::<cairn_master::ConfigFile>("master"),
                    Daemon::Server => reference::<ServerConfig>("server"),
                    Daemon::Node => reference::<cairn_node::Config>("node"),
                    #[cfg(feature = "s3")]
                    Daemon::S3 => reference::<GatewayFile>("s3"),
                    #[cfg(not(feature = "s3"))]
                    Daemon::S3 => return Err(Failure::BuiltWithoutS3),
                };
                console::line(text.trim_end())?;
                return Ok(ExitStatus::Done);
            }
        };
        let kind = check(&file).await?;
        let kind = match kind {
            ConfigKind::Master => "a master",
            ConfigKind::Node => "a node",
            ConfigKind::Gateway => "an S3 gateway",
            ConfigKind::Server => "a server",
            ConfigKind::Client => "clients",
        };
        console::line(format_args!("{} is valid for {kind}", file.display()))?;
        Ok(ExitStatus::Done)
    }
}

/// Loads a configuration file with this process's environment overrides, and runs the startup checks.
async fn check(path: &Path) -> Result<ConfigKind, Failure> {
    let text = config_file::read(path)?;
    let mut file = config_file::parse(path, &text)?;
    let kind = detect_kind(&file);
    match kind {
        ConfigKind::Master => {
            let config = config_file::load_daemon::<cairn_master::ConfigFile>(path, "master")?.config;
            startup_checks::master(&config).await?;
            let members = config.members.into_iter().map(|member| member.address);
            let masters = members.chain(config.address).chain(config.join).collect();
            check_setting("backup.dir", config.backup.dir.as_deref(), masters, config.credentials).await?;
            config_file::apply_variables::<cairn_master::ConfigFile>(&mut file, "master");
            config_file::durations::of_master(&file).into_iter().for_each(console::message);
        }
        ConfigKind::Node => startup_checks::node(&config_file::load_daemon(path, "node")?).await?,
        #[cfg(feature = "s3")]
        ConfigKind::Gateway => {
            let GatewayFile { config, declarations, .. } = GatewayFile::load(path)?;
            declarations.read().map_err(Failure::usage)?;
            startup_checks::gateway(&config).await?;
        }
        #[cfg(not(feature = "s3"))]
        ConfigKind::Gateway => return Err(Failure::BuiltWithoutS3),
        ConfigKind::Server => {
            let config = ServerConfig::load(Some(path))?;
            Box::pin(cairn_server::check(config.clone())).await?.into_iter().for_each(console::warning);
            let cluster = LocalCluster::of(config.clone());
            for (setting, directory) in
                [("backup.target", config.backup_directory()), ("master.backup.dir", config.master_backup_directory())]
            {
                check_setting(setting, directory, cluster.masters(), cluster.access_key()).await?;
            }
            config.durations_in_words().into_iter().for_each(console::message);
        }
        ConfigKind::Client => {
            if let Some(file) = ClientConfigFile::parse(path, &text)?.access_key {
                Protection::new(&Credentials::read(&file)?, false)?;
            }
        }
    }
    Ok(kind)
}

/// Infers the kind of configuration file from its keys: only servers have disks, only masters have an id, and only
/// masters and nodes have a name and a directory.
fn detect_kind(file: &toml::Table) -> ConfigKind {
    let has = |names: &[&str]| names.iter().any(|name| file.contains_key(*name));
    let server_settings = config_file::schema::settings_of::<ServerConfig>();
    if has(&["disks", "hosts"]) {
        ConfigKind::Server
    } else if has(&["id", "members", "join"]) {
        ConfigKind::Master
    } else if has(&["name", "dir"]) {
        ConfigKind::Node
    } else if has(&GATEWAY_SETTINGS) {
        ConfigKind::Gateway
    } else if server_settings.iter().any(|setting| file.contains_key(&setting.path[0])) {
        // A variable or the command line supplies the disks.
        ConfigKind::Server
    } else {
        ConfigKind::Client
    }
}

#[cfg(test)]
mod tests {
    use super::{ConfigKind, Failure, check};

    async fn check_text(text: &str) -> Result<ConfigKind, Failure> {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file.toml");
        std::fs::write(&path, text).unwrap();
        check(&path).await
    }

    const MASTER: &str = "id = 1\nname = 'm'\nmemory = '2GiB'\ndir = '/m'\nlisten = '127.0.0.1:1'\n\
                          members = [{ id = 1, name = 'm', address = '127.0.0.1:1' }]\n";
    const NODE: &str = "name = 'n'\ndir = '/n'\nlisten = '127.0.0.1:1'\nmasters = ['127.0.0.1:2']\n";

    #[tokio::test]
    async fn config_check_detects_master_node_and_client_files() {
        assert_eq!(check_text(MASTER).await.unwrap(), ConfigKind::Master);
        assert_eq!(check_text(NODE).await.unwrap(), ConfigKind::Node);
        assert_eq!(check_text("masters = ['a:1']").await.unwrap(), ConfigKind::Client);
    }

    #[cfg(feature = "s3")]
    #[tokio::test]
    async fn config_check_detects_gateway_files_by_any_of_their_own_settings() {
        assert_eq!(check_text("masters = ['a:1']\nregion = 'eu'").await.unwrap(), ConfigKind::Gateway);
        check_text("masters = ['a:1']\nlisten = '127.0.0.1:1'\nhttp = '127.0.0.1:1'").await.unwrap_err();
        let settings = super::config_file::schema::settings_of::<super::GatewayFile>();
        let mut names: Vec<String> = settings.iter().map(|setting| setting.path.join(".")).collect();
        names.retain(|name| !["masters", "access_key", "locality"].contains(&name.as_str()));
        assert_eq!(names, super::GATEWAY_SETTINGS);
    }

    #[test]
    fn config_check_detects_server_files_without_disks() {
        for text in ["[backup]\ntarget = 's3://vault/site'", "s3 = true", "[gateway]\nregion = 'eu'"] {
            assert_eq!(super::detect_kind(&text.parse().unwrap()), ConfigKind::Server, "{text}");
        }
    }

    #[tokio::test]
    async fn config_check_rejects_invalid_files() {
        for wrong in [MASTER.replace("id = 1, ", "id = 2, "), NODE.replace("['127.0.0.1:2']", "[]"), "a".to_owned()] {
            check_text(&wrong).await.expect_err(&wrong);
        }
    }
}
