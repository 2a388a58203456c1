//! Runs one daemon as a child process, restarts it, and forwards its log.

use std::ffi::OsString;
use std::io;
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use cairn_daemon::process::{
    DAEMON_STOP_TIMEOUT, NOTIFY_STDOUT, Process, StopOutcome, daemon_command, kill_with_parent,
};
use cairn_master::plan::NODE_WAS_REMOVED;
use cairn_proto::Backoff;
use cairn_report::{Failure, WARNING_PREFIX};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::process::{Child, ChildStderr};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tracing::Level;

use crate::disk::Disk;
use crate::failure::ServerFailure;
use crate::faults::FaultSlot;
use crate::retry::ProblemLog;

/// Interval between checks of whether a disk has vanished or returned.
pub(crate) const DISK_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Bounds of the delay before a daemon is started again.
const FIRST_RESTART_DELAY: Duration = Duration::from_millis(500);
const MAX_RESTART_DELAY: Duration = Duration::from_secs(10);
/// Run time after which a daemon's exit no longer counts as a repeated failure.
const STABLE_RUN_TIME: Duration = Duration::from_secs(30);
/// Time for which a ready daemon must run to count as started. The masters may still refuse it.
const SETTLE_TIME: Duration = Duration::from_secs(2);
/// Time to wait for the last log lines of a daemon that has exited.
const LOG_END_TIMEOUT: Duration = Duration::from_secs(1);
/// Length at which a daemon's log line is split.
const LINE_LIMIT_BYTES: u64 = 64 << 10;

/// The task of [`forward_log`].
type LogForwarder = JoinHandle<Option<String>>;

/// The role-specific parts of a supervised daemon.
pub(crate) trait Daemon {
    /// The subcommand of `cairn` that runs the daemon.
    const COMMAND: &'static str;

    /// Returns the prefix of the daemon's log lines.
    fn name(&self) -> String;

    /// Returns the entry for the reason why the daemon does not run.
    fn fault(&self) -> FaultSlot<'_>;

    /// Writes the configuration file and returns its path. Fails if the daemon must not start now.
    async fn prepare(&self) -> Result<PathBuf, Failure>;

    /// Returns the HTTP address of the prepared daemon. It is also on the command line, because the container's health
    /// check must not read a disk that may have failed.
    fn http(&self) -> String;

    /// Returns the further arguments of the prepared daemon.
    fn arguments(&self) -> Vec<OsString> {
        Vec::new()
    }

    /// Returns the time after which a daemon that does not stop is killed.
    fn stop_timeout(&self) -> Duration {
        DAEMON_STOP_TIMEOUT
    }

    /// Runs alongside the daemon's process, and returns only with a reason to kill it.
    async fn monitor(&self, config: PathBuf) -> Failure;

    /// Returns true if the daemon has exited because the cluster has removed it, which is no fault.
    async fn was_removed(&self) -> bool {
        false
    }

    /// Returns a token to cancel once the daemon listens or has exited, if the server's start waits for that.
    fn start_token(&self) -> Option<CancellationToken> {
        None
    }
}

/// The log options of the daemons, and the destinations of the server's output.
#[derive(Debug)]
pub struct ServerOutput {
    /// The daemons' `--log`.
    pub log_filter: String,
    /// Whether the daemons log one JSON object per line.
    pub is_json: bool,
    /// Receives each log line of a daemon, with the daemon's name and a final newline.
    pub daemon_log: fn(Level, &str),
    /// Receives the summary of the cluster whenever its hosts, disks or masters have changed.
    pub summary: fn(&str) -> Result<(), Failure>,
}

/// The program and log options of all daemons.
#[derive(Debug)]
pub(crate) struct Launcher {
    /// Resolved once, because `/proc/self/exe` names a deleted file after an upgrade.
    pub(crate) program: PathBuf,
    pub(crate) output: ServerOutput,
}

impl Launcher {
    pub(crate) fn new(output: ServerOutput) -> Result<Self, Failure> {
        let program =
            std::env::current_exe().map_err(|source| Failure::System { action: "find this program", source })?;
        Ok(Self { program, output })
    }

    /// Keeps `daemon` running until `stop`. Fails if it then has to be killed.
    pub(crate) async fn supervise<D: Daemon>(&self, daemon: D, stop: &CancellationToken) -> Result<(), ServerFailure> {
        let (name, mut backoff) = (daemon.name(), Backoff::new(FIRST_RESTART_DELAY, MAX_RESTART_DELAY));
        while let Some(config) = stop.run_until_cancelled(prepare(&daemon)).await {
            let started = Instant::now();
            let cause = match self.spawn(&daemon, &config) {
                Err(error) => {
                    daemon.fault().set(format_args!("cannot run {}: {error}; check the host", self.program.display()));
                    format!("could not be started: {error}")
                }
                // Dropping the child kills it without waiting, which a hung disk would block.
                Ok((mut child, log)) => tokio::select! {
                    cause = wait_for_exit(&daemon, &mut child, log) => cause,
                    failure = daemon.monitor(config) => format!("was killed: {failure}"),
                    () = stop.cancelled() => return stop_child(&name, &child, daemon.stop_timeout()).await,
                },
            };
            if started.elapsed() >= STABLE_RUN_TIME {
                backoff.reset();
            }
            let delay = backoff.next_delay();
            tracing::warn!("{name} {cause}; restarting it in {}", humantime::format_duration(delay));
            stop.run_until_cancelled(sleep(delay)).await;
        }
        Ok(())
    }

    /// Starts a daemon that dies with the calling thread, which must be the main thread.
    fn spawn<D: Daemon>(&self, daemon: &D, config: &std::path::Path) -> io::Result<(Child, LogForwarder)> {
        let (name, is_json) = (daemon.name(), self.output.is_json);
        let mut command = daemon_command(&self.program);
        command.args([D::COMMAND, "--config"]).arg(config).args(["--http", &daemon.http()]).args(daemon.arguments());
        command.args(["--log", &self.output.log_filter, "--log-format", if is_json { "json" } else { "text" }]);
        kill_with_parent(&mut command);
        command.env(NOTIFY_STDOUT, "1").stdout(Stdio::piped());
        let mut child = command.stderr(Stdio::piped()).kill_on_drop(true).spawn()?;
        tracing::info!(pid = child.id(), "started {name}");
        let log = child.stderr.take().expect("standard error is a pipe");
        Ok((child, cairn_proto::spawn(forward_log(name, log, is_json, self.output.daemon_log))))
    }
}

/// Retries until the daemon can start.
async fn prepare(daemon: &impl Daemon) -> PathBuf {
    let mut problems = ProblemLog::default();
    loop {
        match daemon.prepare().await {
            Ok(config) => return config,
            Err(failure) => {
                problems.warn(format_args!("cannot start {}: {failure}", daemon.name()));
                daemon.fault().set(failure);
            }
        }
        sleep(DISK_POLL_INTERVAL).await;
    }
}

/// Waits until `child` exits, and describes the exit. Clears the daemon's fault once it runs, and sets it if the daemon
/// reports an error or never becomes ready. Never returns for a retired disk, whose monitor waits for its replacement.
async fn wait_for_exit(daemon: &impl Daemon, child: &mut Child, log: LogForwarder) -> String {
    let mut output = child.stdout.take().expect("standard output is a pipe");
    let is_ready = output.read_u8().await.is_ok();
    if let Some(token) = daemon.start_token() {
        token.cancel();
    }
    if is_ready && timeout(SETTLE_TIME, child.wait()).await.is_err() {
        daemon.fault().clear();
    }
    let cause = match child.wait().await {
        Ok(status) => format!("exited ({status})"),
        Err(error) => format!("could not be monitored: {error}"),
    };
    let name = daemon.name();
    match timeout(LOG_END_TIMEOUT, log).await {
        Ok(Ok(Some(error))) if error.contains(NODE_WAS_REMOVED) => {
            daemon.fault().clear();
            tracing::warn!("{name} is retired; drop it from this host's disks, or stop the server if none remains");
            return std::future::pending().await;
        }
        Ok(Ok(Some(_))) if daemon.was_removed().await => {
            daemon.fault().clear();
            return "was removed from its group".to_owned();
        }
        Ok(Ok(Some(error))) => daemon.fault().set(format_args!("{name} has exited: {error}")),
        _ if is_ready => {}
        _ => daemon.fault().set(format_args!("{name} {cause} before it was ready; see the server's log")),
    }
    cause
}

async fn stop_child(name: &str, child: &Child, limit: Duration) -> Result<(), ServerFailure> {
    let failed = |error| ServerFailure::Daemon(format!("cannot stop {name}: {error}"));
    let Some(process) = child.id().map_or(Ok(None), Process::open).map_err(failed)? else { return Ok(()) };
    match process.stop(limit).await.map_err(failed)? {
        StopOutcome::Exited => Ok(()),
        StopOutcome::Killed => Err(ServerFailure::Daemon(format!("killed {name} after the shutdown timeout"))),
    }
}

/// Returns once a daemon's configuration file is gone. The daemon would otherwise keep using a detached disk. I/O
/// errors are left to the daemon, which can judge them.
pub(crate) async fn wait_until_unmounted(disk: &Disk, config: PathBuf) -> Failure {
    loop {
        until_missing(config.clone()).await;
        // The access unlocks an encrypted disk, whose files are hidden without the key.
        let config = config.clone();
        if disk.access("read", move |_| config.try_exists()).await == Ok(false) {
            return ServerFailure::Disk(format!("{disk} was unmounted or erased")).into();
        }
    }
}

/// Returns once `file` may be missing. One thread polls for it, because starting one costs more than a check.
async fn until_missing(file: PathBuf) {
    let ((sender, ended), (_waiting, cancelled)) = (oneshot::channel::<()>(), mpsc::channel::<()>());
    let poll = move || {
        let is_wanted = || cancelled.recv_timeout(DISK_POLL_INTERVAL) == Err(RecvTimeoutError::Timeout);
        while is_wanted() && !matches!(file.try_exists(), Ok(false)) {}
        drop(sender);
    };
    match std::thread::Builder::new().name("mount-watch".to_owned()).spawn(poll) {
        // The thread ends the wait by dropping the sender.
        Ok(_) => drop(ended.await),
        Err(_) => sleep(DISK_POLL_INTERVAL).await,
    }
}

/// Forwards a daemon's log until it ends, and returns its fatal error, if any.
async fn forward_log(name: String, log: ChildStderr, is_json: bool, write: fn(Level, &str)) -> Option<String> {
    let (mut log, mut line, mut fatal) = (BufReader::new(log), Vec::new(), None);
    while let Ok(1..) = (&mut log).take(LINE_LIMIT_BYTES).read_until(b'\n', &mut line).await {
        let text = String::from_utf8_lossy(&line);
        fatal = fatal_error(&text).map(str::to_owned).or(fatal);
        let (level, text) = (level_of(&text), attributed(&name, text.trim_end(), is_json));
        write(level, &text);
        line.clear();
    }
    fatal
}

/// Returns the cause from a line of the form `cairn: COMMAND FILE: CAUSE`.
fn fatal_error(line: &str) -> Option<&str> {
    let report = line.strip_prefix("cairn: ").filter(|_| !line.starts_with(WARNING_PREFIX))?;
    report.split_once(".toml: ").map(|(_, cause)| cause.trim_end())
}

/// Returns the level of a daemon's log line. A line without a level is a fatal error or a panic.
fn level_of(line: &str) -> Level {
    let level = match serde_json::from_str::<serde_json::Value>(line) {
        Ok(object) => object["level"].as_str().and_then(|level| level.parse().ok()),
        Err(_) if line.starts_with(WARNING_PREFIX) => Some(Level::WARN),
        Err(_) => line.split_whitespace().nth(1).and_then(|level| level.parse().ok()),
    };
    level.unwrap_or(Level::ERROR)
}

/// Adds the daemon's name to one of its log lines.
fn attributed(name: &str, line: &str, is_json: bool) -> String {
    if !is_json {
        return format!("{name}: {line}\n");
    }
    // A daemon's fatal error is plain text.
    let object = serde_json::from_str(line).ok().filter(serde_json::Value::is_object);
    let mut object = object.unwrap_or_else(|| serde_json::json!({ "level": "ERROR", "fields": { "message": line } }));
    object["daemon"] = name.into();
    format!("{object}\n")
}

#[test]
fn json_log_lines_stay_json() {
    for line in [r#"{"fields":{"message":"full"}}"#, "full"] {
        let object: serde_json::Value = serde_json::from_str(&attributed("disk1", line, true)).unwrap();
        assert!(object["daemon"] == "disk1" && object["fields"]["message"] == "full", "{object}");
    }
}

#[test]
fn forwarded_lines_keep_their_level() {
    assert_eq!(level_of("2027-01-01T00:00:00.000000Z  WARN cairn_node: slow\n"), Level::WARN);
    assert_eq!(level_of("2027-01-01T00:00:00.000000Z  INFO cairn_node: key=ERROR\n"), Level::INFO);
    assert_eq!(level_of(r#"{"level":"WARN","fields":{"message":"a INFO"}}"#), Level::WARN);
    assert_eq!(level_of("cairn: master m.toml: cannot listen\n"), Level::ERROR);
}

#[test]
fn warnings_and_log_lines_are_not_fatal_errors() {
    assert_eq!(fatal_error("cairn: node /d/run/node.toml: cannot listen: in use\n"), Some("cannot listen: in use"));
    assert_eq!(fatal_error("cairn: warning: node.toml: unused\n"), None);
    assert_eq!(fatal_error("2027-01-01T00:00:00.000000Z ERROR cairn_node: a.toml: failed\n"), None);
}
