use std::fs;
use std::io;

use nix::sys::resource::{Resource, UsageWho, getrlimit, getrusage};
use nix::sys::time::TimeValLike;
use nix::unistd::{SysconfVar, sysconf};

use super::MetricsSnapshot;

/// Memory statistics of this process. The second field is the number of resident pages.
const MEMORY_FILE: &str = "/proc/self/statm";
/// Directory with one entry per open file descriptor.
const FD_DIRECTORY: &str = "/proc/self/fd";

/// Adds the standard Prometheus process metrics. The `prometheus` crate's own collector is not used because its
/// dependencies take a minute to compile.
pub(super) fn add_process_metrics(snapshot: &MetricsSnapshot) {
    if let Err(error) = try_add_process_metrics(snapshot) {
        tracing::debug!(%error, "cannot collect process metrics");
    }
}

fn try_add_process_metrics(snapshot: &MetricsSnapshot) -> io::Result<()> {
    let used = getrusage(UsageWho::RUSAGE_SELF)?;
    let milliseconds = (used.user_time() + used.system_time()).num_milliseconds();
    snapshot.seconds_counter("process_cpu_seconds_total", "Total user and system CPU time in seconds", milliseconds);
    let open = fs::read_dir(FD_DIRECTORY)?.count() as u64;
    snapshot.gauge("process_open_fds", "Number of open file descriptors", open);
    snapshot.gauge("process_max_fds", "Maximum number of open file descriptors", getrlimit(Resource::RLIMIT_NOFILE)?.0);
    let memory = fs::read_to_string(MEMORY_FILE)?;
    let pages: Option<u64> = memory.split(' ').nth(1).and_then(|pages| pages.parse().ok());
    let page_bytes = sysconf(SysconfVar::PAGE_SIZE)?.and_then(|bytes| u64::try_from(bytes).ok());
    let resident = pages.zip(page_bytes).map(|(pages, bytes)| pages * bytes);
    let resident = resident.ok_or_else(|| io::Error::other(format!("cannot parse {MEMORY_FILE}: {memory:?}")))?;
    snapshot.gauge("process_resident_memory_bytes", "Resident memory size in bytes", resident);
    Ok(())
}
