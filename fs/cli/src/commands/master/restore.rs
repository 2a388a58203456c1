use std::path::PathBuf;

use cairn_daemon::process::become_directory_owner;
use cairn_daemon::{config_file, open_failure};
use cairn_master::BackupContents;
use cairn_master::store::BackupReader;
use cairn_proto::ids::AccessKeyId;
use cairn_report::{ExitStatus, Failure};
use clap::Args;
use serde::Serialize;

use super::verify::BackupSummary;
use crate::commands::repair::LOST_CHANGES;
use crate::output::{ConsoleReporter, console};

/// Arguments of `cairn master restore`.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  \
    cairn master restore --config /etc/cairn/master-1.toml /srv/backup/masters")]
pub(crate) struct RestoreArguments {
    /// Configuration file of the master to restore; its data directory must be empty
    #[arg(long, value_name = "FILE")]
    config: PathBuf,

    /// Backup file written by `cairn master backup`
    pub(super) backup: PathBuf,

    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

/// JSON output of `cairn master restore`.
#[derive(Debug, Serialize)]
struct RestoreOutput {
    master: String,
    #[serde(flatten)]
    backup: RestoredBackup,
}

/// The contents of a backup that a restore brings back.
#[derive(Debug, Serialize)]
pub(crate) struct RestoredBackup {
    #[serde(flatten)]
    backup: BackupSummary,
    /// Ids of the access keys that have the S3 secret of the backup again.
    access_keys_with_s3_secret: Vec<String>,
}

impl RestoreArguments {
    pub(crate) async fn run(self) -> Result<ExitStatus, Failure> {
        let cairn_master::ConfigFile { config, .. } = config_file::load_daemon(&self.config, "master")?;
        // Open the backup before dropping privileges: it may be readable only by root.
        let backup = BackupReader::open(&self.backup).map_err(|error| open_failure(&self.backup, error))?;
        become_directory_owner(&config.dir, &ConsoleReporter)?;
        let (contents, s3_keys) =
            cairn_master::restore_and_list_s3_keys(&config, backup).await.map_err(Failure::other)?;
        let restored = RestoreOutput { master: config.name, backup: RestoredBackup::new(contents, &s3_keys) };
        if self.json {
            console::message(restored.backup.warnings());
        }
        console::print_result(self.json, &restored, || restored.text())
    }
}

impl RestoredBackup {
    pub(crate) fn new(contents: BackupContents, s3_keys: &[AccessKeyId]) -> Self {
        Self { backup: contents.into(), access_keys_with_s3_secret: s3_keys.iter().map(ToString::to_string).collect() }
    }

    pub(crate) fn description(&self) -> String {
        self.backup.description()
    }

    pub(crate) fn warnings(&self) -> String {
        let mut warnings = vec![LOST_CHANGES.to_owned(), self.backup.access_key_warning()];
        if !self.access_keys_with_s3_secret.is_empty() {
            warnings.push(format!(
                "S3 secrets have their values of the backup, also those that were replaced or removed since.\n\
                 Access keys with an S3 secret in the backup:\n  {}\n\
                 Replace a revoked secret before you enable its access key: \
                 cairn access-key s3-secret ID [--remove].\n\
                 Removed bucket policies, public ACLs and lifecycle rules apply again, also to newer objects, and \
                 public_access has its old value.\n\
                 Review cairn status before you start a gateway, and the lifecycle rules before you delete orphans.",
                self.access_keys_with_s3_secret.join("\n  ")
            ));
        }
        warnings.join("\n\n")
    }
}

impl RestoreOutput {
    fn text(&self) -> String {
        let (master, backup, warnings) = (&self.master, self.backup.description(), self.backup.warnings());
        format!(
            "{master} was restored from the {backup}, and is the only master of the group.\n\
             Start it and every node, including those that joined after the backup.\n\
             Newer files and S3 objects are still on the nodes:\n\
             list them with cairn orphans list, and recover them with cairn orphans adopt --all.\n\
             Then accept the metadata with cairn orphans delete --yes.\n\
             Replace any other masters with cairn master add; cairn server does that itself.\n\n\
             {warnings}"
        )
    }
}
