//! `cairn backup prune`.

use std::path::PathBuf;

use clap::Args;
use serde::Serialize;

use super::directory::BackupDirectory;
use super::retention::{Pruned, Pruner, Removal};
use super::{locks, report};
use crate::cli::output::{ExitStatus, Failure, size};

/// `cairn backup prune`: frees space in a backup directory. Needs no cluster and no free space there.
#[derive(Debug, Args)]
pub(super) struct PruneArguments {
    /// Backup directory
    directory: PathBuf,

    /// Complete backups to keep for each cluster and each prefix or key
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    keep: u32,

    /// Delete permanently; otherwise only show what would be deleted
    #[arg(long)]
    yes: bool,

    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

/// The output of `backup prune --json`.
#[derive(Debug, Serialize)]
struct PruneResult {
    #[serde(flatten)]
    removal: Removal,
    /// False for a preview.
    removed: bool,
}

impl PruneArguments {
    pub(super) fn subject(&self) -> String {
        format!("backup prune {}", self.directory.display())
    }

    pub(super) fn run(self) -> Result<ExitStatus, Failure> {
        let directory = BackupDirectory::new(&self.directory);
        // Creates no lock files in a directory that holds no backups.
        directory.required_lists()?;
        let _lock = locks::lock_for_writing(&directory)?;
        let scratch = &std::env::temp_dir();
        let pruner =
            Pruner { directory: &directory, scratch, keep: self.keep, only_newest_series: false, deletes: self.yes };
        let result = match pruner.run()? {
            Pruned::Done(removal) => PruneResult { removal, removed: self.yes },
            Pruned::Blocked(why) => return Err(directory.failure(format!("nothing was deleted: {why}"))),
        };
        report::finish(self.json, &result, || result.text(), ExitStatus::Done)
    }
}

impl PruneResult {
    fn text(&self) -> String {
        let Removal { backups, blobs, bytes } = &self.removal;
        let outcome = if self.removed { "were deleted" } else { "would be deleted; to delete them, add --yes" };
        let total = format!("{} backups and {blobs} blobs with {} {outcome}", backups.len(), size(*bytes));
        [backups.as_slice(), &[total]].concat().join("\n")
    }
}
