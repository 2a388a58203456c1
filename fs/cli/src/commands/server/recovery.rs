//! `cairn server recover`: replaces a group of masters without a quorum, and describes what that loses.

use std::path::{Path, PathBuf};

use cairn_daemon::process::prepare_process;
use cairn_report::{ExitStatus, Failure};
use cairn_server::{CONFIG_FILE, ConfigOverrides, MetadataOrigin, ServerConfig, recover};
use clap::Args;
use serde::Serialize;

use super::flags::ConfigFlags;
use crate::commands::master::{RestoredBackup, SUSPENDED_KEYS};
use crate::commands::repair::LOST_CHANGES;
use crate::output::{ConsoleReporter, console};

/// Arguments of `cairn server recover`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    cairn server recover\n  \
    cairn server recover --yes\n  \
    cairn server recover --backup /srv/backup/masters --yes")]
pub(super) struct RecoverArguments {
    /// Use this backup of the metadata, even if this host has newer metadata
    #[arg(long, value_name = "FILE")]
    backup: Option<PathBuf>,

    /// Permanently replace all masters, and discard the changes that only they have; without this option, only verify
    /// and describe the metadata
    #[arg(long)]
    yes: bool,

    /// Print one JSON object
    #[arg(long)]
    json: bool,

    /// The server's configuration file [default: /etc/cairn/server.toml, unless disks are given]
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,

    #[command(flatten)]
    flags: ConfigFlags,
}

impl RecoverArguments {
    pub(super) async fn run(self) -> Result<ExitStatus, Failure> {
        prepare_process()?;
        let overrides = ConfigOverrides::from(self.flags);
        let installed = Some(Path::new(CONFIG_FILE)).filter(|file| overrides.disks.is_empty() && file.exists());
        let config = overrides.apply(ServerConfig::load(self.config.as_deref().or(installed))?)?;
        let recovery = Box::pin(recover(config, self.backup.as_deref(), self.yes, &ConsoleReporter)).await?;
        let report = Report { recovered: self.yes, disk: recovery.disk, origin: recovery.origin.into() };
        if self.json {
            console::message(report.losses());
        }
        console::print_result(self.json, &report, || report.text())
    }
}

/// The source from which the new master was built.
#[derive(Debug, Serialize)]
#[serde(tag = "source", rename_all = "snake_case")]
enum Origin {
    Master {
        path: PathBuf,
        /// The names of the other members of its group.
        excluded: Vec<String>,
    },
    Backup {
        path: PathBuf,
        #[serde(flatten)]
        contents: RestoredBackup,
    },
}

impl From<MetadataOrigin> for Origin {
    fn from(origin: MetadataOrigin) -> Self {
        match origin {
            MetadataOrigin::Master { path, excluded } => Self::Master { path, excluded },
            MetadataOrigin::Backup { path, contents, s3_keys } => {
                Self::Backup { path, contents: RestoredBackup::new(contents, &s3_keys) }
            }
        }
    }
}

/// JSON output of `cairn server recover`.
#[derive(Debug, Serialize)]
struct Report {
    recovered: bool,
    /// The disk of the new master.
    disk: PathBuf,
    #[serde(flatten)]
    origin: Origin,
}

impl Report {
    fn losses(&self) -> String {
        match &self.origin {
            Origin::Master { excluded, .. } => {
                let names = if excluded.is_empty() { String::new() } else { format!(" ({})", excluded.join(", ")) };
                format!(
                    "It lacks any changes that only the other masters{names} had received. {LOST_CHANGES}\n\
                     {SUSPENDED_KEYS}"
                )
            }
            Origin::Backup { contents, .. } => format!("It lacks all later changes. {}", contents.warnings()),
        }
    }

    fn text(&self) -> String {
        let source = match &self.origin {
            Origin::Master { path, .. } => format!("the surviving master in {}", path.display()),
            Origin::Backup { path, contents } => format!("the {} in {}", contents.description(), path.display()),
        };
        let (disk, losses) = (self.disk.display(), self.losses());
        if self.recovered {
            format!(
                "{disk} now holds the only master, with the metadata of {source}.\n\n{losses}\n\n\
                 Start the server. Files can then be read, but not written until you recover the newer files and \
                 accept the metadata: cairn orphans adopt --all, then cairn orphans delete --yes"
            )
        } else {
            format!(
                "{disk} would hold the only master, with the metadata of {source}.\n\n{losses}\n\n\
                 Nothing was changed. If the other masters are lost permanently, repeat this command with --yes, on \
                 this host only."
            )
        }
    }
}
