//! `cairn backup prune`: deletes old backups. It needs neither a cluster nor free space in the backup directory.

use std::path::PathBuf;

use clap::Args;
use serde::Serialize;

use super::directory::BackupDirectory;
use super::retention::{PruneOutcome, PruneSummary, Pruner};
use super::{locks, report};
use crate::output::{ExitStatus, Failure, plural, size};

/// Arguments of `cairn backup prune`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    cairn backup prune /srv/backup/files --keep 3\n  \
    cairn backup prune /srv/backup/files --keep 3 --yes")]
pub(super) struct PruneArguments {
    /// Backup directory
    directory: PathBuf,

    /// Number of complete backups to keep for each cluster and each prefix or key
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    keep: u32,

    /// Permanently delete the old backups; without this flag, only show what would be deleted
    #[arg(long)]
    yes: bool,

    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

/// The output of `backup prune --json`.
#[derive(Debug, Serialize)]
struct PruneResult {
    #[serde(flatten)]
    removal: PruneSummary,
    /// Whether the files were deleted; false for a dry run.
    removed: bool,
}

impl PruneArguments {
    pub(super) fn subject(&self) -> String {
        format!("backup prune {}", self.directory.display())
    }

    pub(super) fn run(self) -> Result<ExitStatus, Failure> {
        let directory = BackupDirectory::new(&self.directory);
        // Check first, to avoid creating lock files in a directory that holds no backups.
        directory.required_lists()?;
        let _lock = locks::lock_for_writing(&directory)?;
        let scratch = &std::env::temp_dir();
        let pruner =
            Pruner { directory: &directory, scratch, keep: self.keep, only_newest_series: false, deletes: self.yes };
        let result = match pruner.run()? {
            PruneOutcome::Done(removal) => PruneResult { removal, removed: self.yes },
            PruneOutcome::Blocked(why) => return Err(directory.failure(format!("nothing was deleted: {why}"))),
        };
        report::finish(self.json, &result, || result.text(), ExitStatus::Done)
    }
}

impl PruneResult {
    fn text(&self) -> String {
        let PruneSummary { backups, blobs, bytes } = &self.removal;
        let outcome = if self.removed { "were deleted" } else { "would be deleted; to delete them, add --yes" };
        let (backup_count, blob_count) = (plural(backups.len() as u64, "backup"), plural(*blobs, "blob"));
        let total = format!("{backup_count} and {blob_count} ({}) {outcome}", size(*bytes));
        [backups.as_slice(), &[total]].concat().join("\n")
    }
}
