//! The messages, results and exit codes of `cairn backup`.

use std::fmt;
use std::path::Path;

use cairn_backup::{
    BackupError, CreateReport, PruneReport, Restore, RestoreProblem, RestoreReport, Scope, SettingCounts, VerifyReport,
    VersionCounts,
};
use cairn_client::{Client, ClientError};
use cairn_proto::wire::Snapshot;
use cairn_report::{ExitStatus, Failure, KeepFor, duration_in_words, plural, size};
use serde::Serialize;

use crate::names::Name;
use crate::output::{Progress, console};

pub(super) fn failure_of(error: BackupError) -> Failure {
    match error {
        BackupError::Client(error) => Failure::Client(error),
        BackupError::Key(error) => Failure::Key(error),
        BackupError::File { action, path, source } => Failure::File { action, path, source },
        BackupError::Unusable { path, why } => Failure::Backup { path, why },
        BackupError::NotReady(why) => Failure::NotReady(why),
    }
}

pub(super) fn notify(message: fmt::Arguments<'_>) {
    console::message(format_args!("cairn: {message}"));
}

/// Warns if locked snapshots hold keys of `scope`. Nobody can delete them, so their lost files keep the health critical.
pub(super) async fn warn_of_locked_snapshots(client: &Client, scope: &Scope) {
    match client.snapshots().await {
        Ok(snapshots) => locked_snapshots_warning(&snapshots, scope).into_iter().for_each(console::warning),
        // The backup itself reports a cluster that is unavailable.
        Err(error) => tracing::debug!(%error, "cannot list the snapshots"),
    }
}

fn locked_snapshots_warning(snapshots: &[Snapshot], scope: &Scope) -> Option<String> {
    let overlaps = |prefix: &str| match scope {
        Scope::All => true,
        Scope::Prefix(own) => own.starts_with(prefix) || prefix.starts_with(own),
        Scope::Key(key) => key.starts_with(prefix),
    };
    let count = snapshots.iter().filter(|it| it.locked_until_ms.is_some() && overlaps(&it.prefix)).count();
    (count > 0).then(|| {
        format!(
            "this backup omits the files that only snapshots hold, and the cluster has {}; to be able to repair \
             those files, keep the earlier backups until the locks end",
            plural(count as u64, "locked snapshot")
        )
    })
}

/// Returns a function that advances a progress bar by some bytes. The bar disappears when the function is dropped.
pub(super) fn progress(subject: &'static str) -> impl FnMut(u64) {
    let mut progress = Progress::new(subject, None);
    move |bytes| progress.advance(usize::try_from(bytes).unwrap_or(usize::MAX))
}

/// Prints the report and returns `status`.
pub(super) fn finish<R: Serialize>(
    json: bool,
    report: &R,
    text: impl FnOnce() -> String,
    status: ExitStatus,
) -> Result<ExitStatus, Failure> {
    console::print_result(json, report, text).map(|_| status)
}

fn status_of(problem: RestoreProblem) -> ExitStatus {
    match problem {
        RestoreProblem::Incomplete(_) => ExitStatus::NotReady,
        RestoreProblem::DamagedLine(_) => ExitStatus::Failed,
        RestoreProblem::Conflict(..) => ExitStatus::Exists,
        RestoreProblem::NotStored(_, error) => failure_of(error).exit_status(),
        RestoreProblem::NoMatch(_) => ExitStatus::NotFound,
    }
}

pub(super) fn verify_status(report: &VerifyReport) -> ExitStatus {
    if report.backups == 0 || report.damaged_files > 0 || !report.damaged_lists.is_empty() {
        ExitStatus::Failed
    } else if report.restores_partially {
        ExitStatus::NotReady
    } else {
        ExitStatus::Done
    }
}

pub(super) fn create_status(report: &CreateReport) -> ExitStatus {
    if report.complete { ExitStatus::Done } else { ExitStatus::NotReady }
}

pub(super) fn nothing_matches(place: &Path, scope: &Scope) -> ExitStatus {
    let place = place.display();
    notify(format_args!("backup create {place}: nothing matches {scope}; no backup was made (see cairn ls)"));
    ExitStatus::NotFound
}

/// Prints a problem of a restore, and lets it raise `status`.
pub(super) fn report_problem(status: &mut ExitStatus, problem: RestoreProblem) {
    notify(format_args!("backup restore: {problem}"));
    *status = worst_status(*status, status_of(problem));
}

/// Refuses a restore whose `bare` prefix selects more than its directory.
pub(super) fn check_selection(restore: &Restore, bare: Option<&Name>) -> Result<(), Failure> {
    let Some(name) = bare else { return Ok(()) };
    restore.key_outside(name.prefix()).map_err(failure_of)?.map_or(Ok(()), |sibling| Err(name.ambiguity(&sibling)))
}

pub(super) fn suggest_prefix(failure: Failure, scope: &Scope) -> Failure {
    match failure {
        Failure::Client(ClientError::AccessDenied { what, why }) if *scope == Scope::All => {
            ClientError::AccessDenied { what, why: format!("{why}; back up one prefix with --prefix") }.into()
        }
        other => other,
    }
}

/// Returns the more serious of two statuses. `Exists` is the least serious failure, so it never hides a missing file.
fn worst_status(one: ExitStatus, other: ExitStatus) -> ExitStatus {
    let rank = |status: &ExitStatus| match status {
        ExitStatus::Done => 0,
        ExitStatus::Exists => 1,
        ExitStatus::NotFound => 2,
        ExitStatus::NotReady => 3,
        ExitStatus::Usage => 4,
        ExitStatus::Failed => 5,
        ExitStatus::Unreachable => 6,
    };
    std::cmp::max_by_key(one, other, rank)
}

#[derive(Serialize)]
pub(super) struct WithVersions<'a, R> {
    #[serde(flatten)]
    pub(super) report: &'a R,
    #[serde(flatten)]
    pub(super) versions: VersionCounts,
}

#[derive(Serialize)]
pub(super) struct WithSettings<R> {
    #[serde(flatten)]
    pub(super) report: R,
    pub(super) settings: Option<SettingCounts>,
}

/// Returns a further line for the result of a restore with `--settings`.
pub(super) fn settings_text(counts: Option<SettingCounts>) -> String {
    let Some(SettingCounts { restored, present, left, skipped, .. }) = counts else { return String::new() };
    let restored = plural(restored, "setting");
    format!("\n{restored} restored; {present} already present; {left} not restored; {skipped} skipped")
}

fn versions_text(counts: VersionCounts, verb: &str) -> Option<String> {
    let (versions, markers) =
        (plural(counts.noncurrent_versions, "noncurrent version"), plural(counts.delete_markers, "delete marker"));
    (counts != VersionCounts::default())
        .then(|| format!("{versions} ({}) and {markers} {verb}", size(counts.noncurrent_bytes)))
}

pub(super) fn create_text(report: &CreateReport, versions: VersionCounts, unit: &str) -> String {
    let (bytes, copied_bytes) = (size(report.bytes), size(report.copied_bytes));
    let parts = [
        Some(format!(
            "{} ({bytes}) saved, {} ({copied_bytes}) copied",
            plural(report.files, "file"),
            report.copied_files
        )),
        versions_text(versions, "saved"),
        (report.values > 0).then(|| plural(report.values, "key-value entry")),
        (report.removed_backups > 0).then(|| format!("{} removed", plural(report.removed_backups, "old backup"))),
        (report.removed_blobs > 0).then(|| format!("{} removed", plural(report.removed_blobs, &format!("old {unit}")))),
        (report.unsaved_files > 0).then(|| format!("{} not saved", plural(report.unsaved_files, "file"))),
        (!report.complete).then(|| "the backup is partial".to_owned()),
    ];
    parts.into_iter().flatten().collect::<Vec<_>>().join("; ")
}

pub(super) fn verify_text(report: &VerifyReport, unit: &str) -> String {
    let VerifyReport { backups, blobs, damaged_files, .. } = report;
    let parts = [
        Some(format!(
            "{}, {} ({}); damaged: {damaged_files}",
            plural(*backups, "backup"),
            plural(*blobs, unit),
            size(report.bytes)
        )),
        (!report.damaged_lists.is_empty()).then(|| format!("damaged lists: {}", report.damaged_lists.len())),
        (!report.partial_lists.is_empty()).then(|| format!("partial backups: {}", report.partial_lists.len())),
    ];
    parts.into_iter().flatten().collect::<Vec<_>>().join("; ")
}

pub(super) fn restore_text(report: &RestoreReport, versions: VersionCounts) -> String {
    let RestoreReport { present, left, .. } = report;
    let (files, bytes) = (plural(report.files, "file"), size(report.bytes));
    let parents = report.directories.parents;
    let parts = [
        Some(format!("{files} ({bytes}) restored; {present} already present; {left} not restored")),
        versions_text(versions, "restored"),
        (parents > 0).then(|| format!("{} restored", plural(parents, "parent directory"))),
        (report.values > 0).then(|| format!("{} restored", plural(report.values, "key-value entry"))),
        (report.unsaved_files > 0).then(|| format!("{} missing from the backup", plural(report.unsaved_files, "file"))),
        (report.changed_layouts > 0)
            .then(|| format!("{} changed to the default layout", plural(report.changed_layouts, "file"))),
        (!report.backups.is_empty()).then(|| format!("from {}", report.backups.join(", "))),
    ];
    parts.into_iter().flatten().collect::<Vec<_>>().join("; ")
}

/// Returns a further line for a result, which repeats `--keep-for` in words.
pub(super) fn keep_for_text(keep_for: Option<&KeepFor>) -> String {
    let time = keep_for.and_then(|keep_for| keep_for.time().ok());
    time.map_or_default(|time| format!("\nbackups are kept for {}", duration_in_words(time)))
}

/// Reports why `create` has deleted no old backup.
pub(super) fn skip_pruning(report: &mut CreateReport, why: String) {
    notify(format_args!("backup create: old backups were not pruned: {why}"));
    report.not_pruned = Some(why);
}

pub(super) fn prune_text(report: &PruneReport, unit: &str) -> String {
    let PruneReport { backups, blobs, bytes, .. } = report;
    let outcome = if report.removed { "were deleted" } else { "would be deleted; to delete them, add --yes" };
    let (backup_count, blob_count) = (plural(backups.len() as u64, "backup"), plural(*blobs, unit));
    let total = format!("{backup_count} and {blob_count} ({}) {outcome}", size(*bytes));
    [backups.as_slice(), &[total]].concat().join("\n")
}

#[test]
fn only_locked_snapshots_of_the_scope_cause_a_warning() {
    let snapshot =
        |prefix: &str, locked_until_ms| Snapshot { prefix: prefix.to_owned(), locked_until_ms, ..Snapshot::default() };
    let snapshots = [snapshot("", None), snapshot("a/b/", Some(1))];
    let warning = |scope| locked_snapshots_warning(&snapshots, &scope);
    assert!(warning(Scope::All).unwrap().contains("has 1 locked snapshot;"));
    assert!(warning(Scope::Prefix("a/".into())).is_some() && warning(Scope::Key("a/b/c".into())).is_some());
    assert_eq!([warning(Scope::Prefix("b/".into())), warning(Scope::Key("a/".into()))], [None, None]);
}
