//! `cairn backup`: backs up and restores files and key-value entries. The engine is in `cairn_backup`.

use std::fmt;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use cairn_backup::{
    BackupDirectory, BackupError, CreateReport, PruneReport, Restore, RestoreOptions, RestoreProblem, RestoreReport,
    Scope, VerifyReport, VersionCounts, create, prune, verify,
};
use cairn_client::{Client, ClientError};
use cairn_proto::ids::ClusterId;
use cairn_proto::records::{InvalidKey, Key};
use cairn_report::{ExitStatus, Failure, plural, size};
use clap::{Args, Subcommand};
use serde::Serialize;

use crate::arguments::backup_target::warn_if_inside_cluster;
use crate::arguments::key_prefix::KeyPrefix;
use crate::connection::CopyArguments;
use crate::invocation::Invocation;
use crate::output::{Progress, console};

/// Arguments of `cairn backup`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    cairn backup create /srv/backup/files --keep 7\n  \
    cairn backup restore /srv/backup/files")]
pub(crate) struct BackupArguments {
    #[command(subcommand)]
    command: BackupCommand,
}

#[derive(Debug, Subcommand)]
enum BackupCommand {
    /// Back up files, object versions and key-value entries to a directory
    ///
    /// Copies new blobs and verifies the copies that are already in the directory. If a file cannot be read, the
    /// command saves all other files, reports the key and exits with code 5.
    Create(CreateArguments),
    /// Verify the checksums of all key lists and blobs in a backup directory
    Verify(VerifyArguments),
    /// Restore files, object versions and key-value entries from a backup
    ///
    /// Versions keep their ids and locks, so nobody can delete one with compliance retention before its date.
    Restore(RestoreArguments),
    /// Permanently delete old backups and unused blobs, without making a new backup
    Prune(PruneArguments),
}

/// Arguments of `cairn backup create`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    cairn backup create /srv/backup/files --keep 7\n  \
    cairn backup create /srv/backup/photos --prefix photos/")]
struct CreateArguments {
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

/// Arguments of `cairn backup verify`.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  cairn backup verify /srv/backup/files")]
struct VerifyArguments {
    /// Backup directory
    directory: PathBuf,

    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

/// Arguments of `cairn backup restore`.
#[derive(Debug, Args)]
#[expect(clippy::struct_excessive_bools, reason = "independent command-line flags")]
#[command(after_help = "Examples:\n  \
    cairn backup restore /srv/backup/files\n  \
    cairn backup restore /srv/backup/files --key photos/a.jpg --overwrite")]
struct RestoreArguments {
    /// Backup directory (restores its newest backup), or the keys-TIME.jsonl file of one backup
    backup: PathBuf,

    #[command(flatten)]
    scope: ScopeArguments,

    /// Permanently replace existing files and values that differ, and delete files that the backup records as deleted;
    /// by default they are reported and left unchanged
    #[arg(long)]
    overwrite: bool,

    /// Store files in the cluster's default layout instead of their saved layouts
    #[arg(long)]
    default_layout: bool,

    /// Restore the readable lines of a damaged list; keys and attributes may be wrong, and the exit code is 1
    #[arg(long, conflicts_with = "overwrite")]
    salvage: bool,

    /// Leave the settings of S3 buckets as they are, so that no saved policy or lifecycle rule takes effect
    #[arg(long)]
    no_bucket_settings: bool,

    /// Restore only the current files, without version ids, locks, or the versioning of their buckets
    #[arg(long)]
    no_versions: bool,

    /// Print the result as JSON
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    copying: CopyArguments,
}

/// Arguments of `cairn backup prune`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    cairn backup prune /srv/backup/files --keep 3\n  \
    cairn backup prune /srv/backup/files --keep 3 --yes")]
struct PruneArguments {
    /// Backup directory
    directory: PathBuf,

    /// Number of complete backups to keep for each cluster and each prefix or key
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    keep: u32,

    /// Permanently delete the old backups; without this flag, only show what would be deleted
    #[arg(long)]
    yes: bool,

    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

/// Options that select a [`Scope`].
#[derive(Debug, Args)]
struct ScopeArguments {
    /// Select only the keys with this prefix
    #[arg(long, conflicts_with = "key", default_value = "", hide_default_value = true)]
    prefix: KeyPrefix,

    /// Select only this key
    #[arg(long)]
    key: Option<String>,
}

impl ScopeArguments {
    fn scope(&self) -> Result<Scope, InvalidKey> {
        match (&self.key, self.prefix.as_str()) {
            (Some(key), _) => Key::check(key).map(|()| Scope::Key(key.clone())),
            (None, "") => Ok(Scope::All),
            (None, prefix) => Ok(Scope::Prefix(prefix.to_owned())),
        }
    }
}

impl BackupArguments {
    pub(crate) fn invocation(self) -> Invocation {
        let subject = |verb: &str, path: &Path| format!("backup {verb} {}", path.display());
        match self.command {
            BackupCommand::Create(create) => Invocation::new(subject("create", &create.directory), create.run()),
            BackupCommand::Verify(verify) => {
                Invocation::new(subject("verify", &verify.directory), async { verify.run() })
            }
            BackupCommand::Restore(restore) => Invocation::new(subject("restore", &restore.backup), restore.run()),
            BackupCommand::Prune(prune) => Invocation::new(subject("prune", &prune.directory), async { prune.run() }),
        }
    }
}

impl CreateArguments {
    async fn run(self) -> Result<ExitStatus, Failure> {
        let (directory, scope) = (BackupDirectory::new(&self.directory, notify), self.scope.scope()?);
        let create = async |client: &Client| {
            self.scope.prefix.warn_by_keys(client).await;
            warn_if_inside_cluster(client, &self.directory).await?;
            create(client, &directory, &scope, self.switch_to, progress("backup")).await.map_err(failure_of)
        };
        let outcome = self.copying.cluster().with_client("backup create", create).await;
        let Some(mut backup) = outcome.map_err(|failure| add_next_step(failure, &directory, &scope))? else {
            let path = self.directory.display();
            notify(format_args!("backup create {path}: nothing matches {scope}; no backup was made (see cairn ls)"));
            return Ok(ExitStatus::NotFound);
        };
        if let Some(keep) = self.keep {
            backup.prune(&directory, keep).map_err(failure_of)?;
        }
        let status = if backup.report.complete { ExitStatus::Done } else { ExitStatus::NotReady };
        finish(self.json, &WithVersions { report: &backup.report, versions: backup.versions }, create_text, status)
    }
}

impl VerifyArguments {
    fn run(self) -> Result<ExitStatus, Failure> {
        let report = verify(&BackupDirectory::new(&self.directory, notify), progress("verify")).map_err(failure_of)?;
        let status = if report.backups == 0 || report.damaged_files > 0 || !report.damaged_lists.is_empty() {
            ExitStatus::Failed
        } else if report.restores_partially {
            ExitStatus::NotReady
        } else {
            ExitStatus::Done
        };
        finish(self.json, &report, verify_text, status)
    }
}

impl RestoreArguments {
    async fn run(self) -> Result<ExitStatus, Failure> {
        let Self { overwrite, default_layout, salvage, no_bucket_settings, .. } = self;
        self.scope.prefix.warn();
        let (wanted, started) = (self.scope.scope()?, SystemTime::now());
        let options = RestoreOptions { wanted, overwrite, default_layout, salvage, no_bucket_settings, started };
        let mut status = ExitStatus::Done;
        let mut on_problem = |problem: RestoreProblem| {
            notify(format_args!("backup restore: {problem}"));
            status = worst_status(status, status_of(problem));
        };
        let mut restore = Restore::plan(&self.backup, options, notify).map_err(failure_of)?;
        if self.no_versions {
            restore.omit_versions();
        }
        restore.skipped_lists().for_each(&mut on_problem);
        let run = async |client: &Client| {
            restore.run_counting_versions(client, on_problem, progress("restore")).await.map_err(failure_of)
        };
        let (report, versions) = self.copying.cluster().with_client("backup restore", run).await?;
        finish(self.json, &WithVersions { report: &report, versions }, restore_text, status)
    }
}

impl PruneArguments {
    fn run(self) -> Result<ExitStatus, Failure> {
        let report = prune(&BackupDirectory::new(&self.directory, notify), self.keep, self.yes).map_err(failure_of)?;
        finish(self.json, &report, prune_text, ExitStatus::Done)
    }
}

fn failure_of(error: BackupError) -> Failure {
    match error {
        BackupError::Client(error) => Failure::Client(error),
        BackupError::Key(error) => Failure::Key(error),
        BackupError::File { action, path, source } => Failure::File { action, path, source },
        BackupError::Unusable { path, why } => Failure::Backup { path, why },
        BackupError::NotReady(why) => Failure::NotReady(why),
    }
}

fn add_next_step(failure: Failure, directory: &BackupDirectory, scope: &Scope) -> Failure {
    match &failure {
        Failure::Client(ClientError::AccessDenied { what, why }) if *scope == Scope::All => {
            ClientError::AccessDenied { what, why: format!("{why}; back up one prefix with --prefix") }.into()
        }
        Failure::File { source, .. } if matches!(source.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded) => {
            failure_of(directory.error(format!(
                "{failure}; earlier backups are unchanged. Add space, or delete old backups with cairn backup prune"
            )))
        }
        _ => failure,
    }
}

fn notify(message: fmt::Arguments<'_>) {
    console::message(format_args!("cairn: {message}"));
}

/// Returns a function that advances a progress bar by some bytes. The bar disappears when the function is dropped.
fn progress(subject: &'static str) -> impl FnMut(u64) {
    let mut progress = Progress::new(subject, None);
    move |bytes| progress.advance(usize::try_from(bytes).unwrap_or(usize::MAX))
}

/// Prints the report and returns `status`. A closed pipe does not turn a failure into exit code 0.
fn finish<R: Serialize>(
    json: bool,
    report: &R,
    text: fn(&R) -> String,
    status: ExitStatus,
) -> Result<ExitStatus, Failure> {
    match console::print_result(json, report, || text(report)) {
        Err(failure) if !failure.is_closed_pipe() => Err(failure),
        _ => Ok(status),
    }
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
struct WithVersions<'a, R> {
    #[serde(flatten)]
    report: &'a R,
    #[serde(flatten)]
    versions: VersionCounts,
}

fn versions_text(counts: VersionCounts, verb: &str) -> Option<String> {
    let (versions, markers) =
        (plural(counts.noncurrent_versions, "noncurrent version"), plural(counts.delete_markers, "delete marker"));
    (counts != VersionCounts::default())
        .then(|| format!("{versions} ({}) and {markers} {verb}", size(counts.noncurrent_bytes)))
}

fn create_text(&WithVersions { report, versions }: &WithVersions<'_, CreateReport>) -> String {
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
        (report.removed_blobs > 0).then(|| format!("{} removed", plural(report.removed_blobs, "old blob"))),
        (report.unsaved_files > 0).then(|| format!("{} not saved", plural(report.unsaved_files, "file"))),
        (!report.complete).then(|| "the backup is partial".to_owned()),
    ];
    parts.into_iter().flatten().collect::<Vec<_>>().join("; ")
}

fn verify_text(report: &VerifyReport) -> String {
    let VerifyReport { backups, blobs, damaged_files, .. } = report;
    let parts = [
        Some(format!(
            "{}, {} ({}); damaged: {damaged_files}",
            plural(*backups, "backup"),
            plural(*blobs, "blob"),
            size(report.bytes)
        )),
        (!report.damaged_lists.is_empty()).then(|| format!("damaged lists: {}", report.damaged_lists.len())),
        (!report.partial_lists.is_empty()).then(|| format!("partial backups: {}", report.partial_lists.len())),
    ];
    parts.into_iter().flatten().collect::<Vec<_>>().join("; ")
}

fn restore_text(&WithVersions { report, versions }: &WithVersions<'_, RestoreReport>) -> String {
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

fn prune_text(report: &PruneReport) -> String {
    let PruneReport { backups, blobs, bytes, .. } = report;
    let outcome = if report.removed { "were deleted" } else { "would be deleted; to delete them, add --yes" };
    let (backup_count, blob_count) = (plural(backups.len() as u64, "backup"), plural(*blobs, "blob"));
    let total = format!("{backup_count} and {blob_count} ({}) {outcome}", size(*bytes));
    [backups.as_slice(), &[total]].concat().join("\n")
}
