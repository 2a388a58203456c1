//! The messages, results and exit codes of `cairn backup`.

use std::fmt;

use cairn_backup::{
    Contents, CreateReport, PruneReport, Restore, RestoreReport, Scope, SettingCounts, VerifyReport, VersionCounts,
};
use cairn_client::ClientError;
use cairn_report::{ExitStatus, Failure, KeepFor, duration_in_words, plural, quote, size};
use serde::Serialize;

use crate::names::Name;
use crate::output::console;

pub(super) fn notify(message: fmt::Arguments<'_>) {
    console::message(format_args!("cairn: {message}"));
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

pub(super) fn verify_status(report: &VerifyReport) -> ExitStatus {
    if report.damaged_files + report.damaged_packs > 0 || !report.damaged_lists.is_empty() {
        ExitStatus::Failed
    } else if report.restores_partially {
        ExitStatus::NotReady
    } else {
        ExitStatus::Done
    }
}

/// Prints a problem of a restore, and lets it raise `status`.
pub(super) fn report_problem(status: &mut ExitStatus, problem: &Failure) {
    notify(format_args!("backup restore: {problem}"));
    *status = worst_status(*status, problem.exit_status());
}

/// Refuses a restore whose `bare` prefix selects more than its directory.
pub(super) fn check_selection(restore: &Restore, bare: Option<&Name>) -> Result<(), Failure> {
    let Some(name) = bare else { return Ok(()) };
    restore.key_outside(name.prefix())?.map_or(Ok(()), |sibling| Err(name.ambiguity(&sibling)))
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
    use ExitStatus::{Done, Exists, Failed, NotFound, NotReady, Unreachable, Usage};
    let order = [Done, Exists, NotFound, NotReady, Usage, Failed, Unreachable];
    std::cmp::max_by_key(one, other, |status| order.iter().position(|it| it == status))
}

/// Returns the further lines for the result of a restore that has stored settings.
fn settings_text(report: &RestoreReport) -> String {
    let Some(SettingCounts { restored, present, left, skipped }) = report.settings else { return String::new() };
    let restored = plural(restored, "setting");
    let counts = format!("\n{restored} restored; {present} already present; {left} not restored; {skipped} skipped");
    if report.enabled_access_keys.is_empty() {
        return counts;
    }
    let names: Vec<_> = report.enabled_access_keys.iter().map(|name| quote(name)).collect();
    format!(
        "{counts}\nthese access keys work again as they did at the backup, even if you have revoked them since: {}; to \
         revoke one, run: cairn access-key disable NAME",
        names.join(", ")
    )
}

/// Returns the further lines for the result of `create`.
pub(super) fn contents_text(contents: &Contents) -> String {
    let words = |parts: &[&str]| parts.join(", ").replace('_', " ").replace("s3", "S3");
    let omits = contents.omits.iter().map(|omission| format!("omits: {} ({})", words(&omission.parts), omission.why));
    std::iter::once(format!("\ncontains: {}", words(&contents.contains))).chain(omits).collect::<Vec<_>>().join("\n")
}

fn versions_text(counts: VersionCounts, verb: &str) -> Option<String> {
    let (versions, markers) =
        (plural(counts.noncurrent_versions, "noncurrent version"), plural(counts.delete_markers, "delete marker"));
    (counts != VersionCounts::default())
        .then(|| format!("{versions} ({}) and {markers} {verb}", size(counts.noncurrent_bytes)))
}

fn unfinished_text(count: u64, verb: &str) -> Option<String> {
    (count > 0).then(|| format!("{} {verb}", plural(count, "unfinished version")))
}

pub(super) fn create_text(report: &CreateReport) -> String {
    let (bytes, copied_bytes) = (size(report.bytes), size(report.copied_bytes));
    let parts = [
        Some(format!(
            "{} ({bytes}) saved, {} ({copied_bytes}) copied",
            plural(report.files, "file"),
            report.copied_files
        )),
        versions_text(report.versions, "saved"),
        unfinished_text(report.unfinished_versions, "saved"),
        (report.values > 0).then(|| plural(report.values, "key-value entry")),
        (report.removed_backups > 0).then(|| format!("{} removed", plural(report.removed_backups, "old backup"))),
        (report.removed_blobs > 0).then(|| format!("{} removed", plural(report.removed_blobs, "old object"))),
        (report.unsaved_files > 0).then(|| format!("{} not saved", plural(report.unsaved_files, "file"))),
        (!report.complete).then(|| "the backup is partial".to_owned()),
    ];
    parts.into_iter().flatten().collect::<Vec<_>>().join("; ")
}

pub(super) fn verify_text(report: &VerifyReport) -> String {
    let VerifyReport { backups, blobs, damaged_files, .. } = report;
    let parts = [
        Some(format!(
            "{}, {} ({}); damaged: {damaged_files}",
            plural(*backups, "backup"),
            plural(*blobs, "object"),
            size(report.bytes)
        )),
        (report.damaged_packs > 0).then(|| format!("damaged packs: {}", report.damaged_packs)),
        (!report.damaged_lists.is_empty()).then(|| format!("damaged lists: {}", report.damaged_lists.len())),
        (!report.partial_lists.is_empty()).then(|| format!("partial backups: {}", report.partial_lists.len())),
    ];
    parts.into_iter().flatten().collect::<Vec<_>>().join("; ")
}

pub(super) fn restore_text(report: &RestoreReport) -> String {
    let RestoreReport { present, left, parents, .. } = *report;
    let (files, bytes) = (plural(report.files, "file"), size(report.bytes));
    let parts = [
        Some(format!("{files} ({bytes}) restored; {present} already present; {left} not restored")),
        versions_text(report.versions, "restored"),
        unfinished_text(report.unfinished_versions, "restored (see cairn ls --unfinished)"),
        (parents > 0).then(|| format!("{} restored", plural(parents, "parent directory"))),
        (report.values > 0).then(|| format!("{} restored", plural(report.values, "key-value entry"))),
        (report.unsaved_files > 0).then(|| format!("{} missing from the backup", plural(report.unsaved_files, "file"))),
        (report.changed_layouts > 0).then(|| format!("{} changed layout", plural(report.changed_layouts, "file"))),
        (!report.backups.is_empty()).then(|| format!("from {}", report.backups.join(", "))),
    ];
    let private = match report.kept_private {
        0 => String::new(),
        count => format!(
            "\npublic access was withheld from {}; --settings restores it, together with the access keys",
            plural(count, "key")
        ),
    };
    parts.into_iter().flatten().collect::<Vec<_>>().join("; ") + &private + &settings_text(report)
}

/// Returns a further line for a result, which repeats `--keep-for` in words.
pub(super) fn keep_for_text(keep_for: Option<&KeepFor>) -> String {
    let time = keep_for.and_then(|keep_for| keep_for.time().ok());
    time.map_or_default(|time| format!("\nbackups are kept for {}", duration_in_words(time)))
}

pub(super) fn prune_text(report: &PruneReport) -> String {
    let PruneReport { backups, blobs, bytes, .. } = report;
    let outcome = if report.removed { "were deleted" } else { "would be deleted; to delete them, add --yes" };
    let (backup_count, blob_count) = (plural(backups.len() as u64, "backup"), plural(*blobs, "object"));
    let total = format!("{backup_count} and {blob_count} ({}) {outcome}", size(*bytes));
    [backups.as_slice(), &[total]].concat().join("\n")
}
