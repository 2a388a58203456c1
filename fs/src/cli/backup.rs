//! `cairn backup`: copies files and key-value entries to a directory and back. `fs/BACKUP.md` describes the directory.
//!
//! The directory holds each blob once, as a plain file named by its id, and one checksummed list for each backup.

mod copier;
mod create;
mod directory;
mod fingerprint;
#[cfg(any(test, fuzzing))]
pub(super) mod fuzzing;
mod key_snapshot;
mod list_format;
mod list_reader;
mod list_writer;
mod locks;
mod ownership;
mod prune;
mod report;
mod restore;
mod restore_plan;
mod restorer;
mod retention;
mod saved_file;
mod scope;
mod sorter;
mod verify;

use clap::{Args, Subcommand};

use crate::cli::output::{ExitStatus, Failure};
use create::CreateArguments;
use prune::PruneArguments;
use restore::RestoreArguments;
use verify::VerifyArguments;

/// `cairn backup`: copies files and key-value entries to a directory and back.
#[derive(Debug, Args)]
pub(crate) struct BackupArguments {
    #[command(subcommand)]
    command: BackupCommand,
}

#[derive(Debug, Subcommand)]
enum BackupCommand {
    /// Back up files and key-value entries to a directory
    ///
    /// Copies new blobs, and checks the copies that it reuses. If a file cannot be read, it saves all others, names the
    /// key and exits with 5.
    Create(CreateArguments),
    /// Check every list and blob in a backup directory against its checksum
    Verify(VerifyArguments),
    /// Store the files and key-value entries of a backup in the cluster
    Restore(RestoreArguments),
    /// Permanently delete old backups and unused blobs, without making a new backup
    Prune(PruneArguments),
}

impl BackupArguments {
    pub(crate) fn subject(&self) -> String {
        match &self.command {
            BackupCommand::Create(create) => create.subject(),
            BackupCommand::Verify(verify) => verify.subject(),
            BackupCommand::Restore(restore) => restore.subject(),
            BackupCommand::Prune(prune) => prune.subject(),
        }
    }

    pub(crate) async fn run(self) -> Result<ExitStatus, Failure> {
        match self.command {
            BackupCommand::Create(create) => create.run().await,
            BackupCommand::Verify(verify) => verify.run(),
            BackupCommand::Restore(restore) => restore.run().await,
            BackupCommand::Prune(prune) => prune.run(),
        }
    }
}
