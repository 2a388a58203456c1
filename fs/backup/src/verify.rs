//! `cairn backup verify`: reads and checks every list and blob in a backup directory, without modifying it.

use std::path::PathBuf;

use clap::Args;
use serde::Serialize;

use super::directory::BackupDirectory;
use super::fingerprint::Fingerprint;
use super::list_format::Record;
use super::list_reader::{ListInfo, ListReader};
use super::restore_plan::RestorePlan;
use super::scope::Scope;
use super::sorter::Sorter;
use super::{locks, report};
use crate::output::{ExitStatus, Failure, Progress, console, plural, size};

/// Arguments of `cairn backup verify`.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  cairn backup verify /srv/backup/files")]
pub(super) struct VerifyArguments {
    /// Backup directory
    directory: PathBuf,

    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

/// The output of `backup verify --json`.
#[derive(Debug, Default, Serialize)]
struct VerifyReport {
    backups: u64,
    blobs: u64,
    bytes: u64,
    /// Keys whose copy is missing or damaged.
    damaged: Vec<String>,
    damaged_files: u64,
    damaged_lists: Vec<String>,
    /// Paths of the lists of partial backups.
    partial_lists: Vec<String>,
    /// Paths of format 1 lists, which have no checksum.
    unchecked_lists: Vec<String>,
}

/// A blob id, its recorded fingerprint, and a key that refers to the blob.
type Reference = (String, Fingerprint, String);

impl VerifyArguments {
    pub(super) fn subject(&self) -> String {
        format!("backup verify {}", self.directory.display())
    }

    pub(super) fn run(self) -> Result<ExitStatus, Failure> {
        let directory = BackupDirectory::new(&self.directory);
        let _lock = locks::lock_for_reading(&directory);
        let lists: Vec<ListInfo> = directory.lists()?.iter().map(|path| ListInfo::read(path)).collect();
        if lists.is_empty() {
            console::message(format_args!("cairn: {}: no finished backup; check the path", self.subject()));
        }
        let mut verified = VerifyReport { backups: lists.len() as u64, ..VerifyReport::default() };
        let mut references = Sorter::new(&std::env::temp_dir());
        for list in &lists {
            verified.add_list(list, &mut references)?;
        }
        verified.check_blobs(&directory, references)?;
        let status = if lists.is_empty() || verified.damaged_files > 0 || !verified.damaged_lists.is_empty() {
            ExitStatus::Failed
        } else if RestorePlan::new(lists.into_iter(), &Scope::All).sources.iter().any(|list| list.is_partial) {
            ExitStatus::NotReady
        } else {
            ExitStatus::Done
        };
        report::finish(self.json, &verified, || verified.text(), status)
    }
}

impl VerifyReport {
    fn add_list(&mut self, list: &ListInfo, references: &mut Sorter<Reference>) -> Result<(), Failure> {
        let path = list.path.display().to_string();
        if let Some(damage) = &list.damage {
            console::message(format_args!("cairn: backup verify: {damage}; make a new backup, then remove this list"));
            self.damaged_lists.push(path);
            return Ok(());
        }
        for record in ListReader::open(&list.path)? {
            match record? {
                Record::File(file) => references.push((file.uuid.clone(), file.fingerprint(), file.key))?,
                Record::Value(_) => {}
                Record::Unsaved(unsaved) => {
                    console::message(format_args!("cairn: backup verify: {path} is partial: {unsaved}"));
                }
            }
        }
        if list.is_partial {
            self.partial_lists.push(path);
        } else if list.header.is_none() {
            console::message(format_args!(
                "cairn: backup verify: {path} has no checksum, so missing or altered lines cannot be detected; \
                 make a new backup"
            ));
            self.unchecked_lists.push(path);
        }
        Ok(())
    }

    /// Verifies each blob once, and reports every key that refers to a missing or damaged copy.
    fn check_blobs(&mut self, directory: &BackupDirectory, references: Sorter<Reference>) -> Result<(), Failure> {
        let mut progress = Progress::new("verify", None);
        let (mut previous, mut outcome): (Option<Reference>, _) = (None, Ok(()));
        for reference in references.finish()? {
            let reference = reference?;
            let (uuid, fingerprint, key) = &reference;
            let path = directory.blob(uuid);
            if previous.as_ref().is_none_or(|previous| (&previous.0, &previous.1) != (uuid, fingerprint)) {
                outcome = fingerprint.check_copy(&path, |read| progress.advance(read));
                self.blobs += 1;
                self.bytes += if outcome.is_ok() { fingerprint.size } else { 0 };
            }
            if let Some(fault) = outcome.as_ref().err().filter(|_| previous.as_ref() != Some(&reference)) {
                console::message(format_args!(
                    "cairn: backup verify {key:?}: {}: {fault}; cairn backup create copies it again if the cluster \
                     still has this version",
                    path.display()
                ));
                self.damaged_files += 1;
                report::push_key_bounded(&mut self.damaged, key);
            }
            previous = Some(reference);
        }
        Ok(())
    }

    fn text(&self) -> String {
        let Self { backups, blobs, damaged_files, .. } = self;
        let parts = [
            Some(format!(
                "{}, {} ({}); damaged: {damaged_files}",
                plural(*backups, "backup"),
                plural(*blobs, "blob"),
                size(self.bytes)
            )),
            (!self.damaged_lists.is_empty()).then(|| format!("damaged lists: {}", self.damaged_lists.len())),
            (!self.partial_lists.is_empty()).then(|| format!("partial backups: {}", self.partial_lists.len())),
        ];
        parts.into_iter().flatten().collect::<Vec<_>>().join("; ")
    }
}
