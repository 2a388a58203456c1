//! `cairn backup create`: adds a backup to a directory.

use std::io::ErrorKind;
use std::path::PathBuf;
use std::time::SystemTime;

use cairn_client::{Client, ClientError};
use cairn_proto::ids::ClusterId;
use cairn_proto::records::Key;
use clap::Args;
use serde::Serialize;

use super::copier::{Copier, CopyOutcome};
use super::directory::BackupDirectory;
use super::list_format::{Record, SavedValue, Unsaved};
use super::list_writer::ListWriter;
use super::retention::{PruneOutcome, Pruner};
use super::scope::{Scope, ScopeArguments};
use super::{locks, ownership, report};
use crate::cluster::CopyArguments;
use crate::output::{ExitStatus, Failure, Progress, console, plural, size};

/// Arguments of `cairn backup create`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    cairn backup create /srv/backup/files --keep 7\n  \
    cairn backup create /srv/backup/photos --prefix photos/")]
pub(super) struct CreateArguments {
    /// Backup directory; created if it is missing
    directory: PathBuf,

    #[command(flatten)]
    scope: ScopeArguments,

    /// After a complete backup, permanently delete all but the newest N complete backups of the same keys
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    keep: Option<u32>,

    /// Continue this directory's backups with the cluster that has this id, after a restore to that cluster; backups of
    /// the old cluster are kept
    #[arg(long, value_name = "CLUSTER_ID")]
    switch_to: Option<ClusterId>,

    /// Print the result as JSON
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    copying: CopyArguments,
}

/// The output of `backup create --json`.
#[derive(Debug, Default, Serialize)]
struct CreateReport {
    files: u64,
    bytes: u64,
    /// Number of files that were copied because the directory had no intact copy.
    copied_files: u64,
    copied_bytes: u64,
    removed_blobs: u64,
    removed_backups: u64,
    /// The reason that `--keep` was skipped, if any.
    not_pruned: Option<String>,
    /// Number of key-value entries saved.
    values: u64,
    /// Path of the new backup's list.
    backup: String,
    complete: bool,
    unsaved_files: u64,
    unsaved: Vec<String>,
}

/// A backup in progress: its list writer and running totals.
struct NewBackup {
    list: ListWriter,
    created: CreateReport,
    progress: Progress,
}

impl CreateArguments {
    pub(super) fn subject(&self) -> String {
        format!("backup create {}", self.directory.display())
    }

    pub(super) async fn run(self) -> Result<ExitStatus, Failure> {
        let (directory, scope) = (BackupDirectory::new(&self.directory), self.scope.scope()?);
        let create = async |client: &Client| {
            directory.create()?;
            let lock = locks::lock_for_writing(&directory)?;
            Ok::<_, Failure>((lock, back_up(client, &directory, &scope, self.switch_to).await?))
        };
        let outcome = self.copying.clone().cluster().with_client("backup create", create).await;
        let (_lock, created) = outcome.map_err(|failure| add_next_step(failure, &directory, &scope))?;
        let Some(mut created) = created else {
            let subject = self.subject();
            console::message(format_args!("cairn: {subject}: nothing matches {scope}; no backup was made (cairn ls)"));
            return Ok(ExitStatus::NotFound);
        };
        if let Some(keep) = self.keep {
            created.prune(&directory, keep)?;
        }
        let status = if created.complete { ExitStatus::Done } else { ExitStatus::NotReady };
        report::finish(self.json, &created, || created.text(), status)
    }
}

/// Writes a backup. Returns `None`, and writes no list, if a prefix or key matches nothing.
async fn back_up(
    client: &Client,
    directory: &BackupDirectory,
    scope: &Scope,
    switch_to: Option<ClusterId>,
) -> Result<Option<CreateReport>, Failure> {
    let status = client.status().await?;
    let cluster = ClusterId::from_wire(&status.cluster).map_err(|error| ClientError::protocol("master", error))?;
    ownership::claim(directory, client, cluster, scope, switch_to).await?;
    directory.remove_unfinished_lists()?;
    directory.restrict_permissions()?;

    let path = directory.next_list(SystemTime::now())?;
    let mut backup = NewBackup {
        list: ListWriter::create(&path, cluster.to_string(), scope.clone())?,
        created: CreateReport { backup: path.display().to_string(), complete: true, ..CreateReport::default() },
        progress: Progress::new("backup", None),
    };
    if status.older_state.is_some() || !status.unreviewed_nodes.is_empty() {
        let why = "recovery of the masters was still in progress, so recent files may be missing; see cairn status";
        backup.add_unsaved(Unsaved { key: None, why: why.to_owned() })?;
    }
    backup.add_values(client, scope).await?;
    Copier { client, directory, scope }.save_all(|outcome| backup.add_file(outcome)).await?;
    let NewBackup { list, created, .. } = backup;
    if *scope != Scope::All && created.files + created.values + created.unsaved_files == 0 {
        return Ok(None);
    }
    list.publish()?;
    Ok(Some(created))
}

fn add_next_step(failure: Failure, directory: &BackupDirectory, scope: &Scope) -> Failure {
    match &failure {
        Failure::Client(ClientError::AccessDenied { what, why }) if *scope == Scope::All => {
            ClientError::AccessDenied { what, why: format!("{why}; back up one prefix with --prefix") }.into()
        }
        Failure::File { source, .. } if matches!(source.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded) => {
            directory.failure(format!(
                "{failure}; earlier backups are unchanged. Add space, or delete old backups with cairn backup prune"
            ))
        }
        _ => failure,
    }
}

impl NewBackup {
    async fn add_values(&mut self, client: &Client, scope: &Scope) -> Result<(), Failure> {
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

    fn add_value(&mut self, key: String, value: &[u8]) -> Result<(), Failure> {
        self.created.values += 1;
        self.list.add(&Record::Value(SavedValue::new(key, value)))
    }

    fn add_file(&mut self, outcome: CopyOutcome) -> Result<(), Failure> {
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
        self.progress.advance(usize::try_from(file.size).unwrap_or(usize::MAX));
        self.list.add(&Record::File(file))
    }

    fn add_unsaved(&mut self, unsaved: Unsaved) -> Result<(), Failure> {
        console::message(format_args!("cairn: backup create: {unsaved}"));
        self.created.complete = false;
        if let Some(key) = &unsaved.key {
            self.created.unsaved_files += 1;
            report::push_key_bounded(&mut self.created.unsaved, key);
        }
        self.list.add(&Record::Unsaved(unsaved))
    }
}

impl CreateReport {
    /// Applies `--keep`. If pruning is unsafe now, reports the reason and leaves it to the next run.
    fn prune(&mut self, directory: &BackupDirectory, keep: u32) -> Result<(), Failure> {
        let pruner = Pruner { directory, scratch: directory.root(), keep, only_newest_series: true, deletes: true };
        match if self.complete { pruner.run()? } else { PruneOutcome::Blocked("this backup is partial".to_owned()) } {
            PruneOutcome::Done(removal) => {
                (self.removed_backups, self.removed_blobs) = (removal.backups.len() as u64, removal.blobs);
            }
            PruneOutcome::Blocked(why) => {
                console::message(format_args!("cairn: backup create: --keep deleted nothing: {why}"));
                self.not_pruned = Some(why);
            }
        }
        Ok(())
    }

    fn text(&self) -> String {
        let (bytes, copied_bytes) = (size(self.bytes), size(self.copied_bytes));
        let parts = [
            Some(format!(
                "{} ({bytes}) saved, {} ({copied_bytes}) copied",
                plural(self.files, "file"),
                self.copied_files
            )),
            (self.values > 0).then(|| plural(self.values, "key-value entry")),
            (self.removed_backups > 0).then(|| format!("{} removed", plural(self.removed_backups, "old backup"))),
            (self.removed_blobs > 0).then(|| format!("{} removed", plural(self.removed_blobs, "old blob"))),
            (self.unsaved_files > 0).then(|| format!("{} not saved", plural(self.unsaved_files, "file"))),
            (!self.complete).then(|| "the backup is partial".to_owned()),
        ];
        parts.into_iter().flatten().collect::<Vec<_>>().join("; ")
    }
}
