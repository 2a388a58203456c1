//! Mounting and unmounting at the kernel level.

use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::unistd::{getgid, getuid};

use super::mount_table::{KIND, MountEntry, NAME, mounted_at};
use super::{MountError, MountOptions, fusermount};

const DEVICE: &str = "/dev/fuse";
/// The kernel's read-ahead size for sequential readers.
const READ_AHEAD_KIB: u32 = 1024;
/// The directory in which the kernel lists FUSE connections, and the type of its file system.
const CONNECTIONS: &str = "/sys/fs/fuse/connections";
const CONNECTIONS_KIND: &str = "fusectl";

/// An active kernel mount. It is unmounted on drop.
#[derive(Debug)]
pub(super) struct MountPoint {
    path: PathBuf,
    entry: Option<MountEntry>,
}

impl MountPoint {
    /// Mounts at `path` and returns the FUSE device. Falls back to `fusermount3` if the user may not mount. Access to
    /// the directory blocks until the device is served.
    pub(super) fn mount_at(path: &Path, options: &MountOptions) -> Result<(Self, OwnedFd), MountError> {
        let path = canonical(path)?;
        let failed = |source| MountError::Mount { path: path.clone(), source };
        let device = match mount_device(&path, options) {
            Err(Errno::EPERM | Errno::EACCES) => fusermount::mount(&path, &helper_options(options)),
            other => other.map_err(io::Error::from),
        };
        let device = device.map_err(failed)?;
        let entry = mounted_at(&path).map_err(failed)?;
        Ok((Self { path, entry }, device))
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the device number as `major:minor`.
    pub(super) fn device_number(&self) -> Option<&str> {
        self.entry.as_ref().map(|entry| entry.device.as_str())
    }

    /// Opens the connection's `abort` file. The open file keeps referring to this connection even if its device number
    /// is reused.
    pub(super) fn abort_switch(&self) -> io::Result<File> {
        let gone = || io::Error::new(io::ErrorKind::NotFound, "the mount is not in the mount table");
        let (_, minor) = self.entry.as_ref().and_then(|entry| entry.device.split_once(':')).ok_or_else(gone)?;
        let switch = Path::new(CONNECTIONS).join(minor).join("abort");
        let open = || File::options().write(true).open(&switch);
        match open() {
            // Without an init system, `fusectl` may not be mounted yet.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                mount(Some(CONNECTIONS_KIND), CONNECTIONS, Some(CONNECTIONS_KIND), MsFlags::empty(), None::<&str>)?;
                open()
            }
            other => other,
        }
    }

    /// Raises the kernel's read-ahead beyond the limit of the INIT handshake. This needs root.
    pub(super) fn raise_read_ahead(&self) {
        let Some(entry) = &self.entry else { return };
        let setting = format!("/sys/class/bdi/{}/read_ahead_kb", entry.device);
        if let Err(error) = std::fs::write(&setting, READ_AHEAD_KIB.to_string()) {
            tracing::info!(setting, %error, "cannot raise the kernel's read-ahead; using the default");
        }
    }

    /// Returns true if the topmost mount at the path is still this mount.
    pub(super) fn is_there(&self) -> io::Result<bool> {
        let now = mounted_at(&self.path)?;
        Ok(matches!((&now, &self.entry), (Some(now), Some(ours)) if now.device == ours.device))
    }

    /// Unmounts, unless another process already did.
    pub(super) fn unmount(mut self) -> Result<(), MountError> {
        self.take().map_err(|source| MountError::Unmount { path: self.path.clone(), source })
    }

    fn take(&mut self) -> io::Result<()> {
        let is_there = self.is_there()?;
        let entry = self.entry.take();
        match is_there.then(|| unmount_or_detach(&self.path)) {
            // Another process may have unmounted it in between.
            Some(Err(error)) if mounted_at(&self.path)? == entry => Err(error),
            _ => Ok(()),
        }
    }
}

impl Drop for MountPoint {
    fn drop(&mut self) {
        if self.entry.is_some()
            && let Err(error) = self.take()
        {
            tracing::warn!(path = %self.path.display(), %error, "cannot unmount; the directory stays mounted but is no longer served");
        }
    }
}

/// Returns true if `error` means that the process serving a FUSE mount has died.
pub fn is_disconnected(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(nix::libc::ENOTCONN | nix::libc::ECONNABORTED))
}

/// Unmounts a dead Cairn mount at `path`. Fails if the dead mount belongs to another file system.
pub fn clear_stale(path: &Path) -> Result<(), MountError> {
    if !std::fs::metadata(path).is_err_and(|error| is_disconnected(&error)) {
        return Ok(());
    }
    let bad = |why: String| MountError::BadPath { path: path.to_path_buf(), why };
    let path = std::path::absolute(path).map_err(|error| bad(error.to_string()))?;
    let entry = mounted_at(&path).map_err(|error| bad(error.to_string()))?;
    if !entry.is_some_and(|entry| entry.is_cairn()) {
        return Err(bad("the path has a dead mount of another file system; unmount it first".to_owned()));
    }
    tracing::warn!(path = %path.display(), "clearing a mount whose process died");
    unmount_or_detach(&path).map_err(|error| bad(format!("cannot clear the dead mount at this path: {error}")))
}

/// Opens the FUSE device and mounts it with the `mount` system call.
fn mount_device(path: &Path, options: &MountOptions) -> nix::Result<OwnedFd> {
    let device = File::options()
        .read(true)
        .write(true)
        .open(DEVICE)
        .map_err(|error| error.raw_os_error().map_or(Errno::EIO, Errno::from_raw))?;
    let (user, group, others) = (getuid(), getgid(), if options.allow_other { ",allow_other" } else { "" });
    let data =
        format!("fd={},rootmode=40000,user_id={user},group_id={group},default_permissions{others}", device.as_raw_fd());
    let mut flags = MsFlags::MS_NODEV | MsFlags::MS_NOSUID | MsFlags::MS_NOATIME;
    flags.set(MsFlags::MS_RDONLY, options.read_only);
    flags.set(MsFlags::MS_NOEXEC, options.refuses_programs);
    flags.set(MsFlags::from_bits_retain(nix::libc::MS_NOSYMFOLLOW), options.refuses_symlinks);
    let (source, kind) = match &options.source {
        Some(source) => (source.as_str(), format!("{KIND}.{NAME}")),
        None => (NAME, KIND.to_owned()),
    };
    mount(Some(source), path, Some(kind.as_str()), flags, Some(data.as_str()))?;
    Ok(device.into())
}

/// Returns the mount options in the syntax of `fusermount3`.
fn helper_options(options: &MountOptions) -> Vec<String> {
    let mut words = ["default_permissions", "nodev", "nosuid", "noatime"].map(str::to_owned).to_vec();
    let further = [
        (options.read_only, "ro"),
        (options.refuses_programs, "noexec"),
        (options.allow_other, "allow_other"),
        (options.refuses_symlinks, "nosymfollow"),
    ];
    words.extend(further.into_iter().filter(|(is_wanted, _)| *is_wanted).map(|(_, word)| word.to_owned()));
    if let Some(source) = &options.source {
        words.push(format!("fsname={}", source.replace('\\', "\\\\").replace(',', "\\,")));
        words.push(format!("subtype={NAME}"));
    } else {
        words.push(format!("fsname={NAME}"));
    }
    words
}

/// Unmounts `path`. A busy mount is detached: it disappears immediately and is served until its last user leaves.
fn unmount_or_detach(path: &Path) -> io::Result<()> {
    match umount2(path, MntFlags::MNT_DETACH | MntFlags::UMOUNT_NOFOLLOW) {
        Ok(()) => Ok(()),
        Err(Errno::EPERM) => fusermount::unmount(path),
        Err(error) => Err(error.into()),
    }
}

/// Returns the canonical form of `path`, as it appears in the mount table.
fn canonical(path: &Path) -> Result<PathBuf, MountError> {
    let bad = |why: String| MountError::BadPath { path: path.to_path_buf(), why };
    let place = std::fs::canonicalize(path).map_err(|error| bad(error.to_string()))?;
    if place.is_dir() { Ok(place) } else { Err(bad("not a directory".to_owned())) }
}

#[cfg(test)]
mod tests {
    use super::{MountOptions, helper_options};

    #[test]
    fn fusermount_gets_the_options_of_the_kernel_mount() {
        let options = MountOptions {
            read_only: true,
            refuses_programs: true,
            allow_other: true,
            source: Some("a:1,b:2".to_owned()),
            ..MountOptions::default()
        };
        let words = helper_options(&MountOptions { refuses_symlinks: true, ..options }).join(",");
        let expected =
            "default_permissions,nodev,nosuid,noatime,ro,noexec,allow_other,nosymfollow,fsname=a:1\\,b:2,subtype=cairn";
        assert_eq!(words, expected);
        assert!(helper_options(&MountOptions::default()).contains(&"fsname=cairn".to_owned()));
    }
}
