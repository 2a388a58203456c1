//! Saves the keys of a scope as a new backup.

mod copier;
mod version_join;
mod version_saver;

use std::cell::Cell;

use cairn_client::{Client, KeyView};
use cairn_proto::records::Key;
use cairn_proto::wire::GetStatusResponse;
use cairn_report::{Failure, plural};
use serde::Serialize;

use super::packer::Packer;
use crate::error::{Notify, push_key_bounded};
use crate::list::format::{Header, Record, SavedValue, UNFINISHED_FORMAT, Unsaved};
use crate::list::saved_version::VersionCounts;
use crate::list::writer::ListWriter;
use crate::scope::Scope;
use copier::Copier;
use version_saver::VersionSaver;

/// Maximum number of unfinished versions that the messages name.
const NAMED_UNFINISHED_LIMIT: u64 = 10;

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
    /// Number of saved versions of files that were not closed, and the first of their keys.
    pub unfinished_versions: u64,
    pub unfinished: Vec<String>,
    #[serde(flatten)]
    pub versions: VersionCounts,
}

/// A backup in progress: its list writer and running totals.
struct NewBackup {
    notify: Notify,
    list: ListWriter,
    created: CreateReport,
}

/// Copies the scope of `header`, and returns the report and the list. Returns `None` if a prefix or key matches
/// nothing.
pub(super) async fn save(
    (client, status): (&Client, &GetStatusResponse),
    mut header: Header,
    packer: &Packer<'_>,
    notify: Notify,
    on_progress: &dyn Fn(u64),
) -> Result<Option<(CreateReport, ListWriter)>, Failure> {
    let scope = &header.scope.clone();
    let copier = Copier { client, packer, scope, on_progress, copied: Cell::default() };
    let snapshot = copier.hold().await?;
    let unfinished = copier.unfinished_versions(&snapshot, None).await?;
    if !unfinished.versions.is_empty() {
        header.format = UNFINISHED_FORMAT;
    }
    let created = CreateReport { complete: true, ..CreateReport::default() };
    let mut backup = NewBackup { notify, list: ListWriter::new(header)?, created };
    if status.older_state.is_some() || !status.unreviewed_nodes.is_empty() {
        let why = "recovery of the masters was still in progress, so recent files may be missing; see cairn status";
        backup.add(&Record::Unsaved(Unsaved { key: None, why: why.to_owned() }))?;
    }
    let mut versions = VersionSaver::new(&copier);
    versions.list().await?;
    backup.add_values(client, scope).await?;
    Box::pin(copier.save_unfinished(&snapshot, unfinished, |record| backup.add(&record))).await?;
    if let Some(unnamed @ 1..) = backup.created.unfinished_versions.checked_sub(NAMED_UNFINISHED_LIMIT) {
        notify(format_args!("backup create: and {}", plural(unnamed, "more unfinished version")));
    }
    backup.add_files(&copier, snapshot, versions).await?;
    let NewBackup { list, created, .. } = backup;
    let records = created.files + created.values + created.unsaved_files + created.unfinished_versions;
    let is_empty = records == 0 && created.versions == VersionCounts::default();
    Ok((*scope == Scope::All || !is_empty).then_some((created, list)))
}

impl NewBackup {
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

    async fn add_files(
        &mut self,
        copier: &Copier<'_>,
        snapshot: KeyView,
        mut versions: VersionSaver<'_>,
    ) -> Result<(), Failure> {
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
            Record::Unfinished(file) => {
                created.unfinished_versions += 1;
                push_key_bounded(&mut created.unfinished, &file.key);
                if created.unfinished_versions <= NAMED_UNFINISHED_LIMIT {
                    let key = &file.key;
                    (self.notify)(format_args!("backup create: {key:?} was not closed; saved its unfinished version"));
                }
            }
            Record::DeleteMarker(_) => created.versions.delete_markers += 1,
            Record::Value(_) => created.values += 1,
            Record::Bucket(_) => {}
        }
        self.list.add(record)
    }
}
