//! Checks the kept backups and makes a new one when the elected master assigns a run to this host, and reports both.

use std::ffi::OsString;
use std::io;
use std::path::Path;
use std::process::{Output, Stdio};
use std::time::Duration;

use cairn_daemon::process::{daemon_command, kill_with_parent};
use cairn_disk::{create_data_dir, if_exists};
use cairn_proto::wire::{BackupCheck, FileBackupEvent, ReportFileBackupRequest, ReportFileBackupResponse};
use serde::Deserialize;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::process::ChildStderr;
use tokio::time::{Instant, sleep};

use crate::backup_schedule::BackupSchedule;
use crate::disk::RUN_DIR;
use crate::state::ServerState;

/// Maximum time between reports. The master gives up the run of a host that is silent for much longer.
const MAX_REPORT_INTERVAL: Duration = Duration::from_secs(10);
/// Number of reports in a short interval of the schedule.
const REPORTS_PER_INTERVAL: u32 = 8;
/// Maximum length of a line of the command's messages, and of a reported error.
const MAX_LINE_BYTES: u64 = 64 << 10;
const MAX_ERROR_BYTES: usize = 1024;
const TEMPORARY_DIR: &str = "backup";

/// The fields of the command's result that the report needs.
#[derive(Deserialize)]
struct Outcome {
    backup: String,
    complete: bool,
    unsaved_files: u64,
    not_pruned: Option<String>,
}

/// This host's side of the schedule of one destination.
struct Runner<'a> {
    state: &'a ServerState,
    schedule: &'a BackupSchedule,
    program: &'a Path,
    store: String,
    /// The time between reports.
    pause: Duration,
}

/// Never returns.
pub(crate) async fn run(state: &ServerState, program: &Path) {
    let Some(schedule) = &state.host.config.backup else { return std::future::pending().await };
    let pause = MAX_REPORT_INTERVAL.min(schedule.every / REPORTS_PER_INTERVAL);
    let mut runner = Runner { state, schedule, program, store: String::new(), pause };
    loop {
        // Each run reads the file again. While it is unusable, the failures belong to the store that it last named.
        if let Ok(store) = runner.read_store().await {
            runner.store = store;
        }
        if let Some(assignment) = send(state, runner.report(FileBackupEvent::Idle)).await.filter(|it| it.is_assigned) {
            Box::pin(runner.run_once(&assignment)).await;
        }
        sleep(pause).await;
    }
}

impl Runner<'_> {
    /// Returns the name of the target's store. Fails if no run could start.
    async fn read_store(&self) -> io::Result<String> {
        let schedule = self.schedule.clone();
        let read = move || schedule.read_config().map(|config| (config.is_unused_directory(), config));
        let (is_unused, config) = cairn_proto::spawn_blocking(read).await?.map_err(io::Error::other)?;
        if is_unused {
            let status = self.state.status().await.map_err(|failure| io::Error::other(failure.to_string()))?;
            config.refuse_recorded(&status.file_backups).map_err(io::Error::other)?;
        }
        cairn_proto::spawn_blocking(move || config.store_name()).await?.map_err(io::Error::other)
    }

    fn report(&self, event: FileBackupEvent) -> ReportFileBackupRequest {
        ReportFileBackupRequest {
            target: self.schedule.target().to_owned(),
            store: self.store.clone(),
            host: self.state.host.name.clone(),
            event: event.into(),
            interval_ms: whole_ms(self.schedule.every),
            options: Some(self.schedule.options().expect("the start has checked the schedule")),
            ..ReportFileBackupRequest::default()
        }
    }

    /// Repeats a report until the master has accepted it.
    async fn deliver(&self, report: ReportFileBackupRequest, started: Instant) {
        let timed = || ReportFileBackupRequest { duration_ms: whole_ms(started.elapsed()), ..report.clone() };
        while send(self.state, timed()).await.is_none() {
            sleep(self.pause).await;
        }
    }

    async fn run_once(&self, assignment: &ReportFileBackupResponse) {
        let started = Instant::now();
        // The check comes first, so that the backup replaces what it finds damaged, and the prune hides nothing.
        let work = async {
            let check = self.check(assignment).await.unwrap_or_else(|error| BackupCheck {
                error: format!("cannot run the check: {error}"),
                ..BackupCheck::default()
            });
            let check = Some(BackupCheck { error: shortened(check.error.clone()), ..check });
            self.deliver(ReportFileBackupRequest { check, ..self.report(FileBackupEvent::Running) }, started).await;
            self.back_up().await.unwrap_or_else(|error| self.failure(format!("cannot run the backup: {error}")))
        };
        let keep_alive = async {
            loop {
                sleep(self.pause).await;
                send(self.state, self.report(FileBackupEvent::Running)).await;
            }
        };
        let result = tokio::select! {
            result = work => result,
            never = keep_alive => never,
        };
        let complete = result.event() == FileBackupEvent::Completed;
        tracing::info!(complete, "the backup to {} has ended", self.schedule.target());
        self.deliver(result, started).await;
    }

    fn failure(&self, error: String) -> ReportFileBackupRequest {
        ReportFileBackupRequest { error: shortened(error), ..self.report(FileBackupEvent::Failed) }
    }

    async fn check(&self, assignment: &ReportFileBackupResponse) -> io::Result<BackupCheck> {
        let (output, failure) = self.run_command("check", self.schedule.check_arguments(assignment)).await?;
        Ok(serde_json::from_slice(&output.stdout).unwrap_or(BackupCheck { error: failure, ..BackupCheck::default() }))
    }

    /// Returns the report of the run's end.
    async fn back_up(&self) -> io::Result<ReportFileBackupRequest> {
        let (host, mut arguments) = (&self.state.host, self.schedule.arguments());
        arguments.extend(["--masters".into(), host.master_addresses().join(",").into()]);
        if let Some(key) = self.schedule.access_key.clone().or_else(|| Some(host.credentials()?.master())) {
            arguments.extend(["--access-key".into(), key.into()]);
        }
        let (output, failure) = self.run_command("backup", arguments).await?;
        Ok(match serde_json::from_slice::<Outcome>(&output.stdout) {
            Ok(Outcome { complete: true, backup, not_pruned, .. }) if output.status.success() => {
                let error = not_pruned.map_or_default(|why| format!("old backups were not pruned: {why}"));
                ReportFileBackupRequest { backup, error: shortened(error), ..self.report(FileBackupEvent::Completed) }
            }
            Ok(Outcome { unsaved_files: 0, .. }) => {
                self.failure("the backup is partial; the server's log has the cause".to_owned())
            }
            Ok(Outcome { unsaved_files, .. }) => self.failure(format!(
                "the backup is partial, with {unsaved_files} unsaved files; the server's log has the causes"
            )),
            Err(_) => self.failure(failure),
        })
    }

    /// Runs `cairn`. Returns its output, and the error to report if that has no result.
    async fn run_command(&self, job: &str, arguments: Vec<OsString>) -> io::Result<(Output, String)> {
        // A master of another cluster may have assigned the run.
        self.state.status().await.map_err(|failure| io::Error::other(failure.to_string()))?;
        // A bare mount point would look like a target that has lost all backups.
        self.read_store().await?;
        let mut command = daemon_command(self.program);
        command.args(arguments);
        // The temporary files have the names of all keys. A disk has space for them, and is encrypted if the data is.
        // A killed run leaves its copy of the metadata there.
        let empty = |root: &Path| {
            let path = root.join(RUN_DIR).join(TEMPORARY_DIR);
            if_exists(std::fs::remove_dir_all(&path)).and_then(|_| create_data_dir(&path)).map(|()| path)
        };
        for number in self.state.disks.keys() {
            if let Ok(disk) = self.state.usable_disk(*number).await
                && let Ok(path) = disk.access("write to", empty).await
            {
                command.env("TMPDIR", path);
                break;
            }
        }
        kill_with_parent(&mut command);
        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true).spawn()?;
        tracing::info!(pid = child.id(), "started the {job} for {}", self.schedule.target());
        let messages = child.stderr.take().expect("standard error is a pipe");
        let (last_message, output) = tokio::try_join!(log_messages(messages), child.wait_with_output())?;
        // Only the message with which the command ends is free of key names.
        let failure = if output.status.code().is_some() && !last_message.is_empty() {
            last_message
        } else {
            format!("the command ended with {}; see the server's log", output.status)
        };
        Ok((output, failure))
    }
}

fn shortened(mut error: String) -> String {
    error.truncate(error.floor_char_boundary(MAX_ERROR_BYTES));
    error
}

fn whole_ms(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// Returns the response, or `None` if the master has not accepted the report.
async fn send(state: &ServerState, report: ReportFileBackupRequest) -> Option<ReportFileBackupResponse> {
    let fault = state.faults.of("backup");
    match state.client.report_file_backup(report).await {
        Ok(response) => {
            fault.clear();
            return Some(response);
        }
        Err(error @ cairn_client::ClientError::InvalidRequest { .. }) => fault.set(error),
        // The server reports an unreachable cluster elsewhere.
        Err(error) => tracing::debug!(%error, "cannot report the backup of the files"),
    }
    None
}

/// Logs the command's messages, and returns the last.
async fn log_messages(messages: ChildStderr) -> io::Result<String> {
    let (mut messages, mut last) = (BufReader::new(messages), String::new());
    loop {
        let mut line = Vec::new();
        if (&mut messages).take(MAX_LINE_BYTES).read_until(b'\n', &mut line).await? == 0 {
            return Ok(last);
        }
        String::from_utf8_lossy(&line).trim().trim_start_matches("cairn: ").clone_into(&mut last);
        tracing::warn!("{last}");
    }
}
