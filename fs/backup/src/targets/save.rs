//! Saves the keys of a scope as a new backup.

mod copier;
mod version_join;
mod version_saver;

use std::cell::Cell;

use cairn_client::Client;
use cairn_proto::records::Key;
use cairn_proto::wire::GetStatusResponse;
use cairn_report::Failure;
use serde::Serialize;

use super::packer::Packer;
use crate::error::{Notify, push_key_bounded};
use crate::list::format::{Record, SavedValue, Unsaved};
use crate::list::saved_version::VersionCounts;
use crate::list::writer::ListWriter;
use crate::scope::Scope;
use copier::Copier;
use version_saver::VersionSaver;

/// The output of `backup create --json`.
#[derive(Debug, Default, Serialize)]
pub struct CreateReport {
    pub files: u64,
    pub bytes: u64,
    /// Number of files and versions that were copied because the target had no intact copy.
    pub copied_files: u64,
    pub copied_bytes: u64,
    pub removed_blobs: u64,
    pub removed_backups: u64,
    /// The reason that `--keep` was skipped, if any.
    pub not_pruned: Option<String>,
    /// Number of key-value entries saved.
    pub values: u64,
    /// The URL or path of the new backup.
    pub backup: String,
    pub complete: bool,
    pub unsaved_files: u64,
    pub unsaved: Vec<String>,
    #[serde(flatten)]
    pub versions: VersionCounts,
}

/// A backup in progress: its list writer and running totals.
struct NewBackup<'a> {
    notify: Notify,
    list: &'a mut ListWriter,
    created: CreateReport,
}

/// Copies the scope, and adds its records to `list`. Returns `None` if a prefix or key matches nothing.
pub(super) async fn save(
    (client, status): (&Client, &GetStatusResponse),
    scope: &Scope,
    packer: &Packer<'_>,
    list: &mut ListWriter,
    notify: Notify,
    on_progress: &dyn Fn(u64),
) -> Result<Option<CreateReport>, Failure> {
    let created = CreateReport { complete: true, ..CreateReport::default() };
    let mut backup = NewBackup { notify, list, created };
    if status.older_state.is_some() || !status.unreviewed_nodes.is_empty() {
        let why = "recovery of the masters was still in progress, so recent files may be missing; see cairn status";
        backup.add(&Record::Unsaved(Unsaved { key: None, why: why.to_owned() }))?;
    }
    backup.add_values(client, scope).await?;
    backup.add_files(&Copier { client, packer, scope, on_progress, copied: Cell::default() }).await?;
    let (versions, created) = (backup.created.versions, backup.created);
    let is_empty = created.files + created.values + created.unsaved_files == 0 && versions == VersionCounts::default();
    Ok((*scope == Scope::All || !is_empty).then_some(created))
}

impl NewBackup<'_> {
    async fn add_values(&mut self, client: &Client, scope: &Scope) -> Result<(), Failure> {
        if let Scope::Key(key) = scope {
            let value = client.get_value(&Key::try_from(key.as_str())?).await?;
            return value.map_or(Ok(()), |value| self.add(&Record::Value(SavedValue::new(key.clone(), &value))));
        }
        let mut after = String::new();
        loop {
            let page = client.list_values(scope.start(), &after).await?;
            for entry in page.values {
                self.add(&Record::Value(SavedValue::new(entry.key, &entry.value)))?;
            }
            after = page.continue_after;
            if after.is_empty() {
                return Ok(());
            }
        }
    }

    async fn add_files(&mut self, copier: &Copier<'_>) -> Result<(), Failure> {
        let snapshot = copier.hold().await?;
        let mut versions = VersionSaver::new(copier);
        versions.list().await?;
        copier
            .save_all(snapshot, |record| versions.intercept(record)?.map_or(Ok(()), |record| self.add(&record)))
            .await?;
        versions.finish(|record| self.add(&record)).await?;
        (self.created.copied_files, self.created.copied_bytes) = copier.copied.get();
        Ok(())
    }

    fn add(&mut self, record: &Record) -> Result<(), Failure> {
        let created = &mut self.created;
        match record {
            Record::Unsaved(unsaved) => {
                (self.notify)(format_args!("backup create: {unsaved}"));
                created.complete = false;
                if let Some(key) = &unsaved.key {
                    created.unsaved_files += 1;
                    push_key_bounded(&mut created.unsaved, key);
                }
            }
            Record::File(file) => {
                created.files += 1;
                created.bytes += file.size;
            }
            Record::Noncurrent(file) => {
                created.versions.noncurrent_versions += 1;
                created.versions.noncurrent_bytes += file.size;
            }
            Record::DeleteMarker(_) => created.versions.delete_markers += 1,
            Record::Value(_) => created.values += 1,
            Record::Bucket(_) => {}
        }
        self.list.add(record)
    }
}
