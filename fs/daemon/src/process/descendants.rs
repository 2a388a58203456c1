//! Finds, kills and reaps all processes below this one.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::ExitStatus;

use nix::errno::Errno;
use nix::sys::prctl::set_child_subreaper;
use nix::sys::signal::{Signal, kill};
use nix::unistd::{Pid, getpid};
use procfs_core::FromRead;
use procfs_core::process::Stat;
use tokio::signal::unix::{self, SignalKind};

/// The descendants of this process, in any group or session. It reaps every child, so nothing else may wait for one.
pub(super) struct Descendants {
    child_signals: unix::Signal,
}

impl Descendants {
    /// Makes this process the parent of each descendant whose own parent exits.
    pub(super) fn adopt() -> io::Result<Self> {
        set_child_subreaper(true)?;
        Ok(Self { child_signals: unix::signal(SignalKind::child())? })
    }

    /// Reaps children until `child` has exited. Is cancellation safe.
    pub(super) async fn wait_for(&mut self, child: u32) -> io::Result<ExitStatus> {
        loop {
            match reap_child()? {
                Some((pid, status)) if pid == child => return Ok(status),
                Some(_) => {}
                None => self.wait_for_signal().await,
            }
        }
    }

    /// Kills all descendants, and waits until none is left. That includes those of other users, which it cannot kill.
    pub(super) async fn kill_all(&mut self) -> io::Result<()> {
        loop {
            match reap_child() {
                Ok(Some(_)) => {}
                Ok(None) => {
                    stop_and_kill()?;
                    self.wait_for_signal().await;
                }
                Err(Errno::ECHILD) => return Ok(()),
                Err(errno) => return Err(errno.into()),
            }
        }
    }

    async fn wait_for_signal(&mut self) {
        self.child_signals.recv().await;
    }
}

/// Reaps one child, or returns `None` if all still run. The `waitpid` of `nix` fails for a real-time signal.
fn reap_child() -> nix::Result<Option<(u32, ExitStatus)>> {
    let mut status = 0;
    #[allow(unsafe_code)]
    // SAFETY: the call writes one integer, to `status`.
    let pid = Errno::result(unsafe { libc::waitpid(-1, &raw mut status, libc::WNOHANG) })?;
    Ok((pid > 0).then(|| (pid.cast_unsigned(), ExitStatus::from_raw(status))))
}

/// Stops all descendants before it kills the first. Otherwise one in a pipeline could read the end of its input.
fn stop_and_kill() -> io::Result<()> {
    let (mut seen, mut stopped) = (BTreeSet::new(), Vec::new());
    loop {
        let before = stopped.len();
        for pid in list()? {
            if seen.insert(pid) && send(pid, Signal::SIGSTOP)? {
                stopped.push(pid);
            }
        }
        if stopped.len() == before {
            break;
        }
    }
    // Children die first, because the kernel resumes a stopped group that has lost its parent.
    stopped.into_iter().rev().try_for_each(|pid| send(pid, Signal::SIGKILL).map(drop))
}

/// Sends a signal. Returns false if the process is gone, or belongs to another user.
fn send(pid: Pid, signal: Signal) -> io::Result<bool> {
    match kill(pid, signal) {
        Ok(()) => Ok(true),
        Err(Errno::ESRCH | Errno::EPERM) => Ok(false),
        Err(errno) => Err(errno.into()),
    }
}

/// Lists the descendants, each after its parent.
fn list() -> io::Result<Vec<Pid>> {
    if std::fs::read_link("/proc/self")? != Path::new(&getpid().to_string()) {
        return Err(io::Error::other("/proc belongs to another PID namespace; mount it again"));
    }
    let mut children: BTreeMap<Pid, Vec<Pid>> = BTreeMap::new();
    for entry in std::fs::read_dir("/proc")? {
        let entry = entry?;
        let is_process = entry.file_name().as_encoded_bytes().iter().all(u8::is_ascii_digit);
        // A process may have exited, or be hidden from this user.
        if is_process && let Ok(stat) = Stat::from_file(entry.path().join("stat")) {
            children.entry(Pid::from_raw(stat.ppid)).or_default().push(Pid::from_raw(stat.pid));
        }
    }
    let (mut found, mut parents) = (Vec::new(), vec![getpid()]);
    while let Some(parent) = parents.pop() {
        let below = children.remove(&parent).unwrap_or_default();
        found.extend_from_slice(&below);
        parents.extend(below);
    }
    Ok(found)
}
