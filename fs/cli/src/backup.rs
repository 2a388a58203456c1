//! `cairn backup`: backs up and restores files and key-value entries. See `fs/BACKUP.md` for the directory format.
//!
//! The backup directory stores each blob once, as a plain file named by its id, and one checksummed list per backup.

mod copier;
mod create;
mod directory;
mod fingerprint;
#[cfg(any(test, fuzzing))]
pub(super) mod fuzz_target;
mod key_snapshot;
mod list_format;
mod list_reader;
mod list_writer;
mod locks;
mod ownership;
mod prune;
mod report;
mod restore;
mod restore_parents;
mod restore_plan;
mod restorer;
mod retention;
mod saved_file;
mod scope;
mod sorter;
mod verify;

use clap::{Args, Subcommand};

use crate::output::{ExitStatus, Failure};
use create::CreateArguments;
use prune::PruneArguments;
use restore::RestoreArguments;
use verify::VerifyArguments;

/// Arguments of `cairn backup`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    cairn backup create /srv/backup/files --keep 7\n  \
    cairn backup restore /srv/backup/files")]
pub(crate) struct BackupArguments {
    #[command(subcommand)]
    command: BackupCommand,
}

#[derive(Debug, Subcommand)]
enum BackupCommand {
    /// Back up files and key-value entries to a directory
    ///
    /// Copies new blobs and verifies the copies that are already in the directory. If a file cannot be read, the
    /// command saves all other files, reports the key and exits with code 5.
    Create(CreateArguments),
    /// Verify the checksums of all key lists and blobs in a backup directory
    Verify(VerifyArguments),
    /// Restore files and key-value entries from a backup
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
