//! The `ioctl` with which `cairn undo` lists the files that its user still writes.

use std::io;
use std::path::Path;

use cairn_proto::wire::{OpenFile, OpenFiles};
use nix::libc;
use prost::Message;

use super::description::{LIMIT_BYTES, read_with};

/// The request code. Its result is the length of an [`OpenFiles`].
pub(super) const LIST_OPEN_FILES: libc::Ioctl = libc::_IOR::<[u8; LIMIT_BYTES]>(0xCA, 8);

/// Encodes as many of the first `files` as fit in a response.
pub(super) fn encode(files: Vec<OpenFile>) -> Vec<u8> {
    let mut bytes = Vec::new();
    // Concatenated messages are one message with all their elements.
    for one in files.into_iter().map(|file| OpenFiles { files: vec![file] }.encode_to_vec()) {
        if bytes.len() + one.len() <= LIMIT_BYTES {
            bytes.extend(one);
        }
    }
    bytes
}

/// Lists the caller's files below `directory` that have uncommitted changes. A mount of 0.7.0 lists none.
#[doc(hidden)]
pub fn read_open_files(directory: &Path) -> io::Result<Vec<OpenFile>> {
    match read_with(directory, LIST_OPEN_FILES) {
        Err(error) if error.raw_os_error() == Some(libc::ENOTTY) => Ok(Vec::new()),
        bytes => Ok(OpenFiles::decode(bytes?.as_slice())?.files),
    }
}
