//! Finds the system call of a waiting thread through `/proc`.

use std::time::Duration;

use nix::libc::{self, c_long};

use super::process::read_process_file;

/// A thread shows as running until it has been scheduled again after sending its request.
const RUNNING_RETRY_INTERVAL: Duration = Duration::from_millis(1);
const RUNNING_ATTEMPTS: usize = 1000;
/// The immediate retries within each attempt.
const RUNNING_YIELDS: usize = 4;
/// The time after which a thread counts as doing more than examining. An `execve` may be waiting for this request.
const EXAMINATION_TIMEOUT: Duration = Duration::from_millis(500);

/// The calls in which the kernel locks a directory, and then waits for the lock of an existing file.
const NAME_CHANGES: &[c_long] = &[
    libc::SYS_renameat2,
    libc::SYS_unlinkat,
    libc::SYS_linkat,
    #[cfg(any(target_arch = "x86_64", target_arch = "aarch64"))]
    libc::SYS_renameat,
    #[cfg(target_arch = "x86_64")]
    libc::SYS_rename,
    #[cfg(target_arch = "x86_64")]
    libc::SYS_unlink,
    #[cfg(target_arch = "x86_64")]
    libc::SYS_link,
];

/// The calls that read only the attributes of a file or the target of a link.
const EXAMINATIONS: &[c_long] = &[
    libc::SYS_statx,
    libc::SYS_readlinkat,
    libc::SYS_faccessat,
    libc::SYS_faccessat2,
    libc::SYS_getxattr,
    libc::SYS_lgetxattr,
    libc::SYS_listxattr,
    libc::SYS_llistxattr,
    #[cfg(any(target_arch = "x86_64", target_arch = "aarch64"))]
    libc::SYS_newfstatat,
    #[cfg(target_arch = "x86_64")]
    libc::SYS_stat,
    #[cfg(target_arch = "x86_64")]
    libc::SYS_lstat,
    #[cfg(target_arch = "x86_64")]
    libc::SYS_readlink,
    #[cfg(target_arch = "x86_64")]
    libc::SYS_access,
];

/// Returns true if `thread` is renaming, deleting or linking a file. Returns `None` if this process may not trace it.
pub(crate) async fn is_changing_name(thread: u32) -> Option<bool> {
    is_in_one_of(thread, NAME_CHANGES).await
}

/// Returns true only if `/proc` shows that `thread` is in a call such as `stat` or `readlink`.
pub(crate) async fn is_only_examining(thread: u32) -> bool {
    tokio::time::timeout(EXAMINATION_TIMEOUT, is_in_one_of(thread, EXAMINATIONS)).await == Ok(Some(true))
}

async fn is_in_one_of(thread: u32, calls: &[c_long]) -> Option<bool> {
    for _ in 0..RUNNING_ATTEMPTS {
        // The read waits for a process that is in `execve`.
        let call = cairn_proto::spawn_blocking(move || read_call(thread)).await.ok()??;
        if !call.starts_with("running") {
            return Some(is_one_of(&call, calls));
        }
        tokio::time::sleep(RUNNING_RETRY_INTERVAL).await;
    }
    Some(false)
}

/// Reads the system call of `thread`, and first gives it the processor if it has not gone to sleep yet.
fn read_call(thread: u32) -> Option<String> {
    for _ in 0..RUNNING_YIELDS {
        match read_process_file(thread, "syscall") {
            Some(call) if call.starts_with("running") => std::thread::yield_now(),
            call => return call,
        }
    }
    read_process_file(thread, "syscall")
}

fn is_one_of(call: &str, calls: &[c_long]) -> bool {
    let number = call.split_ascii_whitespace().next().and_then(|number| number.parse().ok());
    number.is_some_and(|number| calls.contains(&number))
}

#[cfg(test)]
mod tests {
    use super::{NAME_CHANGES, is_changing_name, is_one_of, libc};

    #[tokio::test]
    async fn s107_caller_in_another_pid_namespace_is_reported_as_untraceable() {
        assert_eq!(is_changing_name(0).await, None);
    }

    #[test]
    fn only_renames_deletions_and_links_change_names() {
        let is_name_change = |call: &str| is_one_of(call, NAME_CHANGES);
        assert!(is_name_change(&format!("{} 0xffffff9c 0x7ffd 0x0\n", libc::SYS_unlinkat)));
        assert!(!is_name_change(&format!("{} 0xffffff9c 0x7ffd 0x0\n", libc::SYS_openat)));
        assert!(!is_name_change("-1 0x7ffd 0x7f12\n") && !is_name_change(""));
    }
}
