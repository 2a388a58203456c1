//! Runs the user's command for one file of a queue.

use std::ffi::{OsStr, OsString};
use std::io::{self, ErrorKind};
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use cairn_client::{BlobReader, Client, FileOutcome};
use cairn_daemon::process::{Keeper, OpenFileLimits, raise_open_file_limit};
use cairn_proto::records::{Key, KeyEntry};
use cairn_proto::wire::{self, QueueEvent};
use cairn_report::{Failure, escape, exact_duration, hide_secrets, quote};
use futures_util::future::try_join;
use nix::unistd::{AccessFlags, access};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::unix::pipe;
use tokio::process::{ChildStderr, Command};
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::connection::ClusterArguments;
use crate::keys::read_file::ReadFile;
use crate::output::console;

/// Number of bytes per read of a file.
const READ_BYTES: u64 = 1 << 20;
/// Number of bytes from the end of a command's standard error that its failure records.
const ERROR_TAIL_BYTES: usize = 512;
/// Time to wait for the end of standard error after the exit. A background process of the command may keep it open.
const ERROR_DRAIN_TIMEOUT: Duration = Duration::from_millis(200);
/// Time for which the background processes of a command that has exited may leave its input unread.
const UNREAD_INPUT_TIMEOUT: Duration = Duration::from_secs(10);
/// Number of the worker's files for each command: its input, its errors, and its keeper's socket and process.
const FILES_PER_COMMAND: u64 = 4;
/// Number of open files that are left for connections, and for the start of a command.
const RESERVED_FILES: u64 = 200;

/// The command of a worker.
pub(super) struct FileCommand {
    client: Client,
    queue: wire::Queue,
    /// The program and its arguments.
    words: Vec<OsString>,
    /// The variables that give the command the worker's cluster and access key.
    variables: Vec<(&'static str, OsString)>,
    masters: String,
    /// The limits with which the worker was started. The commands get them too.
    file_limits: OpenFileLimits,
    timeout: Option<Duration>,
    running: AtomicUsize,
    /// Stops the worker if the program cannot start, which is no fault of a file.
    stop: CancellationToken,
    start_error: Mutex<Option<io::Error>>,
}

impl FileCommand {
    /// Fails unless the program exists, so that a typo is reported before the first file arrives.
    pub(super) fn new(
        client: Client,
        queue: wire::Queue,
        words: Vec<OsString>,
        cluster: &ClusterArguments,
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
            variables: cluster.resolved_variables()?,
            masters: cluster.masters_text()?,
            file_limits: raise_open_file_limit()?,
            timeout,
            running: AtomicUsize::new(0),
            stop,
            start_error: Mutex::new(None),
        })
    }

    /// Returns the number of commands for which the worker can open enough files.
    pub(super) fn jobs_limit(&self) -> usize {
        let jobs = self.file_limits.hard.saturating_sub(RESERVED_FILES) / FILES_PER_COMMAND;
        usize::try_from(jobs.max(1)).unwrap_or(usize::MAX)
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
        let found = if file.event() == QueueEvent::Created {
            let key = Key::try_from(file.key.as_str()).map_err(|error| error.to_string())?;
            match self.client.look_up(&key).await {
                // A change since the claim has its own record, which this result leaves in the queue.
                Ok(None) => return Ok(FileOutcome::Done),
                Ok(Some(found)) if !found.entry().attributes.is_regular() => return Ok(FileOutcome::Done),
                Ok(Some(found)) => Some(found),
                Err(error) if error.is_outage() => return Ok(FileOutcome::Abandoned),
                Err(error) => return Err(error.to_string()),
            }
        } else {
            None
        };
        let entry = found.as_ref().map(|found| *found.entry());
        let reader = found.map(|found| self.client.reader(Arc::new(found)));
        match Keeper::start(self.command(file, entry)).await {
            Ok((keeper, input)) => self.supervise(keeper, input, reader).await.map(|()| FileOutcome::Done),
            Err(error) => {
                *self.start_error.lock().await = Some(error);
                self.stop.cancel();
                Ok(FileOutcome::Abandoned)
            }
        }
    }

    fn command(&self, file: &wire::QueuedFile, entry: Option<KeyEntry>) -> Command {
        let mut command = Keeper::command(&self.words);
        command.stderr(Stdio::piped());
        command.envs(self.variables.iter().cloned());
        command.env("CAIRN_QUEUE", &self.queue.name).env("CAIRN_KEY", &file.key);
        command.env("CAIRN_EVENT", file.event().name());
        command.env("CAIRN_SIZE", entry.map_or(0, |entry| entry.size_bytes).to_string());
        command.env(ReadFile::VARIABLE, entry.map_or_default(|entry| ReadFile::describe(&entry, &self.masters)));
        self.file_limits.apply_to(&mut command);
        command
    }

    /// Feeds the command and waits for its exit. Returns the cause unless it succeeds.
    async fn supervise(
        &self,
        mut keeper: Keeper,
        input: pipe::Sender,
        reader: Option<BlobReader>,
    ) -> Result<(), String> {
        let (mut errors, mut tail) = (keeper.take_errors(), Vec::new());
        let limit = self.timeout.unwrap_or(Duration::MAX);
        let work = feed_and_wait(&keeper, input, reader);
        let ended = tokio::select! {
            worked = work => worked,
            Err(cause) = relay_errors(&mut errors, &mut tail) => Err(cause),
            () = sleep(limit) => Err(format!("the command was killed after {}", exact_duration(limit))),
        };
        keeper.end().await;
        let relayed = timeout(ERROR_DRAIN_TIMEOUT, relay_errors(&mut errors, &mut tail)).await.unwrap_or(Ok(()));
        let Err(cause) = ended.and(relayed) else { return Ok(()) };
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

/// Returns once the command has succeeded and its input is complete, or with the cause of a failure.
async fn feed_and_wait(keeper: &Keeper, mut input: pipe::Sender, reader: Option<BlobReader>) -> Result<(), String> {
    // A background process may still read the input after the exit.
    let has_exited = CancellationToken::new();
    let fed = async {
        if let Some(reader) = reader {
            feed(&mut input, &reader, &has_exited).await?;
        }
        Ok(keeper.complete_input(input))
    };
    let exited = async {
        let status = keeper.command_status().await;
        has_exited.cancel();
        // If the keeper was killed, only this process holds the input open, so the feeding must continue.
        status.map_or_else(|lost| Ok(Err(lost)), |status| check_status(status).map(Ok))
    };
    let (completed, waited) = try_join(fed, exited).await?;
    waited.and(completed).map_err(|error| format!("cannot supervise the command: {error}"))
}

/// Returns the cause unless `status` is a success.
fn check_status(status: ExitStatus) -> Result<(), String> {
    match status.code() {
        Some(0) => Ok(()),
        Some(code) => Err(format!("exit code {code}")),
        None => Err(format!("killed by signal {}", status.signal().unwrap_or_default())),
    }
}

/// Writes the contents to `input`, or as much of them as the command reads before it closes the pipe.
async fn feed(input: &mut pipe::Sender, reader: &BlobReader, has_exited: &CancellationToken) -> Result<(), String> {
    let (mut at, mut unwritten) = (0, Bytes::new());
    while at < reader.size_bytes() {
        if unwritten.is_empty() {
            let wanted = usize::try_from((reader.size_bytes() - at).min(READ_BYTES)).expect("1 MiB fits in usize");
            unwritten = reader.read(at, wanted).await.map_err(|error| format!("cannot read the file: {error}"))?;
        }
        let is_unread = async {
            has_exited.cancelled().await;
            sleep(UNREAD_INPUT_TIMEOUT).await;
        };
        let written = tokio::select! {
            biased;
            written = input.write_buf(&mut unwritten) => written,
            () = is_unread => {
                let cause = "a background process keeps the input open without reading it; start it with </dev/null";
                return Err(cause.to_owned());
            }
        };
        match written {
            Ok(length) => at += length as u64,
            // The command needs no more of the contents.
            Err(error) if error.kind() == ErrorKind::BrokenPipe => break,
            Err(error) => return Err(format!("cannot write to the command: {error}")),
        }
    }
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
