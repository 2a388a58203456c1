//! Runs the user's command for one file of a queue.

use std::ffi::{OsStr, OsString};
use std::io::{self, ErrorKind};
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use cairn_client::{BlobReader, Client, FileOutcome};
use cairn_daemon::process::{GroupGuard, daemon_command, kill_with_parent};
use cairn_proto::records::Key;
use cairn_proto::wire::{self, QueueEvent};
use cairn_report::{Failure, escape, exact_duration, hide_secrets, quote};
use nix::unistd::{AccessFlags, access};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::{Child, ChildStderr, ChildStdin};
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::output::console;

/// Number of bytes per read of a file.
const READ_BYTES: u64 = 1 << 20;
/// Number of bytes from the end of a command's standard error that its failure records.
const ERROR_TAIL_BYTES: usize = 512;
/// Time to wait for the end of standard error after the exit. A background process of the command may keep it open.
const ERROR_DRAIN_TIMEOUT: Duration = Duration::from_millis(200);

/// The command of a worker.
pub(super) struct FileCommand {
    client: Client,
    queue: wire::Queue,
    /// The program and its arguments.
    words: Vec<OsString>,
    /// The variables that give the command the worker's cluster and access key.
    variables: Vec<(&'static str, OsString)>,
    timeout: Option<Duration>,
    running: AtomicUsize,
    /// Stops the worker if the program cannot start, which is no fault of a file.
    stop: CancellationToken,
    start_error: Mutex<Option<io::Error>>,
}

/// A running command. Its process group must die before its input is closed early. Otherwise the command would process
/// a part of the file as the whole. The field order is the drop order.
struct RunningCommand {
    group: GroupGuard,
    child: Child,
    input: Option<ChildStdin>,
}

impl RunningCommand {
    /// Kills the process group, unless the command has exited.
    fn end(self, has_exited: bool) -> Result<(), String> {
        let released = if has_exited { self.group.release() } else { Ok(()) };
        released.map_err(|error| format!("cannot release the command's processes: {error}"))
    }
}

impl FileCommand {
    /// Fails unless the program exists, so that a typo is reported before the first file arrives.
    pub(super) fn new(
        client: Client,
        queue: wire::Queue,
        words: Vec<OsString>,
        variables: Vec<(&'static str, OsString)>,
        timeout: Option<Duration>,
        stop: CancellationToken,
    ) -> Result<Self, Failure> {
        if !is_program(&words[0]) {
            let program = words[0].to_string_lossy();
            return Err(Failure::usage(format!(
                "{} is not an executable program; for a script, use ./SCRIPT after chmod +x, and for a line of shell, \
                 sh -c 'LINE'",
                quote(&program)
            )));
        }
        Ok(Self {
            client,
            queue,
            words,
            variables,
            timeout,
            running: AtomicUsize::new(0),
            stop,
            start_error: Mutex::new(None),
        })
    }

    pub(super) fn is_running(&self) -> bool {
        self.running.load(Ordering::SeqCst) > 0
    }

    /// Fails if the program could not be started for a file. Call it after the worker has ended.
    pub(super) async fn check_started(&self) -> Result<(), Failure> {
        let error = self.start_error.lock().await.take();
        error.map(Failure::file("run", PathBuf::from(&self.words[0]))).map_or(Ok(()), Err)
    }

    pub(super) async fn process(self: Arc<Self>, file: wire::QueuedFile) -> FileOutcome {
        self.running.fetch_add(1, Ordering::SeqCst);
        let outcome = self.run(&file).await.unwrap_or_else(FileOutcome::Failed);
        self.running.fetch_sub(1, Ordering::SeqCst);
        if let FileOutcome::Failed(cause) = &outcome {
            let (key, attempt, attempts) = (quote(&file.key), file.failures + 1, self.queue.attempts);
            console::warning(format_args!("{key}: attempt {attempt} of {attempts} failed: {}", escape(cause, &[])));
        }
        outcome
    }

    async fn run(&self, file: &wire::QueuedFile) -> Result<FileOutcome, String> {
        let reader = if file.event() == QueueEvent::Created {
            let key = Key::try_from(file.key.as_str()).map_err(|error| error.to_string())?;
            match self.client.look_up(&key).await {
                // A change since the claim has its own record, which this result leaves in the queue.
                Ok(None) => return Ok(FileOutcome::Done),
                Ok(Some(found)) if !found.entry().attributes.is_regular() => return Ok(FileOutcome::Done),
                Ok(Some(found)) => Some(self.client.reader(Arc::new(found))),
                Err(error) if error.is_outage() => return Ok(FileOutcome::Abandoned),
                Err(error) => return Err(error.to_string()),
            }
        } else {
            None
        };
        match self.start(file, reader.as_ref().map_or(0, BlobReader::size_bytes)) {
            Ok(running) => self.supervise(running, reader).await.map(|()| FileOutcome::Done),
            Err(error) => {
                *self.start_error.lock().await = Some(error);
                self.stop.cancel();
                Ok(FileOutcome::Abandoned)
            }
        }
    }

    fn start(&self, file: &wire::QueuedFile, size_bytes: u64) -> io::Result<RunningCommand> {
        let mut command = daemon_command(Path::new(&self.words[0]));
        command.args(&self.words[1..]).stdin(Stdio::piped()).stderr(Stdio::piped());
        command.envs(self.variables.iter().cloned());
        command.env("CAIRN_QUEUE", &self.queue.name).env("CAIRN_KEY", &file.key);
        command.env("CAIRN_EVENT", file.event().name()).env("CAIRN_SIZE", size_bytes.to_string());
        // These two cover the time until the guard exists.
        kill_with_parent(&mut command);
        let mut child = command.kill_on_drop(true).spawn()?;
        let group = GroupGuard::new(child.id().expect("the child has not been awaited"))?;
        Ok(RunningCommand { group, input: child.stdin.take(), child })
    }

    /// Feeds the command until it exits. Returns the cause unless it succeeds.
    async fn supervise(&self, mut running: RunningCommand, reader: Option<BlobReader>) -> Result<(), String> {
        let (mut errors, mut tail) = (running.child.stderr.take(), Vec::new());
        let limit = self.timeout.unwrap_or(Duration::MAX);
        let ended = tokio::select! {
            exited = running.child.wait() => exited.map_err(|error| format!("cannot wait for the command: {error}")),
            Err(cause) = feed(&mut running.input, reader) => Err(cause),
            Err(cause) = relay_errors(&mut errors, &mut tail) => Err(cause),
            () = sleep(limit) => Err(format!("the command was killed after {}", exact_duration(limit))),
        };
        running.end(ended.is_ok())?;
        let relayed = timeout(ERROR_DRAIN_TIMEOUT, relay_errors(&mut errors, &mut tail)).await.unwrap_or(Ok(()));
        let cause = match ended.and_then(|status| relayed.map(|()| status)) {
            Ok(status) if status.success() => return Ok(()),
            Ok(status) => exit_text(status),
            Err(cause) => cause,
        };
        let tail = String::from_utf8_lossy(&tail);
        Err(if tail.trim().is_empty() { cause } else { format!("{cause}: {}", hide_secrets(tail.trim())) })
    }
}

fn is_program(name: &OsStr) -> bool {
    let is_executable = |path: &Path| path.is_file() && access(path, AccessFlags::X_OK).is_ok();
    if name.as_encoded_bytes().contains(&b'/') {
        return is_executable(Path::new(name));
    }
    // Without the variable, the C library has a default.
    std::env::var_os("PATH").is_none_or(|all| std::env::split_paths(&all).any(|one| is_executable(&one.join(name))))
}

fn exit_text(status: ExitStatus) -> String {
    match status.code() {
        Some(code) => format!("exit code {code}"),
        None => format!("killed by signal {}", status.signal().unwrap_or_default()),
    }
}

/// Writes the contents to `input`, and closes it. After a failure, it stays open.
async fn feed(input: &mut Option<ChildStdin>, reader: Option<BlobReader>) -> Result<(), String> {
    let mut at = 0;
    while let Some((pipe, reader)) = input.as_mut().zip(reader.as_ref()).filter(|(_, it)| at < it.size_bytes()) {
        let wanted = usize::try_from((reader.size_bytes() - at).min(READ_BYTES)).expect("1 MiB fits in usize");
        let bytes = reader.read(at, wanted).await.map_err(|error| format!("cannot read the file: {error}"))?;
        match pipe.write_all(&bytes).await {
            Ok(()) => at += bytes.len() as u64,
            // The command needs no more of the contents.
            Err(error) if error.kind() == ErrorKind::BrokenPipe => break,
            Err(error) => return Err(format!("cannot write to the command: {error}")),
        }
    }
    *input = None;
    Ok(())
}

/// Copies the command's standard error to the worker's, and keeps its end in `tail`. Is cancellation safe.
async fn relay_errors(errors: &mut Option<ChildStderr>, tail: &mut Vec<u8>) -> Result<(), String> {
    let mut buffer = vec![0; 8192];
    while let Some(pipe) = errors {
        let length =
            pipe.read(&mut buffer).await.map_err(|error| format!("cannot read the command's errors: {error}"))?;
        console::relay_errors(&buffer[..length]);
        tail.extend_from_slice(&buffer[..length]);
        tail.drain(..tail.len().saturating_sub(ERROR_TAIL_BYTES));
        if length == 0 {
            *errors = None;
        }
    }
    Ok(())
}
