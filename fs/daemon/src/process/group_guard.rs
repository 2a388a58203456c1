//! Ties the life of a process group to that of this process.

use std::io;
use std::os::fd::{AsRawFd, OwnedFd};

/// The command of `fcntl` that selects the signal of `O_ASYNC`. The crate `libc` omits it.
const F_SETSIG: libc::c_int = 10;

/// Kills a process group when it is dropped, and also when this process is killed.
///
/// It holds both ends of an unused pipe. Closing either one makes the kernel signal the owner of the other. The kernel
/// holds a reference to that group, so the signal cannot reach a later group with the same id.
#[derive(Debug)]
pub struct GroupGuard([OwnedFd; 2]);

impl GroupGuard {
    /// Guards the group of the child `leader`, which must not have been reaped.
    pub fn new(leader: u32) -> io::Result<Self> {
        let (group, (reader, writer)) = (libc::pid_t::try_from(leader).map_err(io::Error::other)?, io::pipe()?);
        let guard = Self([reader.into(), writer.into()]);
        guard.control(libc::F_SETOWN, -group)?;
        guard.control(F_SETSIG, libc::SIGKILL)?;
        guard.control(libc::F_SETFL, libc::O_ASYNC)?;
        Ok(guard)
    }

    /// Lets the group continue.
    pub fn release(self) -> io::Result<()> {
        self.control(libc::F_SETFL, 0)
    }

    fn control(&self, command: libc::c_int, argument: libc::c_int) -> io::Result<()> {
        self.0.iter().try_for_each(|end| {
            #[allow(unsafe_code)]
            // SAFETY: the descriptor is open, and each command that this file uses takes an integer.
            let result = unsafe { libc::fcntl(end.as_raw_fd(), command, argument) };
            if result == -1 { Err(io::Error::last_os_error()) } else { Ok(()) }
        })
    }
}
