//! Stores the contents of a backup in the cluster.

mod parents;
pub(crate) mod plan;
mod restorer;

use std::fs::File;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::time::SystemTime;

use cairn_client::Client;
use cairn_disk::parent_of;
use cairn_proto::wire::NodeState;
use futures_util::{StreamExt, stream};
use serde::Serialize;

use crate::directory::{BackupDirectory, Notify};
use crate::error::{BackupError, affects_every_key};
use crate::list::format::{Record, Unsaved};
use crate::list::reader::{ListInfo, ListReader};
use crate::locks;
use crate::scope::Scope;
use parents::{RestoredParents, restore_parents};
use plan::RestorePlan;
use restorer::{RestoreOutcome, Restorer};

/// Number of files and key-value entries restored concurrently.
const CONCURRENT_RECORDS: usize = 16;

/// The output of `backup restore --json`.
#[derive(Debug, Default, Serialize)]
pub struct RestoreReport {
    pub files: u64,
    pub bytes: u64,
    /// Number of files and values that already matched the backup.
    pub present: u64,
    /// Number of files and values not restored, because they exist and differ or could not be stored.
    pub left: u64,
    /// Number of key-value entries restored.
    pub values: u64,
    /// Number of files missing from a partial backup.
    pub unsaved_files: u64,
    /// Number of files restored with the default layout instead of their saved layout.
    pub changed_layouts: u64,
    /// Paths of the lists that were restored.
    pub backups: Vec<String>,
    #[serde(flatten)]
    pub directories: RestoredParents,
}

/// The keys to restore, and how to treat them.
#[expect(clippy::struct_excessive_bools, reason = "independent command-line flags")]
pub struct RestoreOptions {
    pub wanted: Scope,
    /// Whether to replace files and values that differ.
    pub overwrite: bool,
    /// Whether to ignore the saved layouts.
    pub default_layout: bool,
    /// Whether to restore the readable lines of the newest list, even if it is damaged.
    pub salvage: bool,
    /// Whether to ignore the saved settings of buckets.
    pub no_bucket_settings: bool,
    /// Lifecycle rules with a date up to this time are restored as disabled.
    pub started: SystemTime,
}

/// A fault after which a restore continues.
#[derive(Debug, thiserror::Error)]
pub enum RestoreProblem {
    /// The backup is partial, or a newer one is damaged.
    #[error("{0}")]
    Incomplete(String),
    #[error("{0}")]
    DamagedLine(BackupError),
    /// The key exists and was left unchanged.
    #[error("{0:?}: {1}")]
    Conflict(String, &'static str),
    #[error("{0:?}: {1}")]
    NotStored(String, BackupError),
    /// The backup has none of the wanted keys.
    #[error("{0}")]
    NoMatch(String),
}

/// A restore whose lists are selected and validated. Nothing is pruned until it is dropped.
pub struct Restore {
    directory: BackupDirectory,
    options: RestoreOptions,
    lists: Vec<PathBuf>,
    plan: RestorePlan,
    _lock: Option<File>,
}

impl Restore {
    /// Plans a restore from `backup`, which is a backup directory or one of its lists.
    pub fn plan(backup: &Path, options: RestoreOptions, notify: Notify) -> Result<Self, BackupError> {
        let directory = BackupDirectory::new(if backup.is_dir() { backup } else { parent_of(backup) }, notify);
        let lock = locks::lock_for_reading(&directory);
        let lists = if backup.is_dir() { directory.required_lists()? } else { vec![backup.to_owned()] };
        let plan = select_lists(&options, backup, &directory, &lists)?;
        Ok(Self { directory, options, lists, plan, _lock: lock })
    }

    /// Returns a problem for each damaged list that may hold newer data.
    pub fn skipped_lists(&self) -> impl Iterator<Item = RestoreProblem> {
        let damages = self.plan.skipped.iter().filter_map(|list| list.damage.as_ref());
        damages.map(|damage| RestoreProblem::Incomplete(format!("{damage}; restoring an earlier backup instead")))
    }

    /// Stores the wanted keys, and calls `on_progress` with the bytes stored for each. Continues after a failed key,
    /// unless the error affects every key.
    pub async fn run(
        &self,
        client: &Client,
        mut on_problem: impl FnMut(RestoreProblem),
        mut on_progress: impl FnMut(u64),
    ) -> Result<RestoreReport, BackupError> {
        let (restorer, wanted) = (self.restorer(client).await?, &self.options.wanted);
        let directories = restore_parents(&restorer, &self.plan, &self.lists, wanted).await?;
        let mut report = RestoreReport { directories, ..RestoreReport::default() };
        for (index, list) in self.plan.sources.iter().enumerate() {
            report.backups.push(list.path.display().to_string());
            let is_wanted = |key: &str| wanted.contains(key) && self.plan.is_newest_for(index, key);
            let records = ListReader::open(&list.path)?
                .filter(|record| record.as_ref().ok().and_then(Record::key).is_none_or(is_wanted));
            let outcomes = stream::iter(records).map(|record| restore_record(&restorer, record));
            let mut outcomes = pin!(outcomes.buffer_unordered(CONCURRENT_RECORDS));
            while let Some(outcome) = outcomes.next().await {
                let before = report.bytes;
                report.count(outcome, &mut on_problem)?;
                on_progress(report.bytes - before);
            }
        }
        if *wanted != Scope::All && report.is_empty() {
            on_problem(RestoreProblem::NoMatch(no_match_message(&self.directory, wanted)?));
        }
        Ok(report)
    }

    async fn restorer<'a>(&'a self, client: &'a Client) -> Result<Restorer<'a>, BackupError> {
        let chunks_limit = if self.options.default_layout {
            0
        } else {
            client.status().await?.nodes.iter().filter(|node| node.state() != NodeState::Removed).count()
        };
        let is_write_once = client.is_write_once().await?;
        Ok(Restorer {
            client,
            directory: &self.directory,
            overwrite: self.options.overwrite,
            is_write_once,
            settings_scope: (!self.options.no_bucket_settings).then_some(&self.options.wanted),
            chunks_limit,
            started: self.options.started,
        })
    }
}

/// Selects the lists to restore and validates them in full, before anything is stored.
fn select_lists(
    options: &RestoreOptions,
    backup: &Path,
    directory: &BackupDirectory,
    lists: &[PathBuf],
) -> Result<RestorePlan, BackupError> {
    if options.salvage {
        return Ok(RestorePlan { sources: vec![ListInfo::read(&lists[0])], skipped: Vec::new() });
    }
    // Report a wrong path as a file error, not as a damaged list.
    backup.metadata().map_err(BackupError::file("open", backup))?;
    let plan = RestorePlan::new(lists.iter().map(|path| ListInfo::read(path)), &options.wanted);
    let Some(damage) = plan.skipped.first().and_then(|list| list.damage.as_ref()) else { return Ok(plan) };
    let next_step = match plan.sources.last() {
        None => "specify another list, or restore the readable lines with --salvage".to_owned(),
        Some(earlier) if options.overwrite => {
            format!("to overwrite files from an earlier backup, specify its list: {}", earlier.path.display())
        }
        Some(_) => return Ok(plan),
    };
    Err(directory.error(format!("nothing was restored: {damage}; {next_step}")))
}

/// The result of processing one line of a backup list.
enum RecordOutcome {
    Attempted(Result<RestoreOutcome, BackupError>, String),
    Unsaved(Unsaved),
    DamagedLine(BackupError),
}

async fn restore_record(restorer: &Restorer<'_>, record: Result<Record, BackupError>) -> RecordOutcome {
    match record {
        Ok(Record::File(file)) => RecordOutcome::Attempted(restorer.store_file(&file).await, file.key),
        Ok(Record::Value(value)) => RecordOutcome::Attempted(restorer.store_value(&value).await, value.key),
        Ok(Record::Unsaved(unsaved)) => RecordOutcome::Unsaved(unsaved),
        Err(damage) => RecordOutcome::DamagedLine(damage),
    }
}

/// Returns the error message for a prefix or key that matched nothing. Suggests the newest list that has a match.
fn no_match_message(directory: &BackupDirectory, wanted: &Scope) -> Result<String, BackupError> {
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

impl RestoreReport {
    fn count(&mut self, outcome: RecordOutcome, on_problem: impl FnOnce(RestoreProblem)) -> Result<(), BackupError> {
        use RecordOutcome::Attempted;
        match outcome {
            Attempted(Ok(RestoreOutcome::StoredFile { size, lost_layout }), _) => {
                self.files += 1;
                self.bytes += size;
                self.changed_layouts += u64::from(lost_layout);
            }
            Attempted(Ok(RestoreOutcome::StoredValue), _) => self.values += 1,
            Attempted(Ok(RestoreOutcome::Present), _) => self.present += 1,
            Attempted(Ok(RestoreOutcome::Conflict(why)), key) => {
                self.left += 1;
                on_problem(RestoreProblem::Conflict(key, why));
            }
            Attempted(Err(BackupError::Client(error)), _) if affects_every_key(&error) => return Err(error.into()),
            Attempted(Err(error), key) => {
                self.left += 1;
                on_problem(RestoreProblem::NotStored(key, error));
            }
            RecordOutcome::Unsaved(unsaved) => {
                self.unsaved_files += u64::from(unsaved.key.is_some());
                let message = format!("the backup is partial: {unsaved}; also try restoring an earlier backup");
                on_problem(RestoreProblem::Incomplete(message));
            }
            RecordOutcome::DamagedLine(damage) => on_problem(RestoreProblem::DamagedLine(damage)),
        }
        Ok(())
    }

    /// Returns true if the backup had no data for the selected keys.
    fn is_empty(&self) -> bool {
        self.files + self.values + self.present + self.left == 0
    }
}
