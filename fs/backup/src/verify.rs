//! Reads and checks every list and blob in a backup directory, without modifying it.

use serde::Serialize;

use crate::directory::BackupDirectory;
use crate::error::{BackupError, push_key_bounded};
use crate::fingerprint::Fingerprint;
use crate::list::format::Record;
use crate::list::reader::{ListInfo, ListReader};
use crate::locks;
use crate::restore::plan::RestorePlan;
use crate::scope::Scope;
use crate::sorter::Sorter;

/// The output of `backup verify --json`.
#[derive(Debug, Default, Serialize)]
pub struct VerifyReport {
    pub backups: u64,
    pub blobs: u64,
    pub bytes: u64,
    /// Keys whose copy is missing or damaged.
    pub damaged: Vec<String>,
    pub damaged_files: u64,
    pub damaged_lists: Vec<String>,
    /// Paths of the lists of partial backups.
    pub partial_lists: Vec<String>,
    /// Paths of format 1 lists, which have no checksum.
    pub unchecked_lists: Vec<String>,
    /// Whether a restore of all keys would use a partial backup.
    #[serde(skip)]
    pub restores_partially: bool,
}

/// A blob id, its recorded fingerprint, and a key that refers to the blob.
type Reference = (String, Fingerprint, String);

/// Verifies all backups in `directory`. Calls `on_progress` with the length of each read.
pub fn verify(directory: &BackupDirectory, on_progress: impl FnMut(u64)) -> Result<VerifyReport, BackupError> {
    let _lock = locks::lock_for_reading(directory);
    let lists: Vec<ListInfo> = directory.lists()?.iter().map(|path| ListInfo::read(path)).collect();
    if lists.is_empty() {
        let path = directory.root().display();
        directory.notify(format_args!("backup verify {path}: no finished backup; check the path"));
    }
    let mut report = VerifyReport { backups: lists.len() as u64, ..VerifyReport::default() };
    let mut references = Sorter::new(&std::env::temp_dir());
    for list in &lists {
        report.add_list(directory, list, &mut references)?;
    }
    report.check_blobs(directory, references, on_progress)?;
    let plan = RestorePlan::new(lists.into_iter(), &Scope::All);
    Ok(VerifyReport { restores_partially: plan.sources.iter().any(|list| list.is_partial), ..report })
}

impl VerifyReport {
    fn add_list(
        &mut self,
        directory: &BackupDirectory,
        list: &ListInfo,
        references: &mut Sorter<Reference>,
    ) -> Result<(), BackupError> {
        let path = list.path.display().to_string();
        if let Some(damage) = &list.damage {
            directory.notify(format_args!("backup verify: {damage}; make a new backup, then remove this list"));
            self.damaged_lists.push(path);
            return Ok(());
        }
        for record in ListReader::open(&list.path)? {
            match record? {
                Record::File(file) | Record::Noncurrent(file) => {
                    references.push((file.uuid.clone(), file.fingerprint(), file.key))?;
                }
                Record::Value(_) | Record::Bucket(_) | Record::DeleteMarker(_) => {}
                Record::Unsaved(unsaved) => {
                    directory.notify(format_args!("backup verify: {path} is partial: {unsaved}"));
                }
            }
        }
        if list.is_partial {
            self.partial_lists.push(path);
        } else if list.header.is_none() {
            directory.notify(format_args!(
                "backup verify: {path} has no checksum, so missing or altered lines cannot be detected; \
                 make a new backup"
            ));
            self.unchecked_lists.push(path);
        }
        Ok(())
    }

    /// Verifies each blob once, and reports every key that refers to a missing or damaged copy.
    fn check_blobs(
        &mut self,
        directory: &BackupDirectory,
        references: Sorter<Reference>,
        mut on_progress: impl FnMut(u64),
    ) -> Result<(), BackupError> {
        let (mut previous, mut outcome): (Option<Reference>, _) = (None, Ok(()));
        for reference in references.finish()? {
            let reference = reference?;
            let (uuid, fingerprint, key) = &reference;
            let path = directory.blob(uuid);
            if previous.as_ref().is_none_or(|previous| (&previous.0, &previous.1) != (uuid, fingerprint)) {
                outcome = fingerprint.check_copy(&path, &mut on_progress);
                self.blobs += 1;
                self.bytes += if outcome.is_ok() { fingerprint.size } else { 0 };
            }
            if let Some(fault) = outcome.as_ref().err().filter(|_| previous.as_ref() != Some(&reference)) {
                directory.notify(format_args!(
                    "backup verify {key:?}: {}: {fault}; cairn backup create copies it again if the cluster \
                     still has this version",
                    path.display()
                ));
                self.damaged_files += 1;
                push_key_bounded(&mut self.damaged, key);
            }
            previous = Some(reference);
        }
        Ok(())
    }
}
