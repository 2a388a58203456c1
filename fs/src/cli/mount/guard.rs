use std::ffi::OsString;
use std::fs::File;
use std::io::{self, PipeWriter, Write};
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};
use std::time::Duration;

use cairn_proto::ids::SessionId;
use clap::Args;
use nix::sys::prctl::set_pdeathsig;
use nix::sys::signal::Signal;
use nix::unistd::{Pid, getppid};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

use crate::cli::cluster::ClusterArguments;
use crate::cli::output::{ExitStatus, Failure};
use crate::cli::service::StopSignals;
use crate::client::Client;

/// This program, even if another version lies at its path by now.
const PROGRAM: &str = "/proc/self/exe";
/// Says that the thread that started the guard has ended.
const PARENT_ENDED: Signal = Signal::SIGUSR1;
/// How long the guard tries to close the session while no master responds at all. Stopping a service waits for it.
const UNANSWERED_LIMIT: Duration = Duration::from_secs(5);

/// `cairn mount-guard`: waits for the end of the process that serves a mount, and then has the kernel end the connection.
///
/// The kernel does so by itself once the last thread of that process is gone. But a thread that tells it to forget a
/// name waits for the lock of the directory, which a program holds that waits for an answer of the same process. After a
/// `kill -9` both would wait for ever, and the dead process would keep its files open.
///
/// The guard then closes the client session of a mount that died. The masters cannot distinguish a dead mount from a paused
/// one, and would keep its uncommitted chunks and reserved names for `open_file_timeout`. The mount writes the number of
/// each session to the guard's standard input, and an empty line when it ends in order.
#[derive(Debug, Args)]
pub(crate) struct MountGuardArguments {
    /// The process that serves the mount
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
    /// Reports that the mount has closed its session itself.
    pub(super) fn release(mut self) {
        self.reporter.abort();
        if let Err(error) = self.pipe.write_all(b"\n") {
            tracing::debug!(%error, "the guard has already ended");
        }
    }
}

async fn report_sessions(mut pipe: PipeWriter, mut sessions: watch::Receiver<Option<SessionId>>) {
    sessions.mark_changed();
    while sessions.changed().await.is_ok() {
        let Some(session) = *sessions.borrow_and_update() else { continue };
        if let Err(error) = pipe.write_all(format!("{}\n", session.0).as_bytes()) {
            tracing::warn!(%error, "the guard has ended; if this process is killed, its session is left to time out");
            return;
        }
    }
}

/// Reads standard input to its end, which comes only when the mount's process is gone. Returns the session left open.
fn read_last_session() -> io::Result<Option<SessionId>> {
    io::stdin().lines().try_fold(None, |_, line| Ok(line?.parse().ok().map(SessionId)))
}

/// Starts the guard of this process, with the file by which the kernel ends the connection. To be called from a thread
/// that lasts as long as the mount.
pub(super) fn start(
    abort: Option<File>,
    cluster: &[OsString],
    sessions: watch::Receiver<Option<SessionId>>,
) -> io::Result<Guard> {
    let (input, pipe) = io::pipe()?;
    let reporter = AbortOnDropHandle::new(tokio::spawn(report_sessions(pipe.try_clone()?, sessions)));
    let guard = Command::new(PROGRAM)
        .arg0("cairn")
        .args(["mount-guard", &std::process::id().to_string()])
        .args(cluster)
        .current_dir("/")
        .stdin(input)
        .stdout(abort.map_or_else(Stdio::null, Stdio::from))
        // Control-C is for the mount. The guard ends with it.
        .process_group(0)
        .spawn()?;
    tracing::debug!(guard = guard.id(), "the connection ends with this process");
    Ok(Guard { pipe, reporter })
}

impl MountGuardArguments {
    pub(crate) async fn run(self) -> Result<ExitStatus, Failure> {
        // A service is stopped by a signal to each of its processes. This one has to be the last.
        let _unheeded = StopSignals::listen()?;
        let failed = |source| Failure::System { action: "guard the mount", source };
        let session = tokio::task::spawn_blocking(read_last_session);
        let aborted = self.abort_after_the_end().await;
        if let Some(session) = session.await.map_err(io::Error::other).flatten().map_err(failed)? {
            let mut options = self.cluster.client_options("mount-guard")?;
            options.unanswered_limit = UNANSWERED_LIMIT;
            Client::open(options).await?.close_session_of_dead_process(session).await?;
        }
        aborted.map_err(failed)?;
        Ok(ExitStatus::Done)
    }

    async fn abort_after_the_end(&self) -> io::Result<()> {
        let mut parent_ended = signal(SignalKind::from_raw(PARENT_ENDED as i32))?;
        set_pdeathsig(PARENT_ENDED)?;
        // It may have ended before it was asked to tell.
        if getppid() == Pid::from_raw(self.pid) {
            parent_ended.recv().await;
        }
        // Does nothing if the connection has ended in order.
        io::stdout().write_all(b"1\n")?;
        io::stdout().flush()
    }
}
