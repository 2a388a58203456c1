//! Runs the command of a queue's worker below a keeper process, so that no part of it reads an early end of its input.
//!
//! The worker and the keeper both hold the write end of that pipe. The keeper's standard input is a socket to the
//! worker, with these messages:
//!
//! | sender | message |
//! |---|---|
//! | keeper | 0 and the write end once the command has started, or else the error number |
//! | keeper | the command's wait status |
//! | worker | one byte once the input is complete |
//!
//! After all three, the keeper exits, and background processes continue. If the socket closes earlier, the keeper kills
//! all its descendants, and holds the pipe until it has no reader.

use std::ffi::{OsStr, OsString};
use std::io::{self, ErrorKind, IoSlice, IoSliceMut};
use std::os::fd::{AsFd, AsRawFd, FromRawFd, OwnedFd, RawFd};
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::ExitStatus;
use std::time::Duration;

use cairn_report::Failure;
use nix::sys::socket::{ControlMessage, ControlMessageOwned, MsgFlags, recvmsg, sendmsg};
use tokio::io::{AsyncReadExt, Interest};
use tokio::net::UnixStream;
use tokio::net::unix::pipe;
use tokio::process::{Child, ChildStderr, Command};
use tokio::time::timeout;

use super::child::daemon_command;
use super::descendants::Descendants;
use super::group_guard::GroupGuard;
use super::stop_signals::StopSignals;

/// The first argument with which this program must call [`keep_command`] for the others.
pub const KEEPER_ARGUMENT: &str = "--keep-command";
/// The name of a keeper in process lists. A search for the worker, as with `pkill -f cairn`, should not find it.
const KEEPER_NAME: &str = "queue-keeper";
/// Time to wait for a keeper's exit. It stays for as long as a process survives the kill.
const EXIT_TIMEOUT: Duration = Duration::from_secs(5);

/// The worker's handle to a keeper. Dropping it kills the command, unless that has exited and its input is complete.
#[derive(Debug)]
pub struct Keeper {
    process: Child,
    socket: UnixStream,
}

impl Keeper {
    /// Returns the command that starts a keeper for `words`. They inherit its environment, limits and output.
    pub fn command(words: &[OsString]) -> Command {
        // This path stays valid if an upgrade replaces the binary.
        let mut command = daemon_command(Path::new("/proc/self/exe"));
        command.arg0(KEEPER_NAME).arg(KEEPER_ARGUMENT).args(words);
        command
    }

    /// Runs the result of [`Self::command`], and returns the command's input. Fails if its program cannot start.
    pub async fn start(mut command: Command) -> io::Result<(Self, pipe::Sender)> {
        let (socket, other_end) = std::os::unix::net::UnixStream::pair()?;
        let process = command.stdin(OwnedFd::from(other_end)).spawn()?;
        // The command has a copy of the other end, which would hide the keeper's exit.
        drop(command);
        let socket = into_async(socket)?;
        match receive(&socket).await? {
            (_, Some(input)) => Ok((Self { process, socket }, pipe::Sender::from_owned_fd(input)?)),
            (errno, None) => Err(io::Error::from_raw_os_error(errno)),
        }
    }

    pub fn take_errors(&mut self) -> Option<ChildStderr> {
        self.process.stderr.take()
    }

    /// Lets the command read the end of `input`.
    pub fn complete_input(&self, input: pipe::Sender) -> io::Result<()> {
        drop(input);
        Ok(nix::unistd::write(&self.socket, &[0]).map(drop)?)
    }

    /// Waits for the exit of the command. Fails if the keeper was killed.
    pub async fn command_status(&self) -> io::Result<ExitStatus> {
        receive(&self.socket).await.map(|(status, _)| ExitStatus::from_raw(status))
    }

    /// Drops the handle, and waits for the effect.
    pub async fn end(self) {
        let Self { mut process, socket } = self;
        drop(socket);
        if timeout(EXIT_TIMEOUT, process.wait()).await.is_err() {
            tracing::warn!(keeper = process.id(), "a process of a command still runs after SIGKILL");
        }
    }
}

/// Does the work of a keeper process.
pub async fn keep_command(program: &OsStr, arguments: &[OsString]) -> Result<(), Failure> {
    // A service manager may signal every process of the service, and the keeper must exit last.
    let _ignored_signals = StopSignals::listen()?;
    let keep = async {
        let mut worker = into_async(io::stdin().as_fd().try_clone_to_owned()?.into())?;
        match KeptCommand::start(program, arguments) {
            Ok(mut command) => match command.serve(&mut worker).await {
                Ok(()) => command.group.release(),
                Err(_) => command.kill().await,
            },
            Err(error) => send(&worker, error.raw_os_error().unwrap_or(libc::EINVAL), None),
        }
    };
    keep.await.map_err(|source| Failure::System { action: "supervise the command", source })
}

/// A command, as its keeper sees it.
struct KeptCommand {
    pid: u32,
    descendants: Descendants,
    /// Kills at least the command's process group if the keeper itself is killed.
    group: GroupGuard,
    /// The write end of the input, until that is complete.
    input: Option<pipe::Sender>,
}

impl KeptCommand {
    fn start(program: &OsStr, arguments: &[OsString]) -> io::Result<Self> {
        let descendants = Descendants::adopt()?;
        let mut command = std::process::Command::new(program);
        command.args(arguments);
        let (group, pid, input) = GroupGuard::spawn(command)?;
        Ok(Self { pid, descendants, group, input: Some(input) })
    }

    /// Returns once the command has exited and its input is complete. Fails if the worker closes the socket before.
    async fn serve(&mut self, worker: &mut UnixStream) -> io::Result<()> {
        send(worker, 0, self.input.as_ref().map(AsRawFd::as_raw_fd))?;
        let mut is_running = true;
        while is_running || self.input.is_some() {
            tokio::select! {
                status = self.descendants.wait_for(self.pid), if is_running => {
                    is_running = false;
                    send(worker, status?.into_raw(), None)?;
                }
                completed = worker.read_u8() => {
                    completed?;
                    self.input = None;
                }
            }
        }
        Ok(())
    }

    async fn kill(mut self) -> io::Result<()> {
        let killed = self.descendants.kill_all().await;
        drop(self.group);
        // The command may have passed its input to a process that is no descendant, as `systemd-run --pipe` does.
        if let Some(input) = &self.input {
            input.ready(Interest::ERROR).await?;
        }
        killed
    }
}

fn into_async(socket: std::os::unix::net::UnixStream) -> io::Result<UnixStream> {
    socket.set_nonblocking(true)?;
    UnixStream::from_std(socket)
}

/// Sends a message of the keeper. The socket's buffer has space for all of them.
fn send(socket: &UnixStream, number: i32, file: Option<RawFd>) -> io::Result<()> {
    let bytes = number.to_ne_bytes();
    let rights = file.is_some().then_some(ControlMessage::ScmRights(file.as_slice()));
    sendmsg::<()>(socket.as_raw_fd(), &[IoSlice::new(&bytes)], rights.as_slice(), MsgFlags::empty(), None)?;
    Ok(())
}

/// Receives a message of the keeper.
async fn receive(socket: &UnixStream) -> io::Result<(i32, Option<OwnedFd>)> {
    let try_receive = || {
        let (mut bytes, mut space) = ([0; size_of::<i32>()], nix::cmsg_space!(RawFd));
        let mut buffers = [IoSliceMut::new(&mut bytes)];
        let message = recvmsg::<()>(socket.as_raw_fd(), &mut buffers, Some(&mut space), MsgFlags::MSG_CMSG_CLOEXEC)?;
        if message.bytes == 0 {
            return Err(io::Error::new(ErrorKind::UnexpectedEof, "the command's keeper process has exited"));
        }
        let file = message.cmsgs()?.find_map(|part| match part {
            ControlMessageOwned::ScmRights(files) => files.first().copied(),
            _ => None,
        });
        #[allow(unsafe_code)]
        // SAFETY: the kernel has just created this descriptor for this process, and nothing else owns it.
        let file = file.map(|file| unsafe { OwnedFd::from_raw_fd(file) });
        Ok((i32::from_ne_bytes(bytes), file))
    };
    socket.async_io(Interest::READABLE, try_receive).await
}
