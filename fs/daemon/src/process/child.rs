//! Starting, finding and stopping the daemons of `cairn dev` and `cairn server`.

use std::ffi::{OsStr, OsString};
use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use nix::sys::signal::Signal;
use nix::unistd::{getpid, getppid};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::process::Command;
use tokio::time::timeout;

/// Timeout for the graceful shutdown of a master, node or S3 gateway.
pub const DAEMON_STOP_TIMEOUT: Duration = Duration::from_secs(15);
/// Timeout for a killed process to exit. A process that waits for a hung disk never does.
const KILL_TIMEOUT: Duration = Duration::from_secs(15);

/// Returns a command that starts a daemon in its own process group, so that Ctrl-C reaches only the supervisor, which
/// stops the daemons in order.
pub fn daemon_command(program: &Path) -> Command {
    let mut command = Command::new(program);
    command.stdin(Stdio::null()).process_group(0).env_remove("NOTIFY_SOCKET");
    command
}

/// Makes the kernel kill the command's process when the thread that spawns it exits.
pub fn kill_with_parent(command: &mut Command) {
    let parent = getpid();
    let request_signal = move || {
        nix::sys::prctl::set_pdeathsig(Signal::SIGKILL)?;
        // The parent may have died before the request.
        if getppid() == parent { Ok(()) } else { Err(io::Error::from_raw_os_error(libc::ESRCH)) }
    };
    #[allow(unsafe_code)]
    // SAFETY: the closure makes two system calls, and neither allocates nor locks.
    unsafe {
        command.pre_exec(request_signal);
    }
}

/// The result of [`Process::stop`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StopOutcome {
    Exited,
    Killed,
}

/// A handle to a process, based on a pidfd. Unlike a pid, a pidfd can never refer to a different process.
#[derive(Debug)]
pub struct Process {
    pid: u32,
    descriptor: OwnedFd,
}

impl Process {
    /// Opens the process `pid` if its arguments begin with `arguments`. Returns `None` if it has exited or the pid was
    /// reused.
    pub fn find(pid: u32, arguments: &[OsString]) -> io::Result<Option<Self>> {
        let Some(descriptor) = open_process(pid)? else { return Ok(None) };
        match std::fs::read(format!("/proc/{pid}/cmdline")) {
            Ok(command_line) if command_line_matches(&command_line, arguments) => Ok(Some(Self { pid, descriptor })),
            Ok(_) => Ok(None),
            Err(error) if is_gone(&error) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Opens the process `pid` without checking its command line. Returns `None` if it does not exist.
    pub fn open(pid: u32) -> io::Result<Option<Self>> {
        Ok(open_process(pid)?.map(|descriptor| Self { pid, descriptor }))
    }

    pub fn pid(&self) -> u32 {
        self.pid
    }

    /// Sends a signal. Succeeds if the process has already exited.
    pub fn signal(&self, signal: Signal) -> io::Result<()> {
        #[allow(unsafe_code)]
        // SAFETY: the descriptor is open for as long as `self`; without a siginfo the kernel reads no
        // memory of ours.
        let result = unsafe {
            libc::syscall(
                libc::SYS_pidfd_send_signal,
                self.descriptor.as_raw_fd(),
                signal as libc::c_int,
                std::ptr::null::<libc::siginfo_t>(),
                0,
            )
        };
        match result {
            0 => Ok(()),
            _ => match io::Error::last_os_error() {
                error if is_gone(&error) => Ok(()),
                error => Err(error),
            },
        }
    }

    /// Sends SIGTERM, and SIGKILL after `time_limit`. Fails if the process survives both.
    pub async fn stop(&self, time_limit: Duration) -> io::Result<StopOutcome> {
        self.signal(Signal::SIGTERM)?;
        // A process suspended by SIGSTOP handles SIGTERM only after it resumes.
        self.signal(Signal::SIGCONT)?;
        if let Ok(exited) = timeout(time_limit, self.wait_for_exit()).await {
            return exited.map(|()| StopOutcome::Exited);
        }
        self.signal(Signal::SIGKILL)?;
        let stuck = |_| io::Error::other("the process still runs after SIGKILL; check whether its disk hangs");
        timeout(KILL_TIMEOUT, self.wait_for_exit()).await.map_err(stuck)?.map(|()| StopOutcome::Killed)
    }

    /// Waits until the process exits.
    pub async fn wait_for_exit(&self) -> io::Result<()> {
        let copy = self.descriptor.try_clone()?;
        #[allow(unsafe_code)]
        // SAFETY: an `OwnedFd` always returns the same descriptor and closes it only on drop.
        let watched = unsafe { AsyncFd::register_with_interest(copy, Interest::READABLE) };
        watched.map_err(|error| error.into_parts().1)?.readable().await.map(drop)
    }
}

fn open_process(pid: u32) -> io::Result<Option<OwnedFd>> {
    #[allow(unsafe_code)]
    // SAFETY: `pidfd_open` takes two integers and returns a new descriptor that has no other owner.
    let descriptor = unsafe {
        match libc::syscall(libc::SYS_pidfd_open, pid, 0) {
            -1 => Err(io::Error::last_os_error()),
            number => {
                Ok(OwnedFd::from_raw_fd(libc::c_int::try_from(number).expect("a file descriptor fits in an int")))
            }
        }
    };
    match descriptor {
        Ok(descriptor) => Ok(Some(descriptor)),
        Err(error) if is_gone(&error) => Ok(None),
        Err(error) => Err(error),
    }
}

fn is_gone(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::NotFound || error.raw_os_error() == Some(libc::ESRCH)
}

/// Returns true if the arguments in a `/proc/PID/cmdline` begin with `arguments`. Later options are ignored, because
/// they differ between releases. A zombie's command line is empty and never matches.
fn command_line_matches(command_line: &[u8], arguments: &[OsString]) -> bool {
    let Some(command_line) = command_line.strip_suffix(b"\0") else { return false };
    let words = command_line.split(|byte| *byte == 0).skip(1).map(OsStr::from_bytes);
    let mut first_words = words.take(arguments.len());
    arguments
        .iter()
        .all(|argument| first_words.next().is_some_and(|word| word == argument || is_same_file(word, argument)))
}

/// Returns true if two paths refer to the same file after symbolic links are resolved.
fn is_same_file(one: &OsStr, other: &OsStr) -> bool {
    let found = |path: &OsStr| Path::new(path).canonicalize().ok();
    found(one).is_some_and(|file| found(other) == Some(file))
}

#[cfg(test)]
mod tests {
    use super::{Process, command_line_matches};
    use nix::sys::signal::Signal;
    use std::ffi::OsString;
    use std::os::unix::ffi::OsStrExt;
    use std::os::unix::process::ExitStatusExt;
    use std::path::Path;
    use std::process::{Child, Command, Stdio};
    use std::time::Duration;
    use tokio::time::timeout;

    fn words(words: &[&str]) -> Vec<OsString> {
        words.iter().map(OsString::from).collect()
    }

    #[test]
    fn process_matches_by_whole_leading_arguments() {
        let arguments = words(&["node", "--config", "/a b/node-1.toml"]);
        assert!(command_line_matches(b"/bin/cairn\0node\0--config\0/a b/node-1.toml\0", &arguments));
        assert!(!command_line_matches(b"/bin/cairn\0node\0--config\0/a b/node-10.toml\0", &arguments));
        assert!(command_line_matches(b"/bin/cairn\0node\0--config\0/a b/node-1.toml\0--more\0", &arguments));
        assert!(!command_line_matches(b"/bin/cairn\0node\0--config\0", &arguments));
        assert!(!command_line_matches(b"/bin/cairn\0", &arguments));
        assert!(!command_line_matches(b"", &arguments));
    }

    #[test]
    fn process_matches_through_symlinked_path() {
        let dir = tempfile::tempdir().unwrap();
        let (file, link) = (dir.path().join("node-1.toml"), dir.path().join("link.toml"));
        std::fs::write(&file, "").unwrap();
        std::os::unix::fs::symlink(&file, &link).unwrap();
        let command_line = |path: &Path| [b"/bin/cairn\0node\0--config\0", path.as_os_str().as_bytes(), b"\0"].concat();
        let arguments = ["node".into(), "--config".into(), file.clone().into_os_string()];
        assert!(command_line_matches(&command_line(&link), &arguments));
        assert!(command_line_matches(&command_line(&dir.path().join(".").join("node-1.toml")), &arguments));
        assert!(!command_line_matches(&command_line(&dir.path().join("node-2.toml")), &arguments));
    }

    /// A `sleep` child process that is killed on drop.
    struct Sleeper(Child);

    impl Sleeper {
        fn start() -> Self {
            let child = Command::new("sleep").arg("600").stdin(Stdio::null()).stdout(Stdio::null()).spawn();
            Self(child.unwrap())
        }

        /// Polls until the process is found. Right after the spawn, the kernel may not show the new command line yet.
        async fn find(&self, arguments: &[&str]) -> Process {
            loop {
                match Process::find(self.0.id(), &words(arguments)).unwrap() {
                    Some(process) => return process,
                    None => tokio::task::yield_now().await,
                }
            }
        }
    }

    impl Drop for Sleeper {
        fn drop(&mut self) {
            self.0.kill().unwrap();
            self.0.wait().unwrap();
        }
    }

    const TEST_TIMEOUT: Duration = Duration::from_secs(30);

    #[tokio::test]
    async fn a_process_is_found_signalled_and_awaited() {
        let mut sleeper = Sleeper::start();
        let found = timeout(TEST_TIMEOUT, sleeper.find(&["600"])).await.unwrap();
        assert_eq!(found.pid(), sleeper.0.id());
        found.signal(Signal::SIGKILL).unwrap();
        timeout(TEST_TIMEOUT, found.wait_for_exit()).await.unwrap().unwrap();
        assert!(Process::find(found.pid(), &words(&["600"])).unwrap().is_none(), "a zombie must not be found");
        assert_eq!(sleeper.0.wait().unwrap().signal(), Some(9));
        found.signal(Signal::SIGKILL).unwrap();
        assert!(Process::find(found.pid(), &words(&["600"])).unwrap().is_none());
    }

    #[tokio::test]
    async fn reused_pid_does_not_match_the_daemon() {
        let other = Sleeper::start();
        timeout(TEST_TIMEOUT, other.find(&["600"])).await.unwrap();
        let daemon = words(&["node", "--config", "node-1.toml"]);
        assert!(Process::find(other.0.id(), &daemon).unwrap().is_none());
    }
}
