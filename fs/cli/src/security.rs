//! `cairn security` and `cairn key`: daemon credentials and client access keys.

mod create;
mod credentials_directory;
mod expiry;
mod handshake_check;
mod keys;
mod s3_secret;
mod trust;

use std::path::PathBuf;

use clap::{Args, Subcommand};

use crate::output::{ExitStatus, Failure, console};
use create::{CreateArguments, RotateArguments};
pub(crate) use credentials_directory::CredentialsDirectory;
use keys::{ChangeArguments, EnableArguments, ListArguments};
pub(crate) use s3_secret::S3Credentials;
use s3_secret::S3SecretArguments;
use trust::{CertificateArguments, TrustArguments};

/// Arguments of `cairn security`.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  cairn security init ./cairn-security")]
pub(crate) struct SecurityArguments {
    #[command(subcommand)]
    command: SecurityCommand,
}

#[derive(Debug, Subcommand)]
enum SecurityCommand {
    /// Create a certificate authority and credentials for a cluster's masters, nodes and administrators
    Init(InitArguments),
    /// Print an authority's certificate, without its private key
    Certificate(CertificateArguments),
    /// Add a certificate authority to the trusted authorities in credentials files
    #[command(after_help = "Example:\n  \
        cairn security trust --authority new/authority.pem /etc/cairn/credentials.pem")]
    Trust(TrustArguments),
    /// Remove a certificate authority from the trusted authorities in credentials files
    #[command(after_help = "Example:\n  \
        cairn security distrust --authority old/authority.pem /etc/cairn/credentials.pem")]
    Distrust(TrustArguments),
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  cairn security init ./cairn-security")]
struct InitArguments {
    /// Directory to write the authority and credentials to
    #[arg(default_value = "./cairn-security", value_name = "DIR")]
    directory: PathBuf,
}

impl SecurityArguments {
    pub(crate) fn subject(&self) -> String {
        match &self.command {
            SecurityCommand::Init(InitArguments { directory }) => format!("security init {}", directory.display()),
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
        let files = CredentialsDirectory::at(self.directory);
        files.create()?;
        console::line(format_args!(
            "{}  for the masters:  credentials = \"...\" in master.toml\n\
             {}  for the nodes:  credentials = \"...\" in node.toml\n\
             {}  for administrators:  --access-key FILE\n\
             {}  signs access keys:  keep it on a host that runs no daemon",
            files.master().display(),
            files.node().display(),
            files.administrator().display(),
            files.authority().display(),
        ))?;
        Ok(ExitStatus::Done)
    }
}

/// Arguments of `cairn key`, which manages access keys.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    cairn key create web --read photos/ --list photos/\n  \
    cairn key list")]
pub(crate) struct KeyArguments {
    #[command(subcommand)]
    command: KeyCommand,
}

#[derive(Debug, Subcommand)]
enum KeyCommand {
    /// Create an access key with the given permissions
    Create(CreateArguments),
    /// Create a new access key with the same permissions; the old access key stays valid until it is disabled
    Rotate(RotateArguments),
    /// Give an access key a new S3 secret and print it once; the previous secret stops working immediately
    S3Secret(S3SecretArguments),
    /// List access keys and their permissions
    List(ListArguments),
    /// Disable an access key, so that requests made with it are refused
    #[command(after_help = "Example:\n  cairn key disable web")]
    Disable(ChangeArguments),
    /// Enable a disabled or expired access key, or change its expiry
    Enable(EnableArguments),
}

impl KeyArguments {
    pub(crate) fn subject(&self) -> String {
        match &self.command {
            KeyCommand::Create(create) => format!("key create {}", create.name()),
            KeyCommand::Rotate(rotate) => format!("key rotate {}", rotate.name()),
            KeyCommand::S3Secret(secret) => format!("key s3-secret {}", secret.name()),
            KeyCommand::List(_) => "key list".to_owned(),
            KeyCommand::Disable(change) => format!("key disable {}", change.name()),
            KeyCommand::Enable(change) => format!("key enable {}", change.name()),
        }
    }

    pub(crate) async fn run(self) -> Result<ExitStatus, Failure> {
        match self.command {
            KeyCommand::Create(create) => create.run().await,
            KeyCommand::Rotate(rotate) => rotate.run().await,
            KeyCommand::S3Secret(secret) => secret.run().await,
            KeyCommand::List(list) => list.run().await,
            KeyCommand::Disable(change) => change.disable().await,
            KeyCommand::Enable(change) => change.run().await,
        }
    }
}
