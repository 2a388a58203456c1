//! Starts the threads that read a mount's requests.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};

use fuser::{BackgroundSession, Config, Session, SessionACL};
use nix::errno::Errno;
use nix::libc;

use super::adapter::Adapter;

/// The number of threads that read FUSE requests.
const REQUEST_THREADS: usize = 2;
/// The request code that attaches a new descriptor of `/dev/fuse` to the connection of another.
const FUSE_DEV_IOC_CLONE: libc::Ioctl = libc::_IOR::<u32>(229, 0);

/// Starts the FUSE session, and returns after the INIT handshake with the kernel.
pub(super) fn start(adapter: Adapter, device: OwnedFd) -> io::Result<BackgroundSession> {
    let mut config = Config::default();
    config.n_threads = Some(REQUEST_THREADS);
    // The session clones the device after `spawn` has returned, and a failure would end it without an error.
    config.clone_fd = try_clone_connection(device.as_fd())
        .inspect_err(|error| tracing::debug!("cannot clone the FUSE device, so the threads share it: {error}"))
        .is_ok();
    // The kernel already enforces `allow_other`. A second check here would refuse users who were passed a descriptor.
    Session::from_fd(adapter, device, SessionACL::All, config)?.spawn()
}

/// Clones the connection of `device`, and closes the clone. A user who mounts through `fusermount3` may be unable to
/// open `/dev/fuse`, and sandboxes and emulators may lack the request.
fn try_clone_connection(device: BorrowedFd<'_>) -> io::Result<()> {
    let clone = File::options().read(true).write(true).open("/dev/fuse")?;
    let source = device.as_raw_fd();
    #[allow(unsafe_code)]
    // SAFETY: both descriptors are open, and the request reads only the 32 bits of `source`.
    Errno::result(unsafe { libc::ioctl(clone.as_raw_fd(), FUSE_DEV_IOC_CLONE, &raw const source) })?;
    Ok(())
}
