//! The commands for backups in a directory.

use std::io::ErrorKind;

use cairn_backup::{BackupDirectory, Restore};
use cairn_client::Client;
use cairn_report::{ExitStatus, Failure};

use super::arguments::{CreateArguments, PruneArguments, RestoreArguments, VerifyArguments};
use super::report::{
    WithSettings, WithVersions, check_selection, create_status, create_text, failure_of, finish, keep_for_text,
    nothing_matches, notify, progress, prune_text, report_problem, restore_text, settings_text, skip_pruning,
    suggest_prefix, verify_status, verify_text, warn_of_locked_snapshots,
};
use crate::arguments::backup_target::warn_if_inside_cluster;

/// The noun for a copy in the results.
const UNIT: &str = "blob";

pub(super) async fn create(mut arguments: CreateArguments) -> Result<ExitStatus, Failure> {
    let (scope, name) = arguments.scope.resolve(&mut arguments.copying).await?;
    let directory = BackupDirectory::new(&arguments.directory, notify);
    let retention = arguments.retention();
    let create = async |client: &Client| {
        if let Some(name) = &name {
            name.check_backup(client).await?;
        }
        warn_of_locked_snapshots(client, &scope).await;
        warn_if_inside_cluster(client, &arguments.directory).await?;
        cairn_backup::create(client, &directory, &scope, arguments.switch_to, progress("backup"))
            .await
            .map_err(failure_of)
    };
    let outcome = arguments.copying.cluster().with_client("backup create", create).await;
    let Some(mut backup) = outcome.map_err(|failure| suggest_space(suggest_prefix(failure, &scope), &directory))?
    else {
        return Ok(nothing_matches(&arguments.directory, &scope));
    };
    match retention {
        Some(Ok(retention)) => backup.prune(&directory, retention).map_err(failure_of)?,
        Some(Err(why)) => skip_pruning(&mut backup.report, why),
        None => {}
    }
    let (report, versions) = (&backup.report, backup.versions);
    finish(
        arguments.json,
        &WithVersions { report, versions },
        || create_text(report, versions, UNIT) + &keep_for_text(arguments.keep_for.as_ref()),
        create_status(report),
    )
}

pub(super) fn verify(arguments: &VerifyArguments) -> Result<ExitStatus, Failure> {
    let directory = BackupDirectory::new(&arguments.directory, notify);
    let report = cairn_backup::verify(&directory, progress("verify")).map_err(failure_of)?;
    finish(arguments.json, &report, || verify_text(&report, UNIT), verify_status(&report))
}

pub(super) async fn restore(mut arguments: RestoreArguments) -> Result<ExitStatus, Failure> {
    let mut status = ExitStatus::Done;
    let mut on_problem = |problem| report_problem(&mut status, problem);
    let (options, bare) = arguments.options().await?;
    let mut restore = Restore::plan(&arguments.backup, options, notify).map_err(failure_of)?;
    check_selection(&restore, bare.as_ref())?;
    if arguments.no_versions {
        restore.omit_versions();
    }
    restore.skipped_lists().for_each(&mut on_problem);
    let run = async |client: &Client| {
        let run = restore.run(client, arguments.settings, on_problem, progress("restore"));
        Box::pin(run).await.map_err(failure_of)
    };
    let (report, versions, settings) = arguments.copying.cluster().with_client("backup restore", run).await?;
    if arguments.settings {
        notify(format_args!("backup restore: a directory has no access keys, quotas, snapshot schedules or queues"));
    }
    let result = WithSettings { report: WithVersions { report: &report, versions }, settings };
    finish(arguments.json, &result, || restore_text(&report, versions) + &settings_text(settings), status)
}

pub(super) fn prune(arguments: &PruneArguments) -> Result<ExitStatus, Failure> {
    let retention = arguments.retention()?;
    let directory = BackupDirectory::new(&arguments.directory, notify);
    let report = cairn_backup::prune(&directory, retention, arguments.yes).map_err(failure_of)?;
    finish(
        arguments.json,
        &report,
        || prune_text(&report, UNIT) + &keep_for_text(arguments.keep_for.as_ref()),
        ExitStatus::Done,
    )
}

fn suggest_space(failure: Failure, directory: &BackupDirectory) -> Failure {
    match &failure {
        Failure::File { source, .. } if matches!(source.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded) => {
            failure_of(directory.error(format!(
                "{failure}; earlier backups are unchanged. Add space, or delete old backups with cairn backup prune"
            )))
        }
        _ => failure,
    }
}
