//! `cairn config`: looks at configuration files before a daemon does.

mod environment;
mod reference;
mod settings;

use std::path::{Path, PathBuf};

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
    /// Say whether a master, a node or a client could be started with a file
    Check {
        /// The file
        file: PathBuf,
    },
    /// Print every setting of a master or a node, with what it does and its default
    Reference {
        /// Whose
        #[arg(value_enum)]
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

    pub(crate) fn run(self) -> Result<ExitStatus, Failure> {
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
        let reader = check(&file)?;
        let reader = match reader {
            Reader::Master => "a master",
            Reader::Node => "a node",
            Reader::Client => "clients",
        };
        console::line(format_args!("{} is right for {reader}", file.display()))?;
        Ok(ExitStatus::Done)
    }
}

/// Does with a file all that its reader does before it opens anything.
fn check(path: &Path) -> Result<Reader, Failure> {
    let text = config_file::read(path)?;
    let reader = reader_of(&config_file::parse(path, &text)?);
    match reader {
        Reader::Master => {
            config_file::parse::<cairn_master::Config>(path, &text)?.check().map_err(cairn_master::RunError::from)?;
        }
        Reader::Node => {
            config_file::parse::<cairn_node::Config>(path, &text)?.check().map_err(cairn_node::RunError::from)?;
        }
        Reader::Client => {
            config_file::parse::<ClientConfigFile>(path, &text)?;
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

    fn checked(text: &str) -> Result<Reader, Failure> {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("file.toml");
        std::fs::write(&path, text).unwrap();
        check(&path)
    }

    const MASTER: &str = "id = 1\nname = 'm'\ndir = '/m'\nlisten = '127.0.0.1:1'\n\
                          members = [{ id = 1, name = 'm', address = '127.0.0.1:1' }]\n";
    const NODE: &str = "name = 'n'\ndir = '/n'\nlisten = '127.0.0.1:1'\nmasters = ['127.0.0.1:2']\n";

    #[test]
    fn config_check_detects_master_node_and_client_files() {
        assert_eq!(checked(MASTER).unwrap(), Reader::Master);
        assert_eq!(checked(NODE).unwrap(), Reader::Node);
        assert_eq!(checked("masters = ['a:1']").unwrap(), Reader::Client);
    }

    #[test]
    fn config_check_rejects_invalid_files() {
        for wrong in [MASTER.replace("id = 1, ", "id = 2, "), NODE.replace("['127.0.0.1:2']", "[]"), "a".to_owned()] {
            checked(&wrong).expect_err(&wrong);
        }
    }
}
