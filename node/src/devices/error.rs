use std::io;
use std::path::{Path, PathBuf};

use super::DEVICE_FORMAT;

/// An error that prevents a node from using its devices. The data on the devices is left unchanged.
#[derive(Debug, thiserror::Error)]
pub enum DeviceError {
    /// A file system operation failed.
    #[error("{path}: {source}")]
    Io {
        /// The affected path.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// Another process has locked the device.
    #[error("device {name}: {dir} is in use by another process; stop that process first")]
    Locked {
        /// The device name.
        name: String,
        /// The device directory.
        dir: PathBuf,
    },
    /// The device file cannot be parsed.
    #[error("{path} is damaged ({why}); restore the file, or {}", removal_hint("NAME"))]
    Damaged {
        /// The path of the device file.
        path: PathBuf,
        /// The parse error.
        why: String,
    },
    /// The device was written by a newer version of Cairn.
    #[error(
        "{dir} has format {found}, but this version supports only formats up to {DEVICE_FORMAT}; run a newer version"
    )]
    UnsupportedFormat {
        /// The device directory.
        dir: PathBuf,
        /// The format version in the device file.
        found: u32,
    },
    /// Essential database files are missing.
    #[error(
        "the database in {dir} is incomplete: {missing} is missing. Restore the file, or move the directory \
         aside and restart the node to have its chunks rebuilt from other nodes. Keep the old directory until \
         `cairn fsck` reports no missing data"
    )]
    Truncated {
        /// The database directory.
        dir: PathBuf,
        /// The missing file.
        missing: &'static str,
    },
    /// The directory of a known device is empty or does not exist.
    #[error(
        "device {name} is missing: {dir} is empty or does not exist. Mount its disk there; if the disk is lost, {}",
        removal_hint(name)
    )]
    Missing {
        /// The device name.
        name: String,
        /// The configured directory.
        dir: PathBuf,
    },
    /// A known device is missing from the configuration.
    #[error("device {name} is no longer in the configuration; add it back, or {}", removal_hint(name))]
    NotConfigured {
        /// The device name.
        name: String,
    },
    /// The node directory holds chunks but is not listed in `devices`.
    #[error(
        "{dir} holds chunks of this node but is not listed in devices; add {{ name = \"{name}\", dir = \"{dir}\" }}"
    )]
    NodeDirNotListed {
        /// The node directory.
        dir: PathBuf,
        /// The suggested device name.
        name: &'static str,
    },
    /// The device directory contains unrelated files.
    #[error("{dir} is not a device and is not empty (it contains {what}); use an empty directory for device {name}")]
    NotEmpty {
        /// The device name.
        name: String,
        /// The device directory.
        dir: PathBuf,
        /// One of the entries found in the directory.
        what: String,
    },
    /// The device belongs to another node.
    #[error(
        "{dir} is a device of {theirs}, not of this node; check whether the disks of two nodes were swapped, and \
         whether the disk of the node directory is mounted"
    )]
    WrongNode {
        /// The device directory.
        dir: PathBuf,
        /// The node that owns the device.
        theirs: String,
    },
    /// The device was initialized under a different name.
    #[error("{dir} holds device {found}, but is configured as device {name}; check whether two disks were swapped")]
    WrongDevice {
        /// The device directory.
        dir: PathBuf,
        /// The name in the device file.
        found: String,
        /// The name in the configuration.
        name: String,
    },
    /// The device was removed with `--without-device`, and its chunks are rebuilt elsewhere.
    #[error(
        "device {name} was permanently removed from this node and its chunks are obsolete; empty {dir} to reuse \
     the disk"
    )]
    Removed {
        /// The device name.
        name: String,
        /// The device directory.
        dir: PathBuf,
    },
    /// The paths of two devices resolve to the same directory.
    #[error("devices {one} and {other} both resolve to the directory {dir}; give each device its own directory")]
    DuplicateDirectory {
        /// The name of the first device.
        one: String,
        /// The name of the second device.
        other: String,
        /// The resolved directory.
        dir: PathBuf,
    },
    /// All devices were removed, so the node cannot store chunks.
    #[error("the node has no devices left; configure a new device with an empty directory")]
    NoDevices,
}

fn removal_hint(name: &str) -> String {
    format!(
        "start the node with --without-device {name} to remove the device permanently and rebuild its chunks \
         elsewhere"
    )
}

pub(super) fn io_error(path: &Path) -> impl FnOnce(io::Error) -> DeviceError {
    let path = path.to_owned();
    move |source| DeviceError::Io { path, source }
}

/// Returns true if a text file cannot be read because of a bad sector, or is no longer valid UTF-8.
pub(crate) fn is_damaged_text(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::InvalidData || error.raw_os_error() == Some(nix::libc::EIO)
}
