//! The commands for backups at an `s3://` target.

use std::cell::Cell;
use std::path::Path;
use std::pin::pin;
use std::time::{Duration, SystemTime};

use cairn_backup::off_site::{CreateOptions, ListedBackup, Location, Target, TargetConfig, Traffic};
use cairn_backup::{CreateReport, Retention};
use cairn_client::Client;
use cairn_report::{ExitStatus, Failure, plural, size};
use serde::Serialize;

use super::arguments::{CreateArguments, ListArguments, PruneArguments, RestoreArguments, VerifyArguments};
use super::monitored_run::MonitoredRun;
use super::report::{
    WithSettings, WithVersions, check_selection, create_status, create_text, failure_of, finish, keep_for_text,
    nothing_matches, notify, prune_text, report_problem, restore_text, settings_text, skip_pruning, suggest_prefix,
    verify_status, verify_text, warn_of_locked_snapshots,
};
use crate::output::{Progress, number, plain_table};

const PROGRESS_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Serialize)]
struct WithTraffic<R> {
    #[serde(flatten)]
    report: R,
    #[serde(flatten)]
    traffic: Traffic,
}

/// The kinds of URL that a command accepts.
#[derive(PartialEq, Eq)]
enum Accepts {
    Target,
    AlsoOneBackup,
}

fn open(url: &Path, accepts: &Accepts, config: &Path, bandwidth: u64) -> Result<Target, Failure> {
    let location: Location = url.to_string_lossy().parse().map_err(Failure::usage)?;
    if location.names_one_backup() && *accepts == Accepts::Target {
        return Err(Failure::usage(format!("the URL names one backup; use its target, {location}")));
    }
    Target::new(location, TargetConfig::read(config).map_err(Failure::usage)?, bandwidth, notify).map_err(failure_of)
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

pub(super) async fn create(mut arguments: CreateArguments, config: &Path) -> Result<ExitStatus, Failure> {
    let (scope, name) = arguments.scope.resolve(&mut arguments.copying).await?;
    let mut run = MonitoredRun::new(&arguments, config).await;
    let (retention, (cluster, bandwidth)) = (arguments.retention(), arguments.copying.split());
    let target = open(&arguments.directory, &Accepts::Target, config, bandwidth)?;
    let (mut options, saved) = (CreateOptions::new(scope, SystemTime::now()), Finished::default());
    (options.switch_to, options.is_full) = (arguments.switch_to, arguments.full);
    let create = async |client: &Client| {
        if let Some(name) = &name {
            name.check_backup(client).await?;
        }
        warn_of_locked_snapshots(client, &options.scope).await;
        let text = || format!("backup: {} read, {} sent", saved.text(), size(target.traffic().sent_bytes));
        with_progress(run.begin(client, &target), || verify_progress(&target)).await;
        let mut created =
            with_progress(Box::pin(target.create(client, &options, |bytes| saved.add(bytes))), text).await;
        run.report_damage(client, &target).await;
        if let (Ok(Some(created)), Some(retention)) = (&mut created, retention.clone()) {
            prune_after(&target, retention, &mut created.report).await;
        }
        run.end(client, created.as_ref().ok().and_then(Option::as_ref).map(|created| &created.report)).await;
        created.map_err(failure_of)
    };
    let outcome = cluster.with_client("backup create", create).await;
    // Only a run that may prune deletes anything.
    if outcome.is_err() && target.was_full() && matches!(retention, Some(Ok(_))) {
        free_space(&target).await;
    }
    let Some(created) = outcome.map_err(|failure| suggest_prefix(failure, &options.scope))? else {
        return Ok(nothing_matches(&arguments.directory, &options.scope));
    };
    let traffic = target.traffic();
    let text = || {
        let (sent, requests) = (size(traffic.sent_bytes), plural(traffic.requests, "request"));
        format!("{}; {sent} sent in {requests}", create_text(&created.report, created.versions, "object"))
            + &keep_for_text(arguments.keep_for.as_ref())
    };
    finish(arguments.json, &WithTraffic { report: &created, traffic }, text, create_status(&created.report))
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
        Err(why) => skip_pruning(report, why),
    }
}

fn verify_progress(target: &Target) -> String {
    format!("verify: {} received", size(target.traffic().received_bytes))
}

pub(super) async fn verify(arguments: &VerifyArguments, config: &Path) -> Result<ExitStatus, Failure> {
    let bandwidth = arguments.bandwidth.map_or(0, |limit| limit.as_u64());
    let target = open(&arguments.directory, &Accepts::AlsoOneBackup, config, bandwidth)?;
    if let Some(sectors) = arguments.sectors {
        let check = Box::pin(target.check(sectors, arguments.last_backup.as_deref().unwrap_or_default())).await;
        let status =
            if check.damaged.is_empty() && check.error.is_empty() { ExitStatus::Done } else { ExitStatus::Failed };
        return finish(true, &check, String::new, status);
    }
    let verified = with_progress(target.verify(), || verify_progress(&target)).await.map_err(failure_of)?;
    let (status, suffix) = match verified.damaged_packs {
        0 => (verify_status(&verified.report), String::new()),
        packs => (ExitStatus::Failed, format!("; damaged packs: {packs}")),
    };
    let result = WithTraffic { report: &verified, traffic: target.traffic() };
    finish(arguments.json, &result, || verify_text(&verified.report, "pack") + &suffix, status)
}

pub(super) async fn restore(mut arguments: RestoreArguments, config: &Path) -> Result<ExitStatus, Failure> {
    let ((options, bare), (cluster, bandwidth)) = (arguments.options().await?, arguments.copying.split());
    let target = open(&arguments.backup, &Accepts::AlsoOneBackup, config, bandwidth)?;
    let (mut status, restored) = (ExitStatus::Done, Finished::default());
    let mut on_problem = |problem| report_problem(&mut status, problem);
    let text = || format!("restore: {} stored, {} received", restored.text(), size(target.traffic().received_bytes));
    let mut chosen = with_progress(target.plan_restore(options, arguments.settings), text).await.map_err(failure_of)?;
    check_selection(&chosen.restore, bare.as_ref())?;
    if arguments.no_versions {
        chosen.restore.omit_versions();
    }
    std::mem::take(&mut chosen.skipped).into_iter().for_each(&mut on_problem);
    let run = async |client: &Client| {
        let count = |bytes| restored.add(bytes);
        let files = Box::pin(chosen.restore.run(client, arguments.settings, &mut on_problem, count));
        let files = with_progress(files, text).await;
        let (report, versions, mut settings) = files.map_err(|error| failure_of(target.restore_error(error)))?;
        // These come last, so that no quota refuses a file, no queue gets one, and a first snapshot has them all.
        if let Some((saved, counts)) = chosen.settings.as_ref().zip(settings.as_mut()) {
            let more = saved.restore(client, arguments.overwrite, notify, on_problem).await.map_err(failure_of)?;
            counts.restored += more.restored;
            counts.present += more.present;
            counts.left += more.left;
        }
        Ok::<_, Failure>((report, versions, settings))
    };
    let (report, versions, settings) = cluster.with_client("backup restore", run).await?;
    let text = || restore_text(&report, versions) + &settings_text(settings);
    let report = WithSettings { report: WithVersions { report: &report, versions }, settings };
    finish(arguments.json, &WithTraffic { report, traffic: target.traffic() }, text, status)
}

pub(super) async fn prune(arguments: &PruneArguments, config: &Path) -> Result<ExitStatus, Failure> {
    let retention = arguments.retention()?;
    let target = open(&arguments.directory, &Accepts::Target, config, 0)?;
    // Expired backups go first, because ending the unfinished runs needs space.
    let mut report = target.prune(retention, arguments.yes).await.map_err(failure_of)?;
    let unfinished = if arguments.unfinished && arguments.yes {
        Box::pin(target.discard_unfinished()).await
    } else {
        target.unfinished().await
    };
    let unfinished = unfinished.map_err(failure_of)?;
    if arguments.unfinished {
        report.backups.extend(unfinished.backups);
        (report.blobs, report.bytes) = (report.blobs + unfinished.blobs, report.bytes + unfinished.bytes);
    } else if unfinished.blobs > 0 {
        notify(format_args!(
            "backup prune: {} of unfinished runs stay, so that a run can resume; to delete them and make a running \
             backup fail, add --unfinished",
            size(unfinished.bytes)
        ));
    }
    finish(
        arguments.json,
        &report,
        || prune_text(&report, "object") + &keep_for_text(arguments.keep_for.as_ref()),
        ExitStatus::Done,
    )
}

pub(super) async fn list(arguments: &ListArguments, config: &Path) -> Result<ExitStatus, Failure> {
    let backups = open(&arguments.url, &Accepts::AlsoOneBackup, config, 0)?.backups().await.map_err(failure_of)?;
    finish(arguments.json, &backups, || list_text(&backups), ExitStatus::Done)
}

fn list_text(backups: &[ListedBackup]) -> String {
    let mut table = plain_table(&["TIME", "FILES", "SIZE", "STATE", "BACKUP"]);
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
            (&backup.backup).into(),
        ]);
    }
    table.trim_fmt()
}
