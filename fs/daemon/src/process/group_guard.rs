//! Ties the life of a process group to that of this process.

use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};
use std::os::unix::process::CommandExt;
use std::process::Command;

use nix::unistd::getpid;
use tokio::net::unix::pipe;

/// The command of `fcntl` that selects the signal of `O_ASYNC`. The crate `libc` omits it.
const F_SETSIG: libc::c_int = 10;

/// Kills a process group when it is dropped, and also when this process is killed.
///
/// It holds both ends of an unused pipe. Closing either one makes the kernel signal the owner of the other. The kernel
/// holds a reference to that group, so the signal cannot reach a later group with the same id.
#[derive(Debug)]
pub(super) struct GroupGuard([OwnedFd; 2]);

impl GroupGuard {
    /// Starts `command` in a new group, which is guarded before the program runs. Returns its pid, for the caller to
    /// reap, and its standard input. If this process is killed, the group dies before it can read the end of that pipe.
    pub(super) fn spawn(mut command: Command) -> io::Result<(Self, u32, pipe::Sender)> {
        let ((first, last), (reader, writer)) = (io::pipe()?, io::pipe()?);
        // The kernel closes the files of a dead process by their numbers, upwards or downwards. So the input lies
        // between the ends of the guard.
        let input = move_above(writer.into(), &first)?;
        let guard = Self([first.into(), move_above(last.into(), &input)?]);
        let ends = guard.ends();
        control(ends, F_SETSIG, libc::SIGKILL)?;
        control(ends, libc::F_SETFL, libc::O_ASYNC)?;
        let input = pipe::Sender::from_owned_fd(input)?;
        command.process_group(0).stdin(reader);
        #[allow(unsafe_code)]
        // SAFETY: the closure makes three system calls, and neither allocates nor locks. The child has the descriptors
        // until it executes the program, and shares their owner with this process.
        unsafe {
            command.pre_exec(move || control(ends, libc::F_SETOWN, -getpid().as_raw()));
        }
        Ok((guard, command.spawn()?.id(), input))
    }

    /// Lets the group continue.
    pub(super) fn release(self) -> io::Result<()> {
        control(self.ends(), libc::F_SETFL, 0)
    }

    fn ends(&self) -> [RawFd; 2] {
        self.0.each_ref().map(AsRawFd::as_raw_fd)
    }
}

fn control(ends: [RawFd; 2], command: libc::c_int, argument: libc::c_int) -> io::Result<()> {
    ends.into_iter().try_for_each(|end| fcntl(end, command, argument).map(drop))
}

/// Returns `file` with a higher number than `other`.
fn move_above(file: OwnedFd, other: &impl AsRawFd) -> io::Result<OwnedFd> {
    if file.as_raw_fd() > other.as_raw_fd() {
        return Ok(file);
    }
    let copy = fcntl(file.as_raw_fd(), libc::F_DUPFD_CLOEXEC, other.as_raw_fd())?;
    #[allow(unsafe_code)]
    // SAFETY: the descriptor is new, and has no other owner.
    Ok(unsafe { OwnedFd::from_raw_fd(copy) })
}

fn fcntl(file: RawFd, command: libc::c_int, argument: libc::c_int) -> io::Result<libc::c_int> {
    #[allow(unsafe_code)]
    // SAFETY: each command that this file uses takes an integer.
    let result = unsafe { libc::fcntl(file, command, argument) };
    if result == -1 { Err(io::Error::last_os_error()) } else { Ok(result) }
}
