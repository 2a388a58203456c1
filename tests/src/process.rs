//! Signals and inspects processes by their ID.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use nix::errno::Errno;
use nix::sys::signal::{self, Signal};
use nix::unistd::Pid;

use crate::{COMMAND_DEADLINE, CommandOutput, wait};

/// Timeout for a process to exit after SIGKILL, including its pending disk writes.
const KILL_DEADLINE: Duration = Duration::from_secs(20);

/// The niceness of a prioritized process.
const HIGH_PRIORITY: &str = "-15";

/// The state code of an established connection in `/proc/net/tcp`.
const ESTABLISHED: &str = "01";

/// A process of the cluster under test.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Process(Pid);

impl Process {
    /// Wraps a process ID.
    ///
    /// # Panics
    /// Panics if `pid` is 0, 1 or out of range.
    #[must_use]
    pub fn new(pid: u32) -> Self {
        let pid = i32::try_from(pid).expect("process ID out of range");
        assert!(pid > 1, "{pid} cannot be the process ID of a daemon");
        Self(Pid::from_raw(pid))
    }

    /// Raises the priority, which needs root. With only an equal share of a busy machine's processors, a master would
    /// keep losing its lease.
    pub fn prioritize(self) {
        let threads = fs::read_dir(format!("/proc/{}/task", self.id())).into_iter().flatten().flatten();
        let mut renice = Command::new("renice");
        renice.args([HIGH_PRIORITY, "-p"]).args(threads.map(|thread| thread.file_name()));
        // Fails if a thread has just exited, but still changes the others.
        CommandOutput::run(&mut renice, COMMAND_DEADLINE);
    }

    /// Reads a PID file. Returns `None` if the file cannot be read.
    ///
    /// # Panics
    /// Panics if the file does not contain a number.
    #[must_use]
    pub fn from_pid_file(path: &Path) -> Option<Self> {
        let text = fs::read_to_string(path).ok()?;
        let pid = text
            .trim()
            .parse()
            .unwrap_or_else(|_| panic!("{} does not contain a process ID: {text:?}", path.display()));
        Some(Self::new(pid))
    }

    /// Returns true if the process's command line mentions `root`. This guards against an unrelated process that has
    /// reused the ID of an exited daemon.
    #[must_use]
    pub fn belongs_to(self, root: &Path) -> bool {
        let command_line = fs::read(format!("/proc/{}/cmdline", self.0)).unwrap_or_default();
        let root = root.as_os_str().as_bytes();
        command_line.windows(root.len()).any(|window| window == root)
    }

    /// Returns the process ID.
    #[must_use]
    pub fn id(self) -> i32 {
        self.0.as_raw()
    }

    /// Sends a signal.
    ///
    /// # Panics
    /// Panics if the process no longer exists, because the test would then inject no fault.
    #[track_caller]
    pub fn signal(self, signal: Signal) {
        signal::kill(self.0, signal).unwrap_or_else(|error| panic!("cannot send {signal} to {}: {error}", self.0));
    }

    /// Sends SIGKILL and waits for the process to exit.
    #[track_caller]
    pub fn kill(self) {
        self.signal(Signal::SIGKILL);
        self.wait_for_exit(KILL_DEADLINE);
    }

    /// Like [`Self::kill`], but does nothing if the process no longer exists.
    pub fn kill_if_alive(self) {
        Self::kill_all(&[self]);
    }

    /// Sends SIGKILL to each process that still exists, and then waits for all to exit.
    pub(crate) fn kill_all(processes: &[Self]) {
        for process in processes {
            match signal::kill(process.0, Signal::SIGKILL) {
                Ok(()) | Err(Errno::ESRCH) => {}
                Err(error) => panic!("cannot kill {}: {error}", process.0),
            }
        }
        for process in processes {
            process.wait_for_exit(KILL_DEADLINE);
        }
    }

    /// Returns the child processes of all threads.
    pub fn children(self) -> Vec<Self> {
        let threads = fs::read_dir(format!("/proc/{}/task", self.0)).into_iter().flatten().flatten();
        let lists: String =
            threads.filter_map(|thread| fs::read_to_string(thread.path().join("children")).ok()).collect();
        lists.split_whitespace().map(|id| Self::new(id.parse().expect("the kernel lists process IDs"))).collect()
    }

    /// Waits for the process to exit.
    #[track_caller]
    pub fn wait_for_exit(self, deadline: Duration) {
        wait::until_true(&format!("process {} has exited", self.0), deadline, || !self.is_alive());
    }

    /// Waits until SIGSTOP has paused every thread of the process.
    #[track_caller]
    pub fn wait_stopped(self, deadline: Duration) {
        wait::until_true(&format!("process {} is stopped", self.0), deadline, || self.is_stopped());
    }

    /// Returns true if every thread of the process is paused by SIGSTOP.
    #[must_use]
    pub fn is_stopped(self) -> bool {
        self.is_alive() && self.thread_states().all(|state| state.is_some_and(|state| state.starts_with('T')))
    }

    /// Returns true if a thread of the process is in uninterruptible sleep.
    #[must_use]
    pub fn is_stuck_in_kernel(self) -> bool {
        self.thread_states().flatten().any(|state| state.starts_with('D'))
    }

    /// Returns true if the process is running or paused. Once this is false, its files are closed and its parent can
    /// reap it.
    #[must_use]
    pub fn is_alive(self) -> bool {
        !has_exited(&self.thread_states().collect::<Vec<_>>())
    }

    /// Returns the state of each thread, or `None` for a thread that exited during the scan.
    fn thread_states(self) -> impl Iterator<Item = Option<String>> {
        let threads = fs::read_dir(format!("/proc/{}/task", self.0)).into_iter().flatten().flatten();
        threads.map(|thread| field(&thread.path().join("status"), "State:"))
    }

    /// Returns the socket inodes of the process's established TCP connections to the port of `address`.
    ///
    /// # Panics
    /// Panics if `address` has no port or the process no longer exists.
    #[must_use]
    pub fn connections_to(self, address: &str) -> BTreeSet<u64> {
        let port: u16 = address.rsplit(':').next().and_then(|port| port.parse().ok()).expect("the address has no port");
        let there = format!(":{port:04X}");
        let table = fs::read_to_string(format!("/proc/{}/net/tcp", self.0)).expect("the process no longer exists");
        let sockets = table.lines().filter_map(|line| {
            let words: Vec<_> = line.split_whitespace().collect();
            (words[2].ends_with(&there) && words[3] == ESTABLISHED).then(|| words[9].parse().ok())?
        });
        let files = fs::read_dir(format!("/proc/{}/fd", self.0)).expect("the process no longer exists");
        let open: BTreeSet<_> = files.flatten().filter_map(|file| fs::read_link(file.path()).ok()).collect();
        sockets.filter(|socket| open.contains(Path::new(&format!("socket:[{socket}]")))).collect()
    }

    /// Returns the value of a field in `/proc/<pid>/status`.
    pub fn status_field(self, name: &str) -> Option<String> {
        field(Path::new(&format!("/proc/{}/status", self.0)), name)
    }
}

/// Returns true if these thread states belong to an exited process. The main thread stays a zombie until it is reaped,
/// and it cannot be reaped while any other thread is listed, even a dead one.
fn has_exited(threads: &[Option<String>]) -> bool {
    match threads {
        [] | [None] => true,
        [Some(state)] => state.starts_with(['Z', 'X']),
        [_, _, ..] => false,
    }
}

fn field(status: &Path, name: &str) -> Option<String> {
    let status = fs::read_to_string(status).ok()?;
    status.lines().find_map(|line| line.strip_prefix(name)).map(|rest| rest.trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::{Process, has_exited, wait};
    use std::path::Path;
    use std::process::Command;
    use std::time::Duration;

    #[test]
    fn belongs_to_matches_the_command_line() {
        let directory = Path::new("/some/cluster");
        let mut child = Command::new("sleep").arg("20").spawn().unwrap();
        let process = Process::new(child.id());
        // The kernel sets the command line shortly after `exec`.
        wait::until_true("the process has a command line", Duration::from_secs(10), || {
            process.belongs_to(Path::new("sleep"))
        });
        assert!(!process.belongs_to(directory));
        process.kill();
        assert!(!process.belongs_to(Path::new("sleep")), "a zombie must not match any path");
        child.wait().unwrap();
    }

    #[test]
    fn stopped_process_is_alive() {
        let mut child = Command::new("sleep").arg("60").spawn().unwrap();
        let process = Process::new(child.id());
        assert!(!process.is_stopped());
        process.signal(super::Signal::SIGSTOP);
        process.wait_stopped(Duration::from_secs(10));
        assert!(process.is_alive());
        process.kill();
        child.wait().unwrap();
    }

    /// Until then, the parent would consider the process running and would not restart it.
    #[test]
    fn process_is_alive_until_its_last_thread_exits() {
        let states = |states: &[&str]| states.iter().map(|state| Some((*state).to_owned())).collect::<Vec<_>>();
        assert!(!has_exited(&states(&["Z (zombie)", "X (dead)"])));
        assert!(!has_exited(&states(&["Z (zombie)", "S (sleeping)"])));
        assert!(has_exited(&states(&["Z (zombie)"])));
        assert!(has_exited(&[]));
    }

    #[test]
    fn zombie_process_is_not_alive() {
        let mut child = Command::new("sleep").arg("60").spawn().unwrap();
        let process = Process::new(child.id());
        assert!(process.is_alive());
        process.kill();
        assert!(!process.is_alive());
        child.wait().unwrap();
        process.kill_if_alive();
    }
}
