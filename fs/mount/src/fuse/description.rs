//! The `ioctl` with which a command reads a mount's description. Unlike a socket, it also works in a container.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::path::Path;

use nix::libc;

/// Maximum size of a description. The size field of a request code has 13 bits on some processors.
pub(super) const LIMIT_BYTES: usize = 8000;
/// The request code. Its result is the length of the description.
pub(super) const DESCRIBE: libc::Ioctl = libc::_IOR::<[u8; LIMIT_BYTES]>(0xCA, 1);

/// Reads the description of the Cairn mount that contains `directory`. Fails if the mount has published none.
#[doc(hidden)]
pub fn read_description(directory: &Path) -> io::Result<Vec<u8>> {
    read_with(directory, DESCRIBE)
}

/// Returns the response to the request `code`, which names a buffer of [`LIMIT_BYTES`].
pub(super) fn read_with(directory: &Path, code: libc::Ioctl) -> io::Result<Vec<u8>> {
    let (directory, mut buffer) = (File::open(directory)?, vec![0_u8; LIMIT_BYTES]);
    #[allow(unsafe_code)]
    // SAFETY: the descriptor is open, and the buffer has the size that the request code names.
    let length = unsafe { libc::ioctl(directory.as_raw_fd(), code, buffer.as_mut_ptr()) };
    buffer.truncate(usize::try_from(length).map_err(|_| io::Error::last_os_error())?);
    Ok(buffer)
}
