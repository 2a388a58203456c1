//! Adds a backup to a directory.

mod copier;
mod key_snapshot;
mod ownership;

use std::fs::File;
use std::time::SystemTime;

use cairn_client::{Client, ClientError};
use cairn_proto::ids::ClusterId;
use cairn_proto::records::Key;
use serde::Serialize;

use crate::directory::BackupDirectory;
use crate::error::{BackupError, push_key_bounded};
use crate::list::format::{Record, SavedValue, Unsaved};
use crate::list::writer::ListWriter;
use crate::locks;
use crate::prune::{PruneOutcome, Pruner};
use crate::scope::Scope;
use copier::{Copier, CopyOutcome};

/// The output of `backup create --json`.
#[derive(Debug, Default, Serialize)]
pub struct CreateReport {
    pub files: u64,
    pub bytes: u64,
    /// Number of files that were copied because the directory had no intact copy.
    pub copied_files: u64,
    pub copied_bytes: u64,
    pub removed_blobs: u64,
    pub removed_backups: u64,
    /// The reason that `--keep` was skipped, if any.
    pub not_pruned: Option<String>,
    /// Number of key-value entries saved.
    pub values: u64,
    /// Path of the new backup's list.
    pub backup: String,
    pub complete: bool,
    pub unsaved_files: u64,
    pub unsaved: Vec<String>,
}

/// A backup in progress: its list writer and running totals.
struct NewBackup<'a> {
    directory: &'a BackupDirectory,
    list: ListWriter,
    created: CreateReport,
}

/// A published backup. It keeps other writers out of its directory until it is dropped.
pub struct FinishedBackup {
    pub report: CreateReport,
    _lock: File,
}

/// Writes a backup. Returns `None`, and writes no list, if a prefix or key matches nothing.
/// Calls `on_progress` with the size of each saved file.
pub async fn create(
    client: &Client,
    directory: &BackupDirectory,
    scope: &Scope,
    switch_to: Option<ClusterId>,
    mut on_progress: impl FnMut(u64),
) -> Result<Option<FinishedBackup>, BackupError> {
    directory.create()?;
    let lock = locks::lock_for_writing(directory)?;
    let status = client.status().await?;
    let cluster = ClusterId::from_wire(&status.cluster).map_err(|error| ClientError::protocol("master", error))?;
    ownership::claim(directory, client, cluster, scope, switch_to).await?;
    directory.remove_unfinished_lists()?;
    directory.restrict_permissions()?;

    let path = directory.next_list(SystemTime::now())?;
    let mut backup = NewBackup {
        directory,
        list: ListWriter::create(&path, cluster.to_string(), scope.clone())?,
        created: CreateReport { backup: path.display().to_string(), complete: true, ..CreateReport::default() },
    };
    if status.older_state.is_some() || !status.unreviewed_nodes.is_empty() {
        let why = "recovery of the masters was still in progress, so recent files may be missing; see cairn status";
        backup.add_unsaved(Unsaved { key: None, why: why.to_owned() })?;
    }
    backup.add_values(client, scope).await?;
    Copier { client, directory, scope }.save_all(|outcome| backup.add_file(outcome, &mut on_progress)).await?;
    let NewBackup { list, created, .. } = backup;
    if *scope != Scope::All && created.files + created.values + created.unsaved_files == 0 {
        return Ok(None);
    }
    list.publish()?;
    Ok(Some(FinishedBackup { report: created, _lock: lock }))
}

impl NewBackup<'_> {
    async fn add_values(&mut self, client: &Client, scope: &Scope) -> Result<(), BackupError> {
        if let Scope::Key(key) = scope {
            let value = client.get_value(&Key::try_from(key.as_str())?).await?;
            return value.map_or(Ok(()), |value| self.add_value(key.clone(), &value));
        }
        let mut after = String::new();
        loop {
            let Some(page) = client.list_values(scope.start(), &after).await? else {
                let why = "key-value entries were not saved: the elected master cannot list them; upgrade the masters";
                return self.add_unsaved(Unsaved { key: None, why: why.to_owned() });
            };
            for entry in page.values {
                self.add_value(entry.key, &entry.value)?;
            }
            after = page.continue_after;
            if after.is_empty() {
                return Ok(());
            }
        }
    }

    fn add_value(&mut self, key: String, value: &[u8]) -> Result<(), BackupError> {
        self.created.values += 1;
        self.list.add(&Record::Value(SavedValue::new(key, value)))
    }

    fn add_file(&mut self, outcome: CopyOutcome, on_progress: impl FnOnce(u64)) -> Result<(), BackupError> {
        let file = match outcome {
            CopyOutcome::Unsaved(unsaved) => return self.add_unsaved(unsaved),
            CopyOutcome::Reused(file) => file,
            CopyOutcome::Copied(file) => {
                self.created.copied_files += 1;
                self.created.copied_bytes += file.size;
                file
            }
        };
        self.created.files += 1;
        self.created.bytes += file.size;
        on_progress(file.size);
        self.list.add(&Record::File(file))
    }

    fn add_unsaved(&mut self, unsaved: Unsaved) -> Result<(), BackupError> {
        self.directory.notify(format_args!("backup create: {unsaved}"));
        self.created.complete = false;
        if let Some(key) = &unsaved.key {
            self.created.unsaved_files += 1;
            push_key_bounded(&mut self.created.unsaved, key);
        }
        self.list.add(&Record::Unsaved(unsaved))
    }
}

impl FinishedBackup {
    /// Applies `--keep`. If pruning is unsafe now, reports the reason and leaves it to the next run.
    pub fn prune(&mut self, directory: &BackupDirectory, keep: u32) -> Result<(), BackupError> {
        let report = &mut self.report;
        let pruner = Pruner { directory, scratch: directory.root(), keep, only_newest_series: true, deletes: true };
        match if report.complete { pruner.run()? } else { PruneOutcome::Blocked("this backup is partial".to_owned()) } {
            PruneOutcome::Done(removal) => {
                (report.removed_backups, report.removed_blobs) = (removal.backups.len() as u64, removal.blobs);
            }
            PruneOutcome::Blocked(why) => {
                directory.notify(format_args!("backup create: --keep deleted nothing: {why}"));
                report.not_pruned = Some(why);
            }
        }
        Ok(())
    }
}
