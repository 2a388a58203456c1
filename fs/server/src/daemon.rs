//! Runs one daemon as a child process, restarts it, and forwards its log.

use std::io;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use cairn_daemon::process::{
    DAEMON_STOP_TIMEOUT, NOTIFY_STDOUT, Process, StopOutcome, daemon_command, kill_with_parent,
};
use cairn_proto::Backoff;
use cairn_report::{Failure, WARNING_PREFIX};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::process::{Child, ChildStderr, ChildStdout};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tracing::Level;

use crate::disk::Disk;
use crate::failure::ServerFailure;
use crate::retry::ProblemLog;

/// Interval between checks of whether a disk has vanished or returned.
pub(crate) const DISK_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Bounds of the delay before a daemon is started again.
const FIRST_RESTART_DELAY: Duration = Duration::from_millis(500);
const MAX_RESTART_DELAY: Duration = Duration::from_secs(10);
/// Run time after which a daemon's exit no longer counts as a repeated failure.
const STABLE_RUN_TIME: Duration = Duration::from_secs(30);
/// Length at which a daemon's log line is split.
const LINE_LIMIT_BYTES: u64 = 64 << 10;

/// The role-specific parts of a supervised daemon.
pub(crate) trait Daemon {
    /// The subcommand of `cairn` that runs the daemon.
    const COMMAND: &'static str;

    /// Returns the prefix of the daemon's log lines.
    fn name(&self) -> String;

    /// Writes the configuration file and returns its path. Fails if the daemon must not start now.
    async fn prepare(&self) -> Result<PathBuf, Failure>;

    /// Runs alongside the daemon's process, and returns only with a reason to kill it.
    async fn monitor(&self, config: PathBuf) -> Failure;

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
    program: PathBuf,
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
            let cause = match self.spawn(D::COMMAND, &name, &config, daemon.start_token()) {
                Err(error) => format!("could not be started: {error}"),
                // Dropping the child kills it without waiting, which a hung disk would block.
                Ok(mut child) => tokio::select! {
                    exit = child.wait() => match exit {
                        Ok(status) => format!("exited ({status})"),
                        Err(error) => format!("could not be monitored: {error}"),
                    },
                    failure = daemon.monitor(config) => format!("was killed: {failure}"),
                    () = stop.cancelled() => return stop_child(&name, &child).await,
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
    fn spawn(
        &self,
        subcommand: &str,
        name: &str,
        config: &std::path::Path,
        start_token: Option<CancellationToken>,
    ) -> io::Result<Child> {
        let is_json = self.output.is_json;
        let mut command = daemon_command(&self.program);
        command.args([subcommand, "--config"]).arg(config);
        command.args(["--log", &self.output.log_filter, "--log-format", if is_json { "json" } else { "text" }]);
        kill_with_parent(&mut command);
        command.env(NOTIFY_STDOUT, "1").stdout(if start_token.is_some() { Stdio::piped() } else { Stdio::null() });
        let mut child = command.stderr(Stdio::piped()).kill_on_drop(true).spawn()?;
        tracing::info!(pid = child.id(), "started {name}");
        cairn_proto::spawn(forward_log(
            name.to_owned(),
            child.stderr.take().expect("standard error is a pipe"),
            is_json,
            self.output.daemon_log,
        ));
        if let Some((output, token)) = child.stdout.take().zip(start_token) {
            cairn_proto::spawn(forward_start(output, token));
        }
        Ok(child)
    }
}

/// Retries until the daemon can start.
async fn prepare(daemon: &impl Daemon) -> PathBuf {
    let mut problems = ProblemLog::default();
    loop {
        match daemon.prepare().await {
            Ok(config) => return config,
            Err(failure) => problems.warn(format_args!("cannot start {}: {failure}", daemon.name())),
        }
        sleep(DISK_POLL_INTERVAL).await;
    }
}

async fn stop_child(name: &str, child: &Child) -> Result<(), ServerFailure> {
    let failed = |error| ServerFailure::Daemon(format!("cannot stop {name}: {error}"));
    let Some(process) = child.id().map_or(Ok(None), Process::open).map_err(failed)? else { return Ok(()) };
    match process.stop(DAEMON_STOP_TIMEOUT).await.map_err(failed)? {
        StopOutcome::Exited => Ok(()),
        StopOutcome::Killed => Err(ServerFailure::Daemon(format!("killed {name} after the shutdown timeout"))),
    }
}

/// Returns once a daemon's configuration file is gone. The daemon would otherwise keep using a detached disk. I/O
/// errors are left to the daemon, which can judge them.
pub(crate) async fn wait_until_unmounted(disk: &Disk, config: PathBuf) -> Failure {
    loop {
        sleep(DISK_POLL_INTERVAL).await;
        let config = config.clone();
        if disk.access("read", move |_| config.try_exists()).await == Ok(false) {
            return ServerFailure::Disk(format!("{disk} was unmounted or erased")).into();
        }
    }
}

/// Cancels `token` once a daemon reports its readiness or exits.
async fn forward_start(mut output: ChildStdout, token: CancellationToken) {
    if let Err(error) = output.read_u8().await {
        tracing::debug!(%error, "a daemon exited before it was ready");
    }
    token.cancel();
}

async fn forward_log(name: String, log: ChildStderr, is_json: bool, write: fn(Level, &str)) {
    let (mut log, mut line) = (BufReader::new(log), Vec::new());
    while let Ok(1..) = (&mut log).take(LINE_LIMIT_BYTES).read_until(b'\n', &mut line).await {
        let text = String::from_utf8_lossy(&line);
        let (level, text) = (level_of(&text), attributed(&name, text.trim_end(), is_json));
        write(level, &text);
        line.clear();
    }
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
