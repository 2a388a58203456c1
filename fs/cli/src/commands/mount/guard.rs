use std::ffi::OsString;
use std::fs::File;
use std::io::{self, PipeWriter, Write};
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};
use std::time::Duration;

use cairn_client::Client;
use cairn_daemon::process::StopSignals;
use cairn_proto::ids::SessionId;
use cairn_report::{ExitStatus, Failure};
use clap::Args;
use nix::sys::prctl::set_pdeathsig;
use nix::sys::signal::Signal;
use nix::unistd::{Pid, getppid};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

use crate::connection::ClusterArguments;

/// Path of the running executable. It stays valid if an upgrade replaces the binary.
const PROGRAM: &str = "/proc/self/exe";
/// The signal that the guard receives when the thread that spawned it exits.
const PARENT_DEATH_SIGNAL: Signal = Signal::SIGUSR1;
/// Timeout for closing the session if no master responds. It is short, because stopping the service waits for the
/// guard.
const NO_RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Arguments of `cairn mount-guard`, which waits for a mount's process to exit and then aborts its FUSE connection.
///
/// The kernel aborts the connection itself once the last thread of that process is gone. But a thread that invalidates
/// a directory entry waits for the directory's lock, which an application may hold while it waits for a response from
/// the same process. After `kill -9` the two would deadlock, and the dead process would keep its files open.
///
/// The guard then closes the client session of a mount that died. The masters cannot distinguish a dead mount from a
/// paused one, and would keep its uncommitted chunks and reserved names for `open_file_timeout`. The mount writes each
/// session id to the guard's standard input, and an empty line on a clean shutdown.
#[derive(Debug, Args)]
pub(crate) struct MountGuardArguments {
    /// Pid of the process that serves the mount
    pid: i32,

    #[command(flatten)]
    cluster: ClusterArguments,
}

/// The mount's end of the pipe to its guard.
#[derive(Debug)]
pub(super) struct Guard {
    pipe: PipeWriter,
    reporter: AbortOnDropHandle<()>,
}

impl Guard {
    /// Notifies the guard that the mount has closed its own session.
    pub(super) fn release(mut self) {
        self.reporter.abort();
        if let Err(error) = self.pipe.write_all(b"\n") {
            tracing::debug!(%error, "the mount guard has already exited");
        }
    }
}

async fn report_sessions(mut pipe: PipeWriter, mut sessions: watch::Receiver<Option<SessionId>>) {
    sessions.mark_changed();
    while sessions.changed().await.is_ok() {
        let Some(session) = *sessions.borrow_and_update() else { continue };
        if let Err(error) = pipe.write_all(format!("{}\n", session.0).as_bytes()) {
            tracing::warn!(%error, "the mount guard exited; if this process is killed, its session must time out");
            return;
        }
    }
}

/// Reads standard input until EOF, which arrives when the mount's process exits. Returns the session left open, if any.
fn read_last_session() -> io::Result<Option<SessionId>> {
    io::stdin().lines().try_fold(None, |_, line| Ok(line?.parse().ok().map(SessionId)))
}

/// Spawns the guard for this process. `abort` is the FUSE connection's abort file. Must be called from a thread that
/// lives as long as the mount.
pub(super) fn start(
    abort: Option<File>,
    cluster: &[OsString],
    sessions: watch::Receiver<Option<SessionId>>,
) -> io::Result<Guard> {
    let (input, pipe) = io::pipe()?;
    let reporter = AbortOnDropHandle::new(cairn_proto::spawn(report_sessions(pipe.try_clone()?, sessions)));
    let guard = Command::new(PROGRAM)
        .arg0("cairn")
        .args(["mount-guard", &std::process::id().to_string()])
        .args(cluster)
        .current_dir("/")
        .stdin(input)
        .stdout(abort.map_or_else(Stdio::null, Stdio::from))
        // Use a separate process group, so that Ctrl-C reaches only the mount. The guard exits after the mount.
        .process_group(0)
        .spawn()?;
    tracing::debug!(guard = guard.id(), "started the mount guard");
    Ok(Guard { pipe, reporter })
}

impl MountGuardArguments {
    pub(crate) async fn run(self) -> Result<ExitStatus, Failure> {
        // Ignore stop signals: a service manager signals every process of the service, and the guard must exit last.
        let _ignored_signals = StopSignals::listen()?;
        let failed = |source| Failure::System { action: "guard the mount", source };
        let session = cairn_proto::spawn_blocking(read_last_session);
        let aborted = self.abort_after_parent_exits().await;
        if let Some(session) = session.await.map_err(io::Error::other).flatten().map_err(failed)? {
            let mut options = self.cluster.client_options("mount-guard")?;
            options.unanswered_limit = NO_RESPONSE_TIMEOUT;
            Client::open(options).await?.close_session_of_dead_process(session).await?;
        }
        aborted.map_err(failed)?;
        Ok(ExitStatus::Done)
    }

    async fn abort_after_parent_exits(&self) -> io::Result<()> {
        let mut parent_ended = signal(SignalKind::from_raw(PARENT_DEATH_SIGNAL as i32))?;
        set_pdeathsig(PARENT_DEATH_SIGNAL)?;
        // The parent may have exited before `set_pdeathsig` took effect.
        if getppid() == Pid::from_raw(self.pid) {
            parent_ended.recv().await;
        }
        // Standard output is the abort file. The write has no effect after a clean unmount.
        io::stdout().write_all(b"1\n")?;
        io::stdout().flush()
    }
}
