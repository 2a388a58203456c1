//! Mounting and unmounting through `fusermount3`, for unprivileged users.

use std::io::{self, IoSliceMut};
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::{Command, Stdio};

use nix::sys::socket::{ControlMessageOwned, MsgFlags, recvmsg};

const PROGRAM: &str = "fusermount3";
/// The environment variable that names the socket over which `fusermount3` passes the FUSE device.
const SOCKET_VARIABLE: &str = "_FUSE_COMMFD";
/// The descriptor number of that socket in `fusermount3`: its standard input.
const SOCKET: &str = "0";

/// Mounts at `path` and returns the FUSE device to serve.
pub(super) fn mount(path: &Path, options: &[String]) -> io::Result<OwnedFd> {
    let (ours, theirs) = UnixStream::pair()?;
    let helper = Command::new(PROGRAM)
        .args(["-o", &options.join(","), "--"])
        .arg(path)
        .env(SOCKET_VARIABLE, SOCKET)
        .stdin(OwnedFd::from(theirs))
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .map_err(|error| spawn_error(&error))?;
    let device = receive_device(&ours);
    let ended = helper.wait_with_output()?;
    // The helper's error message is more useful than the failed receive.
    if ended.status.success() { device } else { Err(helper_error(&ended.stderr)) }
}

/// Unmounts `path`, or detaches it if it is busy.
pub(super) fn unmount(path: &Path) -> io::Result<()> {
    let ended = Command::new(PROGRAM).args(["-u", "-z", "--"]).arg(path).output();
    let ended = ended.map_err(|error| spawn_error(&error))?;
    if ended.status.success() { Ok(()) } else { Err(helper_error(&ended.stderr)) }
}

fn spawn_error(error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("cannot start {PROGRAM}: {error}"))
}

fn helper_error(reported: &[u8]) -> io::Error {
    io::Error::other(String::from_utf8_lossy(reported).trim().to_owned())
}

/// Receives the device's file descriptor from `fusermount3`.
fn receive_device(socket: &UnixStream) -> io::Result<OwnedFd> {
    let mut byte = [0_u8];
    let mut bytes = [IoSliceMut::new(&mut byte)];
    let mut room = nix::cmsg_space!(RawFd);
    let message = recvmsg::<()>(socket.as_raw_fd(), &mut bytes, Some(&mut room), MsgFlags::MSG_CMSG_CLOEXEC)?;
    for part in message.cmsgs()? {
        if let ControlMessageOwned::ScmRights(descriptors) = part
            && let Some(descriptor) = descriptors.first()
        {
            // SAFETY: the kernel has just created this descriptor for this process, and nothing else owns it.
            #[allow(unsafe_code)]
            return Ok(unsafe { OwnedFd::from_raw_fd(*descriptor) });
        }
    }
    Err(io::ErrorKind::UnexpectedEof.into())
}
