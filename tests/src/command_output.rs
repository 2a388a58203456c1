//! Runs a command with a timeout and captures its output.

use std::fmt;
use std::fs::File;
use std::io::{Read, Seek};
use std::os::unix::process::ExitStatusExt;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use nix::errno::Errno;
use nix::sys::wait::{Id, WaitPidFlag, waitid};
use nix::unistd::Pid;
use serde::de::DeserializeOwned;

/// Number of output bytes that a failure message includes.
const MAX_OUTPUT_BYTES: usize = 4096;

/// The exit status and captured output of a command.
#[derive(Debug)]
pub struct CommandOutput {
    line: String,
    status: ExitStatus,
    /// The captured standard output.
    pub stdout: Vec<u8>,
    /// The captured standard error.
    pub stderr: String,
    /// The time from spawning the command to its exit.
    pub elapsed: Duration,
}

impl CommandOutput {
    /// Runs `command` and waits for it to exit. Output goes to temporary files instead of pipes, so that a daemon
    /// started by the command cannot block the caller.
    ///
    /// # Panics
    /// Panics if the command cannot be spawned, or if it exceeds `deadline`, in which case it is killed.
    #[track_caller]
    pub fn run(command: &mut Command, deadline: Duration) -> Self {
        Self::run_with_input(command, Stdio::null(), deadline)
    }

    #[track_caller]
    pub(crate) fn run_with_input(command: &mut Command, input: Stdio, deadline: Duration) -> Self {
        let line = format!("{command:?}");
        let (mut stdout, mut stderr) = (unnamed_file(), unnamed_file());
        let start = Instant::now();
        let mut child = command
            .stdin(input)
            .stdout(stdout.try_clone().expect("failed to duplicate a file descriptor"))
            .stderr(stderr.try_clone().expect("failed to duplicate a file descriptor"))
            .spawn()
            .unwrap_or_else(|error| panic!("cannot start {line}: {error}"));
        let status = wait_or_kill(&mut child, deadline);
        let took = start.elapsed();
        let (stdout, stderr) = (contents(&mut stdout), String::from_utf8_lossy(&contents(&mut stderr)).into_owned());
        let Some(status) = status else {
            panic!("{line} was killed after {deadline:?}\nstdout: {}\nstderr: {stderr}", truncate_output(&stdout));
        };
        Self { line, status, stdout, stderr, elapsed: took }
    }

    /// Returns the exit code, or `None` if a signal terminated the command.
    #[must_use]
    pub fn code(&self) -> Option<i32> {
        self.status.code()
    }

    /// Returns true if the exit code is 0.
    #[must_use]
    pub fn succeeded(&self) -> bool {
        self.status.success()
    }

    /// Asserts that the command exited with `code`.
    ///
    /// # Panics
    /// Panics if the exit code differs. The message includes the output.
    #[track_caller]
    #[must_use]
    pub fn expect_code(self, code: i32) -> Self {
        assert!(self.status.code() == Some(code), "expected exit code {code}: {self}");
        self
    }

    /// Asserts that the command exited with code 0.
    ///
    /// # Panics
    /// Panics if the command failed. The message includes the output.
    #[track_caller]
    #[allow(clippy::return_self_not_must_use, reason = "many callers only need the assertion")]
    pub fn expect_success(self) -> Self {
        self.expect_code(0)
    }

    /// Asserts that the command exited with a nonzero code.
    ///
    /// # Panics
    /// Panics if the command succeeded or was terminated by a signal.
    #[track_caller]
    #[must_use]
    pub fn expect_failure(self) -> Self {
        assert!(self.status.code().is_some_and(|code| code != 0), "expected a failure: {self}");
        self
    }

    /// Returns standard output as text.
    #[must_use]
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.stdout).into_owned()
    }

    /// Parses standard output as one JSON document.
    ///
    /// # Panics
    /// Panics if the output does not deserialize into `T`.
    #[track_caller]
    #[must_use]
    pub fn json<T: DeserializeOwned>(&self) -> T {
        serde_json::from_slice(&self.stdout).unwrap_or_else(|error| panic!("unexpected JSON output ({error}): {self}"))
    }

    /// Parses standard output as one JSON document per line.
    ///
    /// # Panics
    /// Panics if a line does not deserialize into `T`.
    #[track_caller]
    #[must_use]
    pub fn json_lines<T: DeserializeOwned>(&self) -> Vec<T> {
        let parse = |line: &str| {
            serde_json::from_str(line).unwrap_or_else(|error| panic!("unexpected JSON output ({error}): {line}"))
        };
        self.text().lines().map(parse).collect()
    }
}

impl fmt::Display for CommandOutput {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let end = match (self.status.code(), self.status.signal()) {
            (Some(code), _) => format!("exit code {code}"),
            (None, signal) => format!("signal {signal:?}"),
        };
        write!(
            formatter,
            "{} exited after {:?} with {end}\nstdout: {}\nstderr: {}",
            self.line,
            self.elapsed,
            truncate_output(&self.stdout),
            self.stderr
        )
    }
}

fn wait_or_kill(child: &mut Child, deadline: Duration) -> Option<ExitStatus> {
    let (pid, (sender, exited)) = (Pid::from_raw(child.id().cast_signed()), mpsc::channel());
    // The thread does not reap the child, so that its id stays valid for the kill.
    thread::spawn(move || {
        let wait = || waitid(Id::Pid(pid), WaitPidFlag::WEXITED | WaitPidFlag::WNOWAIT);
        while wait() == Err(Errno::EINTR) {}
        sender.send(())
    });
    if exited.recv_timeout(deadline).is_err() {
        // A process that is blocked on a mount may outlive the signal.
        child.kill().expect("failed to kill the child process");
        return None;
    }
    Some(child.wait().expect("failed to wait for the child process"))
}

fn unnamed_file() -> File {
    tempfile::tempfile().expect("failed to write a temporary file")
}

fn contents(file: &mut File) -> Vec<u8> {
    let mut bytes = Vec::new();
    file.rewind().expect("failed to rewind the output file");
    file.read_to_end(&mut bytes).expect("failed to read the output file");
    bytes
}

fn truncate_output(bytes: &[u8]) -> String {
    let part = &bytes[..bytes.len().min(MAX_OUTPUT_BYTES)];
    String::from_utf8_lossy(part).into_owned()
}

#[cfg(test)]
mod tests {
    use super::CommandOutput;
    use std::process::Command;
    use std::time::Duration;

    const TIMEOUT: Duration = Duration::from_secs(20);

    #[test]
    fn captures_output_and_exit_code() {
        let finished = CommandOutput::run(Command::new("sh").args(["-c", "echo out; echo err >&2; exit 3"]), TIMEOUT);
        assert_eq!((finished.code(), finished.text().as_str()), (Some(3), "out\n"));
        assert_eq!(finished.stderr, "err\n");
    }

    #[test]
    fn background_child_does_not_block_the_caller() {
        let finished = CommandOutput::run(Command::new("sh").args(["-c", "sleep 5 & echo started"]), TIMEOUT);
        assert_eq!(finished.text(), "started\n");
        assert!(finished.elapsed < Duration::from_secs(4), "took {:?}", finished.elapsed);
    }

    #[test]
    #[should_panic(expected = "was killed after")]
    fn command_is_killed_on_timeout() {
        CommandOutput::run(Command::new("sleep").arg("30"), Duration::from_millis(50));
    }
}
