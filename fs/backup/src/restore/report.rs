//! The results of a restore.

use cairn_report::Failure;
use serde::Serialize;

use super::restorer::RestoreOutcome;
use crate::error::ends_restore;
use crate::list::format::Unsaved;
use crate::list::saved_version::VersionCounts;

/// The output of `backup restore --json`.
#[derive(Debug, Default, Serialize)]
pub struct RestoreReport {
    pub files: u64,
    pub bytes: u64,
    /// Number of files, versions and values that already matched the backup.
    pub present: u64,
    /// Number of files, versions and values not restored, because they exist and differ or could not be stored.
    pub left: u64,
    /// Number of key-value entries restored.
    pub values: u64,
    /// Number of files missing from a partial backup.
    pub unsaved_files: u64,
    /// Number of files restored with the default layout instead of their saved layout.
    pub changed_layouts: u64,
    /// Number of restored objects and buckets whose public access only `--settings` restores.
    pub kept_private: u64,
    /// The URLs or paths of the backups that were restored.
    pub backups: Vec<String>,
    /// Number of markers of parent directories that were restored from a backup.
    pub parents: u64,
    /// Markers that were created with mode 700, because no backup covers them.
    pub closed_directories: Vec<String>,
    #[serde(flatten)]
    pub versions: VersionCounts,
    /// Number of unfinished versions restored. They replace no file.
    pub unfinished_versions: u64,
    /// `None` if the restore has left the settings alone.
    pub settings: Option<SettingCounts>,
    /// The names of the restored access keys that work again, even if they were revoked after the backup.
    pub enabled_access_keys: Vec<String>,
}

#[derive(Debug, Clone, Copy, Default, Serialize)]
pub struct SettingCounts {
    pub restored: u64,
    pub present: u64,
    /// Number of settings that exist and differ, or could not be stored.
    pub left: u64,
    /// Number of settings that a restore leaves to the administrator, or that the backup lacks.
    pub skipped: u64,
}

/// Returns the problem of a key or setting that exists and was left unchanged.
pub(super) fn conflict(subject: &str, why: &str) -> Failure {
    Failure::Exists(format!("{subject:?}: {why}"))
}

/// Returns the problem of a key or setting that could not be stored.
pub(super) fn not_stored(subject: &str, error: &Failure) -> Failure {
    Failure::new(error.exit_status(), format_args!("{subject:?}: {error}"))
}

/// The result of processing one line of a backup list.
pub(super) enum RecordOutcome {
    Attempted(Result<RestoreOutcome, Failure>, String),
    Unsaved(Unsaved),
    DamagedLine(Failure),
}

/// The running totals of a restore, and the receivers of its problems and progress.
pub(super) struct Tally<P, G> {
    pub(super) report: RestoreReport,
    pub(super) on_problem: P,
    pub(super) on_progress: G,
}

impl<P: FnMut(Failure), G: FnMut(u64)> Tally<P, G> {
    pub(super) fn count(&mut self, outcome: RecordOutcome) -> Result<(), Failure> {
        use RecordOutcome::Attempted;
        let Self { report, on_problem, on_progress } = self;
        match outcome {
            Attempted(Ok(RestoreOutcome::StoredFile { size, lost_layout, is_current }), _) => {
                if is_current {
                    report.files += 1;
                    report.bytes += size;
                } else {
                    report.versions.noncurrent_versions += 1;
                    report.versions.noncurrent_bytes += size;
                }
                on_progress(size);
                report.changed_layouts += u64::from(lost_layout);
            }
            Attempted(Ok(RestoreOutcome::StoredDeleteMarker), _) => report.versions.delete_markers += 1,
            Attempted(Ok(RestoreOutcome::StoredUnfinished { size }), _) => {
                report.unfinished_versions += 1;
                on_progress(size);
            }
            Attempted(Ok(RestoreOutcome::StoredValue), _) => report.values += 1,
            Attempted(Ok(RestoreOutcome::Present), _) => report.present += 1,
            Attempted(Ok(RestoreOutcome::Conflict(why)), key) => {
                report.left += 1;
                on_problem(conflict(&key, why));
            }
            Attempted(Err(error), _) if ends_restore(&error) => return Err(error),
            Attempted(Err(error), key) => {
                report.left += 1;
                on_problem(not_stored(&key, &error));
            }
            RecordOutcome::Unsaved(unsaved) => {
                report.unsaved_files += u64::from(unsaved.key.is_some());
                let message = format!("the backup is partial: {unsaved}; also try restoring an earlier backup");
                on_problem(Failure::Incomplete(message));
            }
            RecordOutcome::DamagedLine(damage) => on_problem(damage),
        }
        Ok(())
    }

    /// Returns true if the backup had no data for the selected keys.
    pub(super) fn is_empty(&self) -> bool {
        let RestoreReport { files, values, present, left, unfinished_versions, .. } = self.report;
        files + values + present + left + unfinished_versions == 0 && self.report.versions == VersionCounts::default()
    }
}
