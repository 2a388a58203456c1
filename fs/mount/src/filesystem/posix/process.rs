//! Reads the state of a calling process from `/proc`.

use std::fs::{self, File};
use std::io::Read;
use std::time::Duration;

use nix::libc::{O_ACCMODE, O_RDONLY};

use super::inode_number::Inode;

/// A buffer of this size receives the usual `/proc/PID/status` in one read.
const PROCESS_FILE_BYTES: usize = 4096;
/// The maximum number of descriptors that one search examines.
const DESCRIPTORS_LIMIT: usize = 1024;
/// The time after which that search has no result. A kernel may block it on a process that waits for this mount.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(1);

/// Reads `/proc/PID/FILE`, or returns `None` if the process is not visible. The name of the process need not be UTF-8:
/// the kernel cuts it after 15 bytes, even within a character.
pub(crate) fn read_process_file(pid: u32, file: &str) -> Option<String> {
    let mut bytes = Vec::with_capacity(PROCESS_FILE_BYTES);
    File::open(format!("/proc/{pid}/{file}")).ok()?.read_to_end(&mut bytes).ok()?;
    Some(String::from_utf8_lossy(&bytes).into_owned())
}

/// Returns the process ID that the kernel assigned last.
pub(crate) fn last_process() -> Option<u32> {
    fs::read_to_string("/proc/sys/kernel/ns_last_pid").ok()?.trim().parse().ok()
}

/// Returns the value after `name` in the text of a `status` or `fdinfo` file. `procfs` would allocate every field of a
/// `status`, which a flush reads.
pub(crate) fn process_field<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    text.lines().find_map(|line| line.strip_prefix(name)).map(str::trim)
}

/// Returns the process ID of `thread`, or `None` if the thread has exited or is not visible.
pub(crate) fn process_of(thread: u32) -> Option<u32> {
    let status = read_process_file(thread, "status")?;
    process_field(&status, "Tgid:")?.parse().ok()
}

/// Returns the ID of the parent of `process`, or `None` if that process has exited or is not visible.
pub(crate) fn parent_of(process: u32) -> Option<u32> {
    process_field(&read_process_file(process, "status")?, "PPid:")?.parse().ok()
}

/// Returns false only if `/proc` shows that `thread` has no descriptor with one of these inode numbers.
pub(crate) async fn may_have_descriptor(thread: u32, inodes: [Inode; 2]) -> bool {
    has_descriptor(thread, inodes, |_, _| true).await != Some(false)
}

/// Returns true only if `/proc` shows that `thread` can write one of these inodes. Its standard streams do not count,
/// because a process rarely knows where those lead.
pub(crate) async fn has_writable_descriptor(thread: u32, inodes: [Inode; 2]) -> bool {
    let selects = |descriptor: u32, info: &str| {
        let flags = process_field(info, "flags:").and_then(|flags| i32::from_str_radix(flags, 8).ok());
        descriptor > 2 && flags.is_some_and(|flags| flags & O_ACCMODE != O_RDONLY)
    };
    has_descriptor(thread, inodes, selects).await == Some(true)
}

/// Searches for a descriptor of `inodes` whose number and `fdinfo` text `selects` accepts. Returns `None` if `/proc`
/// does not reveal whether there is one.
async fn has_descriptor(thread: u32, inodes: [Inode; 2], selects: fn(u32, &str) -> bool) -> Option<bool> {
    let search = move || {
        for (count, descriptor) in fs::read_dir(format!("/proc/{thread}/fdinfo")).ok()?.enumerate() {
            let descriptor = descriptor.ok().filter(|_| count < DESCRIPTORS_LIMIT)?;
            let info = fs::read_to_string(descriptor.path()).ok()?;
            // Linux reports the inode since 5.14.
            if inodes.contains(&Inode::from_raw(process_field(&info, "ino:")?.parse().ok()?))
                && selects(descriptor.file_name().to_str()?.parse().ok()?, &info)
            {
                return Some(true);
            }
        }
        Some(false)
    };
    tokio::time::timeout(SEARCH_TIMEOUT, cairn_proto::spawn_blocking(search)).await.ok()?.ok()?
}
