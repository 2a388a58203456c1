//! A private network namespace, for clusters that use fixed ports.

use std::fs::File;
use std::os::fd::AsRawFd;
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use std::{io, thread};

use nix::errno::Errno;
use nix::unistd::Uid;

use crate::command_output::CommandOutput;
use crate::fuse::notice;

/// Timeout for bringing up the loopback device.
const LINK_DEADLINE: Duration = Duration::from_secs(10);

/// Runs `test` in a new network namespace that has only a loopback device. Threads and processes that `test` starts
/// inherit the namespace. Without root, prints a notice and skips `test`.
///
/// # Panics
/// Panics if `test` panics.
pub fn in_private_network(test: impl FnOnce() + Send) {
    if !Uid::effective().is_root() {
        notice("skipped: creating a network namespace requires root");
        return;
    }
    let in_this_thread = || {
        #[allow(unsafe_code)]
        // SAFETY: `unshare` takes only an integer and accesses no memory. It moves this thread to a new network
        // namespace.
        let result = unsafe { libc::unshare(libc::CLONE_NEWNET) };
        Errno::result(result).expect("failed to create a network namespace");
        CommandOutput::run(Command::new("ip").args(["link", "set", "lo", "up"]), LINK_DEADLINE).expect_success();
        test();
    };
    if let Err(panic) = thread::scope(|scope| scope.spawn(in_this_thread).join()) {
        std::panic::resume_unwind(panic);
    }
}

/// Runs `work` in the existing network namespace `file`. Threads that `work` starts inherit the namespace.
pub fn in_existing_network<T: Send>(file: &Path, work: impl FnOnce() -> T + Send) -> io::Result<T> {
    let namespace = File::open(file)?;
    let in_this_thread = || {
        #[allow(unsafe_code)]
        // SAFETY: `setns` takes only integers and accesses no memory. It moves this thread to the namespace.
        let result = unsafe { libc::setns(namespace.as_raw_fd(), libc::CLONE_NEWNET) };
        Errno::result(result)?;
        Ok(work())
    };
    thread::scope(|scope| scope.spawn(in_this_thread).join()).unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::in_private_network;

    #[test]
    fn private_network_has_separate_ports() {
        let taken = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = taken.local_addr().unwrap();
        assert!(TcpListener::bind(address).is_err());
        in_private_network(|| assert!(TcpListener::bind(address).is_ok()));
    }
}
