//! The commands that read or write a target.

use std::cell::Cell;
use std::fs::File;
use std::io::{self, Seek};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::pin::pin;
use std::time::{Duration, SystemTime};

use cairn_backup::{
    CreateOptions, CreateReport, ListedBackup, PruneReport, Retention, Scope, Target, TargetConfig, Traffic,
};
use cairn_client::Client;
use cairn_report::{ExitStatus, Failure, plural, size};
use serde::Serialize;

use super::arguments::{CreateArguments, PruneArguments, RestoreArguments, TargetArguments, VerifyArguments};
use super::monitored_run::MonitoredRun;
use super::report::{
    check_selection, contents_text, create_text, finish, keep_for_text, notify, prune_text, report_problem,
    restore_text, suggest_prefix, verify_status, verify_text,
};
use crate::arguments::backup_target::{MountedTarget, refuse_if_inside_cluster};
use crate::commands::master::download_metadata;
use crate::connection::{ClusterArguments, CopyArguments};
use crate::output::{Progress, number, plain_table};

const PROGRESS_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Serialize)]
struct WithTraffic<R> {
    #[serde(flatten)]
    report: R,
    #[serde(flatten)]
    traffic: Traffic,
}

/// Opens a target, or one backup there.
fn open(config: &TargetConfig, bandwidth: u64) -> Result<Target, Failure> {
    Target::new(config, bandwidth, notify).map_err(Failure::usage)
}

/// Opens a target for a copy from or to the cluster. The bandwidth limits the link to a bucket, or else the cluster's.
fn open_for_copy(config: &TargetConfig, copying: CopyArguments) -> Result<(Target, ClusterArguments), Failure> {
    let is_bucket = config.location.directory().is_none();
    let (cluster, bandwidth) = if is_bucket { copying.split() } else { (copying.cluster(), 0) };
    Ok((open(config, bandwidth)?, cluster))
}

fn refuse_one_backup(target: &Target) -> Result<(), Failure> {
    if target.location().names_one_backup() {
        return Err(Failure::usage(format!("this is the name of one backup; use its target, {}", target.location())));
    }
    Ok(())
}

/// The files that a command has finished, and their bytes.
#[derive(Default)]
struct Finished(Cell<(u64, u64)>);

impl Finished {
    fn add(&self, bytes: u64) {
        self.0.update(|(files, total)| (files + 1, total + bytes));
    }

    fn text(&self) -> String {
        let (files, bytes) = self.0.get();
        format!("{} ({})", plural(files, "file"), size(bytes))
    }
}

async fn with_progress<T>(work: impl Future<Output = T>, text: impl Fn() -> String) -> T {
    let (mut work, mut progress) = (pin!(work), Progress::text());
    loop {
        match tokio::time::timeout(PROGRESS_INTERVAL, &mut work).await {
            Ok(result) => return result,
            Err(_) => progress.set_subject(text()),
        }
    }
}

pub(super) async fn create(mut arguments: CreateArguments) -> Result<ExitStatus, Failure> {
    let (scope, name) = arguments.scope.resolve(&mut arguments.copying).await?;
    let (retention, schedule) = (arguments.retention(), (arguments.every, arguments.verify_within));
    let config = arguments.target.read()?;
    let (whole, cluster) = open_for_copy(&config, arguments.copying)?;
    refuse_one_backup(&whole)?;
    let (switch_to, is_full, started) = (arguments.switch_to, arguments.full, SystemTime::now());
    let (options, saved) = (CreateOptions { scope, switch_to, is_full, started }, Finished::default());
    let create = async |client: &Client| {
        if let Some(name) = &name {
            name.check_backup(client).await?;
        }
        if let Some(directory) = whole.location().directory() {
            refuse_if_inside_cluster(client, directory).await?;
        }
        if !is_full && config.is_unused_directory() {
            config.refuse_recorded(&client.status().await?.file_backups)?;
        }
        let target = whole.for_scope(&options.scope)?;
        let mut run = MonitoredRun::new(schedule, &target, config.store_name().unwrap_or_default());
        with_progress(run.begin(client, &target), || verify_progress(&target)).await;
        let text = || format!("backup: {} read, {} sent", saved.text(), size(target.traffic().sent_bytes));
        let metadata = async || Box::pin(download_metadata(client)).await.map_err(|failure| failure.to_string());
        let create = Box::pin(target.create(client, &options, metadata, |bytes| saved.add(bytes)));
        let mut created = with_progress(create, text).await;
        run.report_damage(client, &target).await;
        match (&mut created, retention) {
            (Ok(Some(created)), Some(retention)) => prune_after(&target, retention, &mut created.report).await,
            // Only a run that may prune deletes anything.
            (Err(_), Some(Ok(_))) if target.was_full() => free_space(&target).await,
            _ => {}
        }
        run.end(client, created.as_ref().ok().and_then(Option::as_ref).map(|created| &created.report)).await;
        Ok::<_, Failure>((created?, target.traffic()))
    };
    let outcome = cluster.with_client("backup create", create).await;
    let (Some(created), traffic) = outcome.map_err(|failure| suggest_prefix(failure, &options.scope))? else {
        return Err(Failure::NotFound(format!("nothing matches {}; no backup was made (see cairn ls)", options.scope)));
    };
    let text = || {
        format!("{}; {} sent", create_text(&created.report), size(traffic.sent_bytes))
            + &contents_text(&created.contents)
            + &keep_for_text(arguments.keep_for.as_ref())
    };
    let status = if created.report.complete { ExitStatus::Done } else { ExitStatus::NotReady };
    finish(arguments.target.json, &WithTraffic { report: &created, traffic }, text, status)
}

/// Deletes the data of the runs that have filled the target, which would otherwise stay full.
async fn free_space(target: &Target) {
    match Box::pin(target.discard_unfinished()).await {
        Ok(freed) => notify(format_args!("backup create: deleted {} of unfinished runs", size(freed.bytes))),
        Err(error) => notify(format_args!("backup create: {error}")),
    }
}

/// The backup is safe by now, so a failure is only reported.
async fn prune_after(target: &Target, retention: Result<Retention, String>, report: &mut CreateReport) {
    let pruned = match retention {
        Ok(retention) if report.complete => target.prune(retention, true).await.map_err(|error| error.to_string()),
        Ok(_) => Err("this backup is partial".to_owned()),
        Err(why) => Err(why),
    };
    match pruned {
        Ok(pruned) => (report.removed_backups, report.removed_blobs) = (pruned.backups.len() as u64, pruned.blobs),
        Err(why) => {
            notify(format_args!("backup create: old backups were not pruned: {why}"));
            report.not_pruned = Some(why);
        }
    }
}

fn verify_progress(target: &Target) -> String {
    format!("verify: {} received", size(target.traffic().received_bytes))
}

pub(super) async fn verify(arguments: &VerifyArguments) -> Result<ExitStatus, Failure> {
    let bandwidth = arguments.bandwidth.map_or(0, |limit| limit.as_u64());
    let target = open(&arguments.target.read()?, bandwidth)?;
    if let Some(sectors) = arguments.sectors {
        let check = Box::pin(target.check(sectors, arguments.last_backup.as_deref().unwrap_or_default())).await;
        let status =
            if check.damaged.is_empty() && check.error.is_empty() { ExitStatus::Done } else { ExitStatus::Failed };
        return finish(true, &check, String::new, status);
    }
    let verified = with_progress(target.verify(), || verify_progress(&target)).await?;
    let result = WithTraffic { report: &verified, traffic: target.traffic() };
    finish(arguments.target.json, &result, || verify_text(&verified), verify_status(&verified))
}

pub(super) async fn restore(mut arguments: RestoreArguments) -> Result<ExitStatus, Failure> {
    if let Some(path) = &arguments.metadata_to {
        return extract_metadata(
            &open_for_copy(&arguments.target.read()?, arguments.copying)?.0,
            path,
            arguments.target.json,
        )
        .await;
    }
    let ((options, bare), relocation) = (arguments.options().await?, arguments.relocation().await?);
    let (target, cluster) = open_for_copy(&arguments.target.read()?, arguments.copying)?;
    let (mut status, restored) = (ExitStatus::Done, Finished::default());
    let text = || format!("restore: {}", restored.text());
    let mut restore = with_progress(target.plan_restore(options), text).await?;
    check_selection(&restore, bare.as_ref())?;
    let run = async |client: &Client| {
        if let Some((from, to)) = &relocation {
            Box::pin(restore.relocate(client, from, to)).await?;
        }
        let run = restore.run(client, |problem| report_problem(&mut status, &problem), |bytes| restored.add(bytes));
        with_progress(Box::pin(run), text).await
    };
    let report = cluster.with_client("backup restore", run).await?;
    let result = WithTraffic { report: &report, traffic: target.traffic() };
    finish(arguments.target.json, &result, || restore_text(&report), status)
}

async fn extract_metadata(target: &Target, path: &Path, json: bool) -> Result<ExitStatus, Failure> {
    if MountedTarget::find(path).await.is_some() {
        return Err(Failure::other(format!(
            "{} is in a Cairn mount, where access keys could read the secrets in the metadata; use a local disk",
            path.display()
        )));
    }
    let (mut metadata, backup) = target.download_metadata().await?;
    let mut write = || {
        let mut file = File::options().write(true).create_new(true).mode(0o600).open(path)?;
        metadata.rewind()?;
        io::copy(&mut metadata, &mut file)?;
        file.sync_all()
    };
    write().map_err(Failure::file("create", path))?;
    let text = || format!("{} has the metadata of {backup}, with its secrets and without encryption", path.display());
    finish(json, &serde_json::json!({ "file": path.to_string_lossy(), "backup": backup }), text, ExitStatus::Done)
}

pub(super) async fn prune(arguments: &PruneArguments) -> Result<ExitStatus, Failure> {
    let (retention, whole) = (arguments.retention()?, open(&arguments.target.read()?, 0)?);
    refuse_one_backup(&whole)?;
    let mut report = PruneReport { removed: arguments.yes, ..PruneReport::default() };
    let mut add = |more: PruneReport| {
        report.backups.extend(more.backups);
        (report.blobs, report.bytes) = (report.blobs + more.blobs, report.bytes + more.bytes);
    };
    for target in whole.prunable_series().await? {
        // Expired backups go first, because ending the unfinished runs needs space.
        add(target.prune(retention, arguments.yes).await?);
        let unfinished = if arguments.unfinished && arguments.yes {
            Box::pin(target.discard_unfinished()).await
        } else {
            target.unfinished().await
        };
        let unfinished = unfinished?;
        if arguments.unfinished {
            add(unfinished);
        } else if unfinished.blobs > 0 {
            notify(format_args!(
                "backup prune: {} of unfinished runs stay, so that a run can resume; to delete them and make a running \
                 backup fail, add --unfinished",
                size(unfinished.bytes)
            ));
        }
    }
    let text = || prune_text(&report) + &keep_for_text(arguments.keep_for.as_ref());
    finish(arguments.target.json, &report, text, ExitStatus::Done)
}

pub(super) async fn list(arguments: &TargetArguments) -> Result<ExitStatus, Failure> {
    let backups = open(&arguments.read()?, 0)?.backups().await?;
    finish(arguments.json, &backups, || list_text(&backups), ExitStatus::Done)
}

fn list_text(backups: &[ListedBackup]) -> String {
    let mut table = plain_table(&["TIME", "FILES", "SIZE", "STATE", "KEYS", "BACKUP"]);
    for backup in backups {
        let state = match backup {
            ListedBackup { damage: Some(_), .. } => "unreadable",
            ListedBackup { complete: true, .. } => "complete",
            _ => "partial",
        };
        let time = humantime::format_rfc3339_seconds(backup.time);
        table.add_row([
            time.into(),
            number(backup.files),
            number(size(backup.bytes)),
            state.into(),
            backup.scope.as_ref().map_or_default(Scope::to_string).into(),
            (&backup.backup).into(),
        ]);
    }
    table.trim_fmt()
}
