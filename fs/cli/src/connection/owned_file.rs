//! Reads configuration that a command finds in the working directory. Another user's file could send the caller's data
//! to that user's cluster.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use cairn_daemon::config_file::{self, ConfigFileError};
use nix::fcntl::{OFlag, openat, readlinkat};
use nix::sys::stat::Mode;
use nix::unistd::geteuid;

/// Reads the file at the relative `path`. Fails unless the file, and each directory and link in `path`, belongs to the
/// caller or to root. `option` is the command-line option that selects the file regardless.
pub(crate) fn read(path: &Path, option: &str) -> Result<String, ConfigFileError> {
    let unreadable = |source| ConfigFileError::Unreadable { path: path.to_owned(), source };
    let (file, owners) = open(Path::new("."), path).map_err(unreadable)?;
    if let Some(owner) = other_owner(&owners, geteuid().as_raw()) {
        let why = format!("it belongs to user {owner}, not to you or root; if you trust it, add {option}");
        return Err(unreadable(io::Error::new(io::ErrorKind::PermissionDenied, why)));
    }
    // The descriptor names the file that was checked, even if another has replaced it since.
    config_file::read(Path::new(&format!("/proc/self/fd/{}", file.as_raw_fd()))).map_err(|error| match error {
        ConfigFileError::Unreadable { source, .. } => unreadable(source),
        ConfigFileError::Encoding { source, .. } => ConfigFileError::Encoding { path: path.to_owned(), source },
        other => other,
    })
}

/// Locates `path` below `start`, and returns the owners of its parts and of the targets of its links. `O_PATH` does not
/// wait for the writer of a FIFO.
fn open(start: &Path, path: &Path) -> io::Result<(File, Vec<u32>)> {
    let flags = OFlag::O_PATH | OFlag::O_CLOEXEC;
    let (mut current, mut owners) = (File::from(nix::fcntl::open(start, flags, Mode::empty())?), Vec::new());
    for name in path {
        let mut next = File::from(openat(&current, name, flags | OFlag::O_NOFOLLOW, Mode::empty())?);
        if next.metadata()?.is_symlink() {
            owners.push(next.metadata()?.uid());
            next = openat(&current, readlinkat(&next, "")?.as_os_str(), flags, Mode::empty())?.into();
        }
        owners.push(next.metadata()?.uid());
        current = next;
    }
    Ok((current, owners))
}

fn other_owner(owners: &[u32], caller: u32) -> Option<u32> {
    owners.iter().copied().find(|owner| ![0, caller].contains(owner))
}

#[test]
fn only_the_caller_and_root_are_trusted() {
    assert_eq!(other_owner(&[0, 1000], 1000), None);
    assert_eq!([other_owner(&[1001, 1000], 1000), other_owner(&[0, 1001], 0)], [Some(1001); 2]);
}

#[test]
fn the_checked_file_is_the_one_that_is_read() {
    let directory = tempfile::tempdir().unwrap();
    let at = |name| directory.path().join(name);
    std::fs::create_dir(at("real")).unwrap();
    std::fs::write(at("real/file"), "checked").unwrap();
    std::os::unix::fs::symlink("real", at("link")).unwrap();
    let (file, owners) = open(directory.path(), Path::new("link/file")).unwrap();
    assert_eq!(owners, [geteuid().as_raw(); 3]);
    std::fs::write(at("other"), "swapped").unwrap();
    std::fs::rename(at("other"), at("real/file")).unwrap();
    assert_eq!(std::fs::read_to_string(format!("/proc/self/fd/{}", file.as_raw_fd())).unwrap(), "checked");
}
