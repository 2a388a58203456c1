//! `cairn backup restore`: stores the contents of a backup in the cluster.

use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::pin::pin;

use cairn_client::Client;
use cairn_disk::parent_of;
use cairn_proto::wire::NodeState;
use clap::Args;
use futures_util::{StreamExt, stream};
use serde::Serialize;

use super::directory::BackupDirectory;
use super::list_format::{Record, Unsaved};
use super::list_reader::{ListInfo, ListReader};
use super::restore_parents::{RestoredParents, restore_parents};
use super::restore_plan::RestorePlan;
use super::restorer::{RestoreOutcome, Restorer};
use super::scope::{Scope, ScopeArguments};
use super::{locks, report};
use crate::cluster::CopyArguments;
use crate::output::{ExitStatus, Failure, Progress, console, plural, size};

/// Number of files and key-value entries restored concurrently.
const CONCURRENT_RECORDS: usize = 16;

/// Arguments of `cairn backup restore`.
#[derive(Debug, Args)]
#[expect(clippy::struct_excessive_bools, reason = "independent command-line flags")]
#[command(after_help = "Examples:\n  \
    cairn backup restore /srv/backup/files\n  \
    cairn backup restore /srv/backup/files --key photos/a.jpg --overwrite")]
pub(super) struct RestoreArguments {
    /// Backup directory (restores its newest backup), or the keys-TIME.jsonl file of one backup
    backup: PathBuf,

    #[command(flatten)]
    scope: ScopeArguments,

    /// Permanently replace existing files and values that differ; by default they are reported and left unchanged
    #[arg(long)]
    overwrite: bool,

    /// Store files in the cluster's default layout instead of their saved layouts
    #[arg(long)]
    default_layout: bool,

    /// Restore the readable lines of a damaged list; keys and attributes may be wrong, and the exit code is 1
    #[arg(long, conflicts_with = "overwrite")]
    salvage: bool,

    /// Print the result as JSON
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    copying: CopyArguments,
}

/// The output of `backup restore --json`.
#[derive(Debug, Default, Serialize)]
struct RestoreReport {
    files: u64,
    bytes: u64,
    /// Number of files and values that already matched the backup.
    present: u64,
    /// Number of files and values not restored, because they exist and differ or could not be stored.
    left: u64,
    /// Number of key-value entries restored.
    values: u64,
    /// Number of files missing from a partial backup.
    unsaved_files: u64,
    /// Number of files restored with the default layout instead of their saved layout.
    changed_layouts: u64,
    /// Paths of the lists that were restored.
    backups: Vec<String>,
    #[serde(flatten)]
    directories: RestoredParents,
}

/// The totals and exit status of a restore in progress.
struct RestoreProgress {
    restored: RestoreReport,
    status: ExitStatus,
}

/// The result of processing one line of a backup list.
enum RecordOutcome {
    Attempted(Result<RestoreOutcome, Failure>, String),
    Unsaved(Unsaved),
    DamagedLine(Failure),
}

impl RestoreArguments {
    pub(super) fn subject(&self) -> String {
        format!("backup restore {}", self.backup.display())
    }

    pub(super) async fn run(self) -> Result<ExitStatus, Failure> {
        let wanted = self.scope.scope()?;
        let directory = BackupDirectory::new(if self.backup.is_dir() { &self.backup } else { parent_of(&self.backup) });
        let _lock = locks::lock_for_reading(&directory);
        let lists = if self.backup.is_dir() { directory.required_lists()? } else { vec![self.backup.clone()] };
        let plan = self.plan(&directory, &lists, &wanted)?;
        let mut tally = RestoreProgress { restored: RestoreReport::default(), status: ExitStatus::Done };
        for damage in plan.skipped.iter().filter_map(|list| list.damage.as_ref()) {
            tally.report(format_args!("{damage}; restoring an earlier backup instead"), ExitStatus::NotReady);
        }
        let restore = async |client: &Client| {
            let restorer = self.restorer(client, &directory).await?;
            tally.restored.directories = restore_parents(&restorer, &plan, &lists, &wanted).await?;
            for (index, list) in plan.sources.iter().enumerate() {
                let is_wanted = |key: &str| wanted.contains(key) && plan.is_newest_for(index, key);
                tally.restore_list(&restorer, list, is_wanted).await?;
            }
            Ok::<_, Failure>(())
        };
        self.copying.clone().cluster().with_client("backup restore", restore).await?;
        if wanted != Scope::All && tally.restored.is_empty() {
            tally.report(no_match_message(&directory, &wanted)?, ExitStatus::NotFound);
        }
        report::finish(self.json, &tally.restored, || tally.restored.text(), tally.status)
    }

    /// Selects the lists to restore and validates them in full, before anything is stored.
    fn plan(&self, directory: &BackupDirectory, lists: &[PathBuf], wanted: &Scope) -> Result<RestorePlan, Failure> {
        if self.salvage {
            return Ok(RestorePlan { sources: vec![ListInfo::read(&lists[0])], skipped: Vec::new() });
        }
        // Report a wrong path as a file error, not as a damaged list.
        self.backup.metadata().map_err(Failure::file("open", &self.backup))?;
        let plan = RestorePlan::new(lists.iter().map(|path| ListInfo::read(path)), wanted);
        let Some(damage) = plan.skipped.first().and_then(|list| list.damage.as_ref()) else { return Ok(plan) };
        let next_step = match plan.sources.last() {
            None => "specify another list, or restore the readable lines with --salvage".to_owned(),
            Some(earlier) if self.overwrite => {
                format!("to overwrite files from an earlier backup, specify its list: {}", earlier.path.display())
            }
            Some(_) => return Ok(plan),
        };
        Err(directory.failure(format!("nothing was restored: {damage}; {next_step}")))
    }

    async fn restorer<'a>(&self, client: &'a Client, directory: &'a BackupDirectory) -> Result<Restorer<'a>, Failure> {
        let chunks_limit = if self.default_layout {
            0
        } else {
            client.status().await?.nodes.iter().filter(|node| node.state() != NodeState::Removed).count()
        };
        let is_write_once = client.is_write_once().await?;
        Ok(Restorer { client, directory, overwrite: self.overwrite, is_write_once, chunks_limit })
    }
}

/// Returns the error message for a prefix or key that matched nothing. Suggests the newest list that has a match.
fn no_match_message(directory: &BackupDirectory, wanted: &Scope) -> Result<String, Failure> {
    let has_match = |list: &Path| {
        let is_match = |record: Record| {
            !matches!(record, Record::Unsaved(_)) && record.key().is_some_and(|key| wanted.contains(key))
        };
        ListReader::open(list).is_ok_and(|mut records| records.any(|record| record.is_ok_and(is_match)))
    };
    Ok(match directory.lists()?.into_iter().find(|list| has_match(list)) {
        Some(list) => format!("nothing in this backup matches {wanted}; restore from {} instead", list.display()),
        None => format!("no backup in {} has a match for {wanted}", directory.root().display()),
    })
}

impl RestoreProgress {
    fn report(&mut self, message: impl Display, status: ExitStatus) {
        console::message(format_args!("cairn: backup restore: {message}"));
        self.status = report::worst_status(self.status, status);
    }

    /// Restores the selected records of a list. Continues after a failed key, unless the error affects every key.
    async fn restore_list(
        &mut self,
        restorer: &Restorer<'_>,
        list: &ListInfo,
        is_wanted: impl Fn(&str) -> bool,
    ) -> Result<(), Failure> {
        self.restored.backups.push(list.path.display().to_string());
        let records = ListReader::open(&list.path)?
            .filter(|record| record.as_ref().ok().and_then(Record::key).is_none_or(&is_wanted));
        let steps = stream::iter(records).map(|record| async {
            match record {
                Ok(Record::File(file)) => RecordOutcome::Attempted(restorer.store_file(&file).await, file.key),
                Ok(Record::Value(value)) => RecordOutcome::Attempted(restorer.store_value(&value).await, value.key),
                Ok(Record::Unsaved(unsaved)) => RecordOutcome::Unsaved(unsaved),
                Err(damage) => RecordOutcome::DamagedLine(damage),
            }
        });
        let mut steps = pin!(steps.buffer_unordered(CONCURRENT_RECORDS));
        let mut progress = Progress::new("restore", None);
        while let Some(step) = steps.next().await {
            match step {
                RecordOutcome::Attempted(outcome, key) => self.count(&key, outcome)?,
                RecordOutcome::Unsaved(unsaved) => {
                    self.restored.unsaved_files += u64::from(unsaved.key.is_some());
                    let message = format!("the backup is partial: {unsaved}; also try restoring an earlier backup");
                    self.report(message, ExitStatus::NotReady);
                }
                RecordOutcome::DamagedLine(damage) => self.report(damage, ExitStatus::Failed),
            }
            progress.set(self.restored.bytes);
        }
        Ok(())
    }

    fn count(&mut self, key: &str, outcome: Result<RestoreOutcome, Failure>) -> Result<(), Failure> {
        match outcome {
            Ok(RestoreOutcome::StoredFile { size, lost_layout }) => {
                self.restored.files += 1;
                self.restored.bytes += size;
                self.restored.changed_layouts += u64::from(lost_layout);
            }
            Ok(RestoreOutcome::StoredValue) => self.restored.values += 1,
            Ok(RestoreOutcome::Present) => self.restored.present += 1,
            Ok(RestoreOutcome::Conflict(why)) => {
                self.restored.left += 1;
                self.report(format_args!("{key:?}: {why}"), ExitStatus::Exists);
            }
            Err(Failure::Client(error)) if report::affects_every_key(&error) => return Err(error.into()),
            Err(failure) => {
                self.restored.left += 1;
                self.report(format_args!("{key:?}: {failure}"), failure.exit_status());
            }
        }
        Ok(())
    }
}

impl RestoreReport {
    /// Returns true if the backup had no data for the selected keys.
    fn is_empty(&self) -> bool {
        self.files + self.values + self.present + self.left == 0
    }

    fn text(&self) -> String {
        let Self { present, left, .. } = self;
        let (files, bytes) = (plural(self.files, "file"), size(self.bytes));
        let parents = self.directories.parents;
        let parts = [
            Some(format!("{files} ({bytes}) restored; {present} already present; {left} not restored")),
            (parents > 0).then(|| format!("{} restored", plural(parents, "parent directory"))),
            (self.values > 0).then(|| format!("{} restored", plural(self.values, "key-value entry"))),
            (self.unsaved_files > 0).then(|| format!("{} missing from the backup", plural(self.unsaved_files, "file"))),
            (self.changed_layouts > 0)
                .then(|| format!("{} changed to the default layout", plural(self.changed_layouts, "file"))),
            (!self.backups.is_empty()).then(|| format!("from {}", self.backups.join(", "))),
        ];
        parts.into_iter().flatten().collect::<Vec<_>>().join("; ")
    }
}
