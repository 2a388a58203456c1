//! Reads the state of a calling process from `/proc`.

use std::fs::File;
use std::io::Read;

/// A buffer of this size receives the usual `/proc/PID/status` in one read.
const PROCESS_FILE_BYTES: usize = 4096;

/// Reads `/proc/PID/FILE`, or returns `None` if the process is not visible. The name of the process need not be UTF-8:
/// the kernel cuts it after 15 bytes, even within a character.
pub(crate) fn read_process_file(pid: u32, file: &str) -> Option<String> {
    let mut bytes = Vec::with_capacity(PROCESS_FILE_BYTES);
    File::open(format!("/proc/{pid}/{file}")).ok()?.read_to_end(&mut bytes).ok()?;
    Some(String::from_utf8_lossy(&bytes).into_owned())
}

/// Returns the value after `name` in the text of a `status` or `fdinfo` file.
pub(crate) fn process_field<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    text.lines().find_map(|line| line.strip_prefix(name)).map(str::trim)
}

/// Returns the process ID of `thread`, or `None` if the thread has exited or is not visible.
pub(super) fn process_of(thread: u32) -> Option<u32> {
    let status = read_process_file(thread, "status")?;
    process_field(&status, "Tgid:")?.parse().ok()
}
