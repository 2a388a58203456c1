//! `cairn security` and `cairn key`: credentials of daemons, and of whoever uses the cluster.

mod acceptance;
mod create;
mod credentials_folder;
mod expiry;
mod keys;
mod trust;

use std::path::PathBuf;

use clap::{Args, Subcommand};

use crate::cli::output::{ExitStatus, Failure, console};
use create::{CreateArguments, RotateArguments};
pub(crate) use credentials_folder::CredentialsFolder;
use keys::{ChangeArguments, EnableArguments, ListArguments};
use trust::{CertificateArguments, TrustArguments};

/// `cairn security`: credentials of daemons and administrators.
#[derive(Debug, Args)]
pub(crate) struct SecurityArguments {
    #[command(subcommand)]
    command: SecurityCommand,
}

#[derive(Debug, Subcommand)]
enum SecurityCommand {
    /// Make an authority for a cluster, and the credentials of its masters, nodes and administrators
    Init(InitArguments),
    /// Print an authority's certificate, without its private key
    Certificate(CertificateArguments),
    /// Add an authority to those that files of credentials trust
    Trust(TrustArguments),
    /// Remove an authority from those that files of credentials trust
    Distrust(TrustArguments),
}

#[derive(Debug, Args)]
struct InitArguments {
    /// Folder to write them to
    #[arg(default_value = "./cairn-security", value_name = "DIR")]
    folder: PathBuf,
}

impl SecurityArguments {
    pub(crate) fn subject(&self) -> String {
        match &self.command {
            SecurityCommand::Init(InitArguments { folder }) => format!("security init {}", folder.display()),
            SecurityCommand::Certificate(_) => "security certificate".to_owned(),
            SecurityCommand::Trust(_) => "security trust".to_owned(),
            SecurityCommand::Distrust(_) => "security distrust".to_owned(),
        }
    }

    pub(crate) fn run(self) -> Result<ExitStatus, Failure> {
        match self.command {
            SecurityCommand::Init(init) => init.run(),
            SecurityCommand::Certificate(certificate) => certificate.run(),
            SecurityCommand::Trust(trust) => trust.run(true),
            SecurityCommand::Distrust(distrust) => distrust.run(false),
        }
    }
}

impl InitArguments {
    fn run(self) -> Result<ExitStatus, Failure> {
        let files = CredentialsFolder::at(self.folder);
        files.create()?;
        console::line(format_args!(
            "{}  to the masters:  credentials = \"...\" in master.toml\n\
             {}  to the nodes:  credentials = \"...\" in node.toml\n\
             {}  for administrators:  --access-key FILE\n\
             {}  makes access keys:  keep it where no daemon runs",
            files.master().display(),
            files.node().display(),
            files.administrator().display(),
            files.authority().display(),
        ))?;
        Ok(ExitStatus::Done)
    }
}

/// `cairn key`: who may do what with which keys.
#[derive(Debug, Args)]
pub(crate) struct KeyArguments {
    #[command(subcommand)]
    command: KeyCommand,
}

#[derive(Debug, Subcommand)]
enum KeyCommand {
    /// Make an access key, and say what its holder may do
    Create(CreateArguments),
    /// Make another one that may do the same; the old one counts until it is disabled
    Rotate(RotateArguments),
    /// List access keys and what they may do
    List(ListArguments),
    /// Refuse the holder of an access key from now on
    Disable(ChangeArguments),
    /// Enable a disabled or expired access key, or change its expiry
    Enable(EnableArguments),
}

impl KeyArguments {
    pub(crate) fn subject(&self) -> String {
        match &self.command {
            KeyCommand::Create(create) => format!("key create {}", create.name()),
            KeyCommand::Rotate(rotate) => format!("key rotate {}", rotate.name()),
            KeyCommand::List(_) => "key list".to_owned(),
            KeyCommand::Disable(change) => format!("key disable {}", change.name()),
            KeyCommand::Enable(change) => format!("key enable {}", change.name()),
        }
    }

    pub(crate) async fn run(self) -> Result<ExitStatus, Failure> {
        match self.command {
            KeyCommand::Create(create) => create.run().await,
            KeyCommand::Rotate(rotate) => rotate.run().await,
            KeyCommand::List(list) => list.run().await,
            KeyCommand::Disable(change) => change.disable().await,
            KeyCommand::Enable(change) => change.run().await,
        }
    }
}
