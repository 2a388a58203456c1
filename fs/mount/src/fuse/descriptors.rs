//! Searches `/proc` for the descriptors of a file. The kernel does not say whether a flush is the last one, and sends
//! the release only after `close` has returned.
//!
//! Nothing here follows a descriptor's link, which would send a request to its file system.

use std::fs;
use std::io::{self, ErrorKind};
use std::time::Duration;

use nix::libc::{ESRCH, O_ACCMODE, O_RDONLY};

use super::mount_table::mount_with_id;
use crate::filesystem::{last_process, process_field, read_process_file};

/// The maximum number of descriptors that one pass examines.
const DESCRIPTORS_LIMIT: usize = 16_384;
/// The time after which a search has no result. A kernel may block it on a process that waits for this mount.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(5);

/// A file as `/proc` describes it.
#[derive(Debug, Clone)]
pub(super) struct FileIdentity {
    /// The device number of the mount, as `major:minor`.
    pub(super) device: String,
    /// The kernel inode and the number that programs see. The kernel reports the one that it received last.
    pub(super) inodes: [u64; 2],
}

/// The processes that may have a descriptor of a handle.
#[derive(Debug, Clone)]
pub(super) struct Candidates {
    /// The threads that are known to have had one.
    pub(super) threads: Vec<u32>,
    /// The result of [`last_process`] at the open. Only later processes can inherit the descriptor.
    pub(super) started_after: Option<u32>,
}

/// Returns whether a candidate has `file` open for writing, or `None` if `/proc` does not reveal that.
pub(super) async fn is_open_for_writing(file: FileIdentity, candidates: Candidates) -> Option<bool> {
    // One pass misses a descriptor that `dup2` or `fork` moves to a place that it has already examined.
    let search = move || Ok(file.search(&candidates)? || file.search(&candidates)?);
    let found: io::Result<bool> =
        async { tokio::time::timeout(SEARCH_TIMEOUT, cairn_proto::spawn_blocking(search)).await?? }.await;
    found.inspect_err(|error| tracing::debug!(%error, "cannot search for the descriptors of a file")).ok()
}

impl FileIdentity {
    fn search(&self, candidates: &Candidates) -> io::Result<bool> {
        let mut budget = DESCRIPTORS_LIMIT;
        for thread in &candidates.threads {
            if *thread == 0 {
                return Err(io::Error::other("the caller is outside the mount's PID namespace"));
            }
            if self.is_open_in(*thread, &mut budget)? {
                return Ok(true);
            }
        }
        for process in candidates.started_after.map_or(Ok(Vec::new()), processes_after)? {
            match self.is_open_in(process, &mut budget) {
                Ok(false) => {}
                // The unrelated processes of other users must not postpone a commit.
                Err(error) if error.kind() == ErrorKind::PermissionDenied => {}
                found => return found,
            }
        }
        Ok(false)
    }

    fn is_open_in(&self, thread: u32, budget: &mut usize) -> io::Result<bool> {
        // An exiting process has no descriptors, and only root may list them.
        let has_none =
            || read_process_file(thread, "status").is_none_or(|text| process_field(&text, "FDSize:") == Some("0"));
        self.search_thread(thread, budget).or_else(|error| if has_none() { Ok(false) } else { Err(error) })
    }

    fn search_thread(&self, thread: u32, budget: &mut usize) -> io::Result<bool> {
        for descriptor in fs::read_dir(format!("/proc/{thread}/fdinfo"))? {
            *budget = budget.checked_sub(1).ok_or_else(|| io::Error::other("too many descriptors"))?;
            let info = match fs::read(descriptor?.path()) {
                Err(error) if error.kind() == ErrorKind::NotFound || error.raw_os_error() == Some(ESRCH) => continue,
                info => info?,
            };
            if self.is_written_by(&String::from_utf8_lossy(&info), || read_process_file(thread, "mountinfo")) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns true if the descriptor with the `fdinfo` text `info` may write this file.
    fn is_written_by(&self, info: &str, mount_table: impl FnOnce() -> Option<String>) -> bool {
        let flags = process_field(info, "flags:").and_then(|flags| i32::from_str_radix(flags, 8).ok());
        // Linux reports the inode since 5.14.
        let inode = process_field(info, "ino:").and_then(|inode| inode.parse().ok());
        if flags.is_some_and(|flags| flags & O_ACCMODE == O_RDONLY)
            || inode.is_some_and(|inode| !self.inodes.contains(&inode))
        {
            return false;
        }
        let mount = process_field(info, "mnt_id:").and_then(|id| mount_with_id(&mount_table()?, id));
        // The table omits a mount that is detached or outside the process's root.
        mount.map_or(inode.is_some(), |mount| mount.device == self.device)
    }
}

/// Lists the processes whose IDs were assigned after `earlier`.
fn processes_after(earlier: u32) -> io::Result<Vec<u32>> {
    let last = last_process().ok_or_else(|| io::Error::other("cannot read the last process ID"))?;
    let mut processes = Vec::new();
    if last != earlier {
        for entry in fs::read_dir("/proc")? {
            let process = entry?.file_name().to_str().and_then(|name| name.parse().ok());
            processes.extend(process.filter(|process| is_between(earlier, *process, last)));
        }
    }
    Ok(processes)
}

/// Returns true if `process` is after `earlier` and not after `last`. Process IDs wrap around.
const fn is_between(earlier: u32, process: u32, last: u32) -> bool {
    process != earlier && process.wrapping_sub(earlier) <= last.wrapping_sub(earlier)
}

#[cfg(test)]
mod tests {
    use super::{FileIdentity, is_between};

    #[test]
    fn only_a_writable_descriptor_with_the_same_device_and_inode_counts() {
        let file = FileIdentity { device: "0:50".to_owned(), inodes: [17, 18] };
        let table = || Some("3 1 8:1 / / rw - ext4 a rw\n30 3 0:50 / /mnt rw - fuse cairn rw".to_owned());
        let counts =
            |flags, mount, rest| file.is_written_by(&format!("flags:\t{flags}\nmnt_id:\t{mount}\n{rest}"), table);
        assert!(counts("0100001", 30, "ino:\t17") && counts("02", 30, "ino:\t18") && counts("01", 99, "ino:\t17"));
        assert!(!counts("0100000", 30, "ino:\t17") && !counts("01", 3, "ino:\t17") && !counts("01", 30, "ino:\t19"));
        assert!(counts("01", 30, "") && !counts("01", 99, ""));
    }

    #[test]
    fn process_ids_wrap_around() {
        let between = |earlier, last| (1..=6).filter(|id| is_between(earlier, *id, last)).collect::<Vec<_>>();
        assert_eq!([between(2, 4), between(5, 2), between(3, 3)], [vec![3, 4], vec![1, 2, 6], vec![]]);
    }
}
