//! `cairn security` and `cairn access-key`: daemon credentials and client access keys.

mod create;
mod expiry;
mod import;
mod invite;
mod keys;
mod monitoring_token;
mod s3_secret;
mod trust;

use std::path::PathBuf;

use cairn_daemon::CredentialsDirectory;
use cairn_report::{ExitStatus, Failure};
use clap::{Args, Subcommand};

use crate::invocation::Invocation;
use crate::output::console;
use create::{CreateArguments, RotateArguments};
use import::ImportArguments;
use keys::{ChangeArguments, EnableArguments, ListArguments};
use monitoring_token::TokenArguments;
use s3_secret::S3SecretArguments;
use trust::{CertificateArguments, TrustArguments};

pub(crate) use invite::InviteArguments;
pub(crate) use keys::find as find_access_key;
pub(crate) use s3_secret::S3Credentials;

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
    /// Create a token with which Prometheus and browsers read the metrics and the status page
    MonitoringToken(TokenArguments),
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
    pub(crate) fn invocation(self) -> Invocation {
        match self.command {
            SecurityCommand::Init(init) => {
                Invocation::new(format!("security init {}", init.directory.display()), async { init.run() })
            }
            SecurityCommand::Certificate(print) => Invocation::new("security certificate", async { print.run() }),
            SecurityCommand::MonitoringToken(token) => {
                Invocation::new("security monitoring-token", async { token.run() })
            }
            SecurityCommand::Trust(trust) => Invocation::new("security trust", async { trust.run(true) }),
            SecurityCommand::Distrust(distrust) => Invocation::new("security distrust", async { distrust.run(false) }),
        }
    }
}

impl InitArguments {
    fn run(self) -> Result<ExitStatus, Failure> {
        let files = CredentialsDirectory::at(self.directory);
        files.create()?;
        console::line(format_args!(
            "{}  for the masters:  cairn server --security DIR, or credentials in master.toml\n\
             {}  for the nodes:  cairn server --security DIR, or credentials in node.toml\n\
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

/// Arguments of `cairn access-key`, which manages access keys.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    cairn access-key create web --read photos/ --list photos/\n  \
    cairn access-key list")]
pub(crate) struct AccessKeyArguments {
    #[command(subcommand)]
    command: AccessKeyCommand,
}

#[derive(Debug, Subcommand)]
enum AccessKeyCommand {
    /// Create an access key with the given permissions
    Create(CreateArguments),
    /// Create a new access key with the same permissions; the old access key stays valid until it is disabled
    Rotate(RotateArguments),
    /// Create an access key with an existing S3 id and secret, which are read from standard input
    Import(ImportArguments),
    /// Give an access key a new S3 secret and print it once; the previous secret stops working immediately
    S3Secret(S3SecretArguments),
    /// List access keys and their permissions
    List(ListArguments),
    /// Disable an access key, so that requests made with it are refused
    #[command(after_help = "Example:\n  cairn access-key disable web")]
    Disable(ChangeArguments),
    /// Enable a disabled or expired access key, or change its expiry
    Enable(EnableArguments),
}

impl AccessKeyArguments {
    pub(crate) fn invocation(self) -> Invocation {
        match self.command {
            AccessKeyCommand::Create(create) => {
                Invocation::new(format!("access-key create {}", create.name), create.run())
            }
            AccessKeyCommand::Rotate(rotate) => {
                Invocation::new(format!("access-key rotate {}", rotate.name), rotate.run())
            }
            AccessKeyCommand::S3Secret(secret) => {
                Invocation::new(format!("access-key s3-secret {}", secret.name), secret.run())
            }
            AccessKeyCommand::Import(import) => {
                Invocation::new(format!("access-key import {}", import.name), import.run())
            }
            AccessKeyCommand::List(list) => Invocation::new("access-key list", list.run()),
            AccessKeyCommand::Disable(change) => {
                Invocation::new(format!("access-key disable {}", change.name), change.disable())
            }
            AccessKeyCommand::Enable(change) => {
                Invocation::new(format!("access-key enable {}", change.key.name), change.run())
            }
        }
    }
}
