//! Reports a run of `backup create` to the cluster, so that runs by hand or from a timer count for its health.
//!
//! No failure here fails the backup.

use std::time::{Duration, Instant};

use cairn_backup::{CreateReport, Target};
use cairn_client::Client;
use cairn_proto::wire::{BackupOptions, FileBackupEvent, ReportFileBackupRequest, ReportFileBackupResponse};

use crate::output::console;

/// Maximum length of a reported error.
const MAX_ERROR_BYTES: usize = 1024;

pub(super) struct MonitoredRun {
    /// The fields of all reports. The interval is 0 for a run by hand.
    base: ReportFileBackupRequest,
    started: Instant,
}

fn whole_ms(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

impl MonitoredRun {
    pub(super) fn new((every, verify_within): (Option<Duration>, Duration), target: &Target, store: String) -> Self {
        let options = BackupOptions { verify_within_ms: whole_ms(verify_within), at_s: None };
        let base = ReportFileBackupRequest {
            target: target.location().to_string(),
            store,
            host: "a client".to_owned(),
            interval_ms: every.map_or(0, whole_ms),
            options: every.map(|_| options),
            ..ReportFileBackupRequest::default()
        };
        Self { base, started: Instant::now() }
    }

    fn report(&self, event: FileBackupEvent, error: &str) -> ReportFileBackupRequest {
        let (event, error) = (event.into(), error[..error.floor_char_boundary(MAX_ERROR_BYTES)].to_owned());
        ReportFileBackupRequest { event, error, duration_ms: whole_ms(self.started.elapsed()), ..self.base.clone() }
    }

    /// With `--every`, records the schedule, and checks the earlier backups.
    pub(super) async fn begin(&mut self, client: &Client, target: &Target) {
        if self.base.interval_ms == 0 {
            return;
        }
        let Some(plan) = send(client, self.report(FileBackupEvent::Started, "")).await else { return };
        self.base.is_unassigned = true;
        send(client, self.check(target, plan.sectors, &plan.last_backup).await).await;
    }

    /// Reports the damage that the run has met. Its prune may remove all traces of that.
    pub(super) async fn report_damage(&self, client: &Client, target: &Target) {
        if target.has_met_damage() {
            offer(client, ReportFileBackupRequest { options: None, ..self.check(target, 0, "").await }).await;
        }
    }

    async fn check(&self, target: &Target, sectors: u64, last_backup: &str) -> ReportFileBackupRequest {
        let mut check = Box::pin(target.check(sectors, last_backup)).await;
        if !check.error.is_empty() {
            console::warning(format_args!("the earlier backups were not fully checked: {}", check.error));
            check.error.truncate(check.error.floor_char_boundary(MAX_ERROR_BYTES));
        }
        ReportFileBackupRequest { check: Some(check), is_unassigned: true, ..self.report(FileBackupEvent::Running, "") }
    }

    /// Reports the end of the run. `published` is its backup, if it has one.
    pub(super) async fn end(&self, client: &Client, published: Option<&CreateReport>) {
        match (published.filter(|report| report.complete), self.base.is_unassigned) {
            (Some(CreateReport { backup, not_pruned, .. }), true) => {
                let error = not_pruned.as_ref().map(|why| format!("old backups were not pruned: {why}"));
                let report = self.report(FileBackupEvent::Completed, &error.unwrap_or_default());
                send(client, ReportFileBackupRequest { backup: backup.clone(), ..report }).await;
            }
            // The cause may name a key.
            (None, true) => {
                let error = "cairn backup create has failed or saved only some files; its output has the cause";
                send(client, self.report(FileBackupEvent::Failed, error)).await;
            }
            (Some(CreateReport { backup, .. }), false) => {
                let report = self.report(FileBackupEvent::Added, "");
                offer(client, ReportFileBackupRequest { backup: backup.clone(), ..report }).await;
            }
            (None, false) => {}
        }
    }
}

/// Sends a report that counts only with an administrator's access key, and only if the target has a schedule.
async fn offer(client: &Client, report: ReportFileBackupRequest) {
    if let Err(error) = client.report_file_backup(report).await {
        tracing::debug!(%error, "cannot report the backup");
    }
}

async fn send(client: &Client, report: ReportFileBackupRequest) -> Option<ReportFileBackupResponse> {
    let warn = |error: &_| {
        console::warning(format_args!(
            "this run does not count for the health: {error}; --every needs an administrator's access key"
        ));
    };
    client.report_file_backup(report).await.inspect_err(warn).ok()
}
