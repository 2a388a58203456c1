//! `cairn config`: looks at configuration files before a daemon does.

mod environment;
pub(crate) mod preflight;
mod reference;
mod settings;

use std::path::{Path, PathBuf};

use cairn_proto::security::{Credentials, Protection};
use clap::{Args, Subcommand, ValueEnum};

use crate::cli::config_file::{self, ClientConfigFile};
use crate::cli::output::{ExitStatus, Failure, console};
pub(crate) use environment::overlay;
use reference::reference;
pub(crate) use settings::settings_of;

/// `cairn config`: looks at configuration files.
#[derive(Debug, Args)]
pub(crate) struct ConfigArguments {
    #[command(subcommand)]
    command: ConfigCommand,
}

#[derive(Debug, Subcommand)]
enum ConfigCommand {
    /// Check that a master, a node or a client can start with a file on this host
    Check {
        /// The file
        file: PathBuf,
    },
    /// Print every setting of a master or a node, with what it does and its default
    Reference {
        /// Whose
        #[arg(value_enum, ignore_case = true)]
        daemon: Daemon,
    },
}

/// A daemon that is started with a configuration file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Daemon {
    Master,
    Node,
}

/// Who a configuration file is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Reader {
    Master,
    Node,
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
                    Daemon::Master => reference::<cairn_master::Config>("master"),
                    Daemon::Node => reference::<cairn_node::Config>("node"),
                };
                console::line(text.trim_end())?;
                return Ok(ExitStatus::Done);
            }
        };
        let reader = check(&file).await?;
        let reader = match reader {
            Reader::Master => "a master",
            Reader::Node => "a node",
            Reader::Client => "clients",
        };
        console::line(format_args!("{} is right for {reader}", file.display()))?;
        Ok(ExitStatus::Done)
    }
}

/// Loads a file as its reader does, with the environment of this process, and runs the checks of a start.
async fn check(path: &Path) -> Result<Reader, Failure> {
    let text = config_file::read(path)?;
    let reader = reader_of(&config_file::parse(path, &text)?);
    match reader {
        Reader::Master => preflight::master(&config_file::load_daemon(path, "master")?).await?,
        Reader::Node => preflight::node(&config_file::load_daemon(path, "node")?).await?,
        Reader::Client => {
            if let Some(file) = ClientConfigFile::parse(path, &text)?.access_key {
                Protection::new(&Credentials::read(&file)?, false)?;
            }
        }
    }
    Ok(reader)
}

/// Only daemons have a folder, and only masters a number.
fn reader_of(file: &toml::Table) -> Reader {
    let has = |names: &[&str]| names.iter().any(|name| file.contains_key(*name));
    if has(&["id", "members", "join"]) {
        Reader::Master
    } else if has(&["name", "dir", "listen"]) {
        Reader::Node
    } else {
        Reader::Client
    }
}

#[cfg(test)]
mod tests {
    use super::{Failure, Reader, check};

    async fn checked(text: &str) -> Result<Reader, Failure> {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("file.toml");
        std::fs::write(&path, text).unwrap();
        check(&path).await
    }

    const MASTER: &str = "id = 1\nname = 'm'\ndir = '/m'\nlisten = '127.0.0.1:1'\n\
                          members = [{ id = 1, name = 'm', address = '127.0.0.1:1' }]\n";
    const NODE: &str = "name = 'n'\ndir = '/n'\nlisten = '127.0.0.1:1'\nmasters = ['127.0.0.1:2']\n";

    #[tokio::test]
    async fn config_check_detects_master_node_and_client_files() {
        assert_eq!(checked(MASTER).await.unwrap(), Reader::Master);
        assert_eq!(checked(NODE).await.unwrap(), Reader::Node);
        assert_eq!(checked("masters = ['a:1']").await.unwrap(), Reader::Client);
    }

    #[tokio::test]
    async fn config_check_rejects_invalid_files() {
        for wrong in [MASTER.replace("id = 1, ", "id = 2, "), NODE.replace("['127.0.0.1:2']", "[]"), "a".to_owned()] {
            checked(&wrong).await.expect_err(&wrong);
        }
    }
}
