//! `cairn backup`: backs up and restores files and key-value entries. The engine is in `cairn_backup`.

mod arguments;
mod directory;
#[cfg(feature = "s3")]
mod monitored_run;
mod report;
#[cfg(feature = "s3")]
mod target;

use std::path::Path;

use cairn_client::Client;
use cairn_proto::wire::{BackupNumbers, FileBackupEvent, ReportFileBackupRequest, ReportFileBackupResponse};
use cairn_report::{ExitStatus, Failure};
use clap::{Args, Subcommand};

use crate::connection::ClusterArguments;
use crate::invocation::Invocation;
use crate::output::console;
use arguments::{
    AcknowledgeArguments, CreateArguments, ForgetArguments, ListArguments, PruneArguments, RestoreArguments,
    VerifyArguments,
};

/// Arguments of `cairn backup`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    cairn backup create /srv/backup/files --keep 7\n  \
    cairn backup create s3://vault/site --target-config vault.toml\n  \
    cairn backup restore /srv/backup/files")]
pub(crate) struct BackupArguments {
    #[command(subcommand)]
    command: BackupCommand,
}

#[derive(Debug, Subcommand)]
enum BackupCommand {
    /// Back up files, object versions and key-value entries to a directory or an S3 bucket
    ///
    /// Copies only new data. In a directory, it verifies the existing copies; for a bucket, it encrypts contents and
    /// names. If a file cannot be read, the command saves all other files, reports the key and exits with code 5.
    Create(CreateArguments),
    /// Read all backups in a directory or at a target, and check every byte
    Verify(VerifyArguments),
    /// Restore files, object versions and key-value entries from a backup
    ///
    /// Versions keep their ids and locks, so nobody can delete one with compliance retention before its date.
    Restore(RestoreArguments),
    /// Permanently delete old backups and unused blobs, without making a new backup
    Prune(PruneArguments),
    /// List the backups at an s3:// target, newest first
    List(ListArguments),
    /// Accept that the backups which the status names are damaged, so that they stop degrading the health
    Acknowledge(AcknowledgeArguments),
    /// Remove a target from the status, after its schedule has been removed from all servers; deletes no backup
    Forget(ForgetArguments),
}

impl BackupArguments {
    pub(crate) fn invocation(self) -> Invocation {
        let (verb, place, target) = match &self.command {
            BackupCommand::Create(it) => ("create", &*it.directory, Some(&it.target)),
            BackupCommand::Verify(it) => ("verify", &*it.directory, Some(&it.target)),
            BackupCommand::Restore(it) => ("restore", &*it.backup, Some(&it.target)),
            BackupCommand::Prune(it) => ("prune", &*it.directory, Some(&it.target)),
            BackupCommand::List(it) => ("list", &*it.url, Some(&it.target)),
            BackupCommand::Acknowledge(it) => ("acknowledge", Path::new(&it.url), None),
            BackupCommand::Forget(it) => ("forget", Path::new(&it.url), None),
        };
        let config = target.map_or(Ok(None), |target| target.config_for(place)).map(|it| it.map(Path::to_owned));
        let text = place.display().to_string();
        // A mistaken URL may have credentials.
        let subject = if text.contains("://") && text.contains(['@', '?']) {
            format!("backup {verb}")
        } else {
            format!("backup {verb} {text}")
        };
        Invocation::new(subject, async move {
            match (self.command, config?) {
                (BackupCommand::Create(it), None) => directory::create(it).await,
                (BackupCommand::Verify(it), None) => directory::verify(&it),
                (BackupCommand::Restore(it), None) => directory::restore(it).await,
                (BackupCommand::Prune(it), None) => directory::prune(&it),
                (BackupCommand::List(_), None) => Err(Failure::usage(
                    "only an s3:// target is listed; in a directory, each keys-TIME.jsonl is a backup",
                )),
                (BackupCommand::Acknowledge(it), _) => acknowledge(it).await,
                (BackupCommand::Forget(it), _) => forget(it).await,
                #[cfg(feature = "s3")]
                (BackupCommand::Create(it), Some(config)) => target::create(it, &config).await,
                #[cfg(feature = "s3")]
                (BackupCommand::Verify(it), Some(config)) => target::verify(&it, &config).await,
                #[cfg(feature = "s3")]
                (BackupCommand::Restore(it), Some(config)) => target::restore(it, &config).await,
                #[cfg(feature = "s3")]
                (BackupCommand::Prune(it), Some(config)) => target::prune(&it, &config).await,
                #[cfg(feature = "s3")]
                (BackupCommand::List(it), Some(config)) => target::list(&it, &config).await,
                #[cfg(not(feature = "s3"))]
                (_, Some(_)) => Err(Failure::BuiltWithoutS3),
            }
        })
    }
}

/// Sends an administrator's event about the destination `url`. Fails if the cluster has no record of that.
async fn send_event(
    cluster: &ClusterArguments,
    purpose: &str,
    url: &str,
    event: FileBackupEvent,
) -> Result<ReportFileBackupResponse, Failure> {
    let target = url.trim_end_matches('/').to_owned();
    let request = ReportFileBackupRequest { target, event: event.into(), ..Default::default() };
    let send = async |client: &Client| client.report_file_backup(request).await;
    Some(cluster.with_client(purpose, send).await?)
        .filter(|response| response.existed)
        .ok_or_else(|| Failure::new(ExitStatus::NotFound, "no backup is scheduled to that target; see cairn status"))
}

async fn acknowledge(AcknowledgeArguments { url, cluster }: AcknowledgeArguments) -> Result<ExitStatus, Failure> {
    let response = send_event(&cluster, "backup acknowledge", &url, FileBackupEvent::Acknowledge).await?;
    console::line(match &response.acknowledged[..] {
        [] => "no damaged backup awaits an acknowledgement".to_owned(),
        backups => {
            format!("acknowledged the damage of {}; nothing was repaired or deleted", BackupNumbers::text(backups))
        }
    })?;
    Ok(ExitStatus::Done)
}

async fn forget(ForgetArguments { url, cluster }: ForgetArguments) -> Result<ExitStatus, Failure> {
    send_event(&cluster, "backup forget", &url, FileBackupEvent::Forget).await?;
    console::line("the target is no longer in the status; it returns if a server still has its schedule")?;
    Ok(ExitStatus::Done)
}
