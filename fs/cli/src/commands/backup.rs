//! `cairn backup`: backs up and restores files and key-value entries. The engine is in `cairn_backup`.

mod actions;
mod arguments;
mod monitored_run;
mod report;

use std::path::Path;

use cairn_backup::Location;
use cairn_client::Client;
use cairn_proto::wire::{BackupNumbers, FileBackupEvent, ReportFileBackupRequest, ReportFileBackupResponse};
use cairn_report::{ExitStatus, Failure};
use clap::{Args, Subcommand};

use crate::invocation::Invocation;
use crate::output::console;
use arguments::{
    CreateArguments, DestinationArguments, PruneArguments, RestoreArguments, TargetArguments, VerifyArguments,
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
    /// Back up files, object versions, key-value entries and settings to a directory or an S3 bucket
    ///
    /// Copies only new data, and says what the backup contains and omits. If a file cannot be read, the command saves
    /// all other files, reports the key and exits with code 5.
    Create(CreateArguments),
    /// Read all backups at a target, and check every byte
    Verify(VerifyArguments),
    /// Restore files, object versions, key-value entries and protective settings from a backup
    ///
    /// Versions keep their ids and locks, so nobody can delete one with compliance retention before its date.
    Restore(RestoreArguments),
    /// Permanently delete old backups and their data, without making a new backup
    Prune(PruneArguments),
    /// List the backups at a target, newest first
    #[command(after_help = "Example:\n  cairn backup list /srv/backup/files")]
    List(TargetArguments),
    /// Accept that the backups which the status names are damaged, so that they stop degrading the health
    #[command(after_help = "Example:\n  cairn backup acknowledge s3://vault/site")]
    Acknowledge(DestinationArguments),
    /// Remove a target from the status, after its schedule has been removed from all servers; deletes no backup
    #[command(after_help = "Example:\n  cairn backup forget s3://vault/site")]
    Forget(DestinationArguments),
}

impl BackupArguments {
    pub(crate) fn invocation(self) -> Invocation {
        let (verb, place) = match &self.command {
            BackupCommand::Create(it) => ("create", &*it.target.name),
            BackupCommand::Verify(it) => ("verify", &*it.target.name),
            BackupCommand::Restore(it) => ("restore", &*it.target.name),
            BackupCommand::Prune(it) => ("prune", &*it.target.name),
            BackupCommand::List(it) => ("list", &*it.name),
            BackupCommand::Acknowledge(it) => ("acknowledge", Path::new(&it.url)),
            BackupCommand::Forget(it) => ("forget", Path::new(&it.url)),
        };
        let text = place.display().to_string();
        // A mistaken URL may have credentials.
        let subject = if text.contains("://") && text.contains(['@', '?']) {
            format!("backup {verb}")
        } else {
            format!("backup {verb} {text}")
        };
        Invocation::new(subject, async move {
            match self.command {
                BackupCommand::Create(it) => Box::pin(actions::create(it)).await,
                BackupCommand::Verify(it) => Box::pin(actions::verify(&it)).await,
                BackupCommand::Restore(it) => Box::pin(actions::restore(it)).await,
                BackupCommand::Prune(it) => Box::pin(actions::prune(&it)).await,
                BackupCommand::List(it) => actions::list(&it).await,
                BackupCommand::Acknowledge(it) => acknowledge(it).await,
                BackupCommand::Forget(it) => forget(it).await,
            }
        })
    }
}

/// Sends an administrator's event about the destination `url`. Fails if the cluster has no record of that.
async fn send_event(
    DestinationArguments { url, cluster }: DestinationArguments,
    purpose: &str,
    event: FileBackupEvent,
) -> Result<ReportFileBackupResponse, Failure> {
    // `URL@STORE` is no location.
    let location = Location::parse(Path::new(&url), Path::new(""));
    let target = location.map_or(url, |location| location.to_string());
    let request = ReportFileBackupRequest { target, event: event.into(), ..Default::default() };
    let send = async |client: &Client| client.report_file_backup(request).await;
    Some(cluster.with_client(purpose, send).await?)
        .filter(|response| response.existed)
        .ok_or_else(|| Failure::new(ExitStatus::NotFound, "no backup is scheduled to that target; see cairn status"))
}

async fn acknowledge(arguments: DestinationArguments) -> Result<ExitStatus, Failure> {
    let response = send_event(arguments, "backup acknowledge", FileBackupEvent::Acknowledge).await?;
    console::line(match &response.acknowledged[..] {
        [] => "no damaged backup awaits an acknowledgement".to_owned(),
        backups => {
            format!("acknowledged the damage of {}; nothing was repaired or deleted", BackupNumbers::text(backups))
        }
    })?;
    Ok(ExitStatus::Done)
}

async fn forget(arguments: DestinationArguments) -> Result<ExitStatus, Failure> {
    send_event(arguments, "backup forget", FileBackupEvent::Forget).await?;
    console::line("the target is no longer in the status; it returns if a server still has its schedule")?;
    Ok(ExitStatus::Done)
}
