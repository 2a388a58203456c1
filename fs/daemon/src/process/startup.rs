//! The startup of a daemon: resource limits, and readiness notification through `NOTIFY_SOCKET`.

use std::io::{self, Write};

use cairn_report::Failure;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use sd_notify::NotifyState;
use tokio::process::Command;

/// Variable by which `cairn server` requests the readiness notification on standard output.
pub const NOTIFY_STDOUT: &str = "NOTIFY_STDOUT";

/// Allocation size from which glibc uses `mmap`, so that freeing the block returns its memory to the system.
const MMAP_THRESHOLD_BYTES: libc::c_int = 32 << 20;

/// Amount of free memory at the top of the heap above which glibc returns memory to the system.
const TRIM_THRESHOLD_BYTES: libc::c_int = 256 << 20;

/// The limits on the number of a process's open files.
#[derive(Debug, Clone, Copy)]
pub struct OpenFileLimits {
    pub soft: u64,
    pub hard: u64,
}

impl OpenFileLimits {
    /// Gives the limits to the process of `command`. A program that uses `select` fails with a raised one.
    pub fn apply_to(self, command: &mut Command) {
        #[allow(unsafe_code)]
        // SAFETY: the closure makes one system call, and neither allocates nor locks.
        unsafe {
            command.pre_exec(move || Ok(setrlimit(Resource::RLIMIT_NOFILE, self.soft, self.hard)?));
        }
    }
}

/// Checks the required CPU features, tunes the allocator and raises the open file limit.
pub fn prepare_process() -> Result<(), Failure> {
    cairn_codec::require_cpu_features()?;
    set_memory_thresholds();
    raise_open_file_limit().map(drop)
}

/// Sets fixed `malloc` thresholds. Cells and rows are allocated and freed constantly, and glibc's dynamic thresholds
/// would grow until freed memory is never returned to the system.
fn set_memory_thresholds() {
    #[cfg(target_env = "gnu")]
    #[allow(unsafe_code)]
    // SAFETY: `mallopt` takes two integers, holds the allocator's lock and changes only the allocator's settings.
    unsafe {
        libc::mallopt(libc::M_MMAP_THRESHOLD, MMAP_THRESHOLD_BYTES);
        libc::mallopt(libc::M_TRIM_THRESHOLD, TRIM_THRESHOLD_BYTES);
    }
}

/// Makes all threads share one `malloc` arena. Must be called before the process starts a thread.
///
/// Any thread may fill the block cache of `RocksDB`, and glibc reuses an evicted block's memory only within its arena.
/// Each arena, of up to eight per CPU, could therefore grow to the size of the whole cache.
pub fn use_one_malloc_arena() {
    #[cfg(target_env = "gnu")]
    #[allow(unsafe_code)]
    // SAFETY: as in `set_memory_thresholds`.
    unsafe {
        libc::mallopt(libc::M_ARENA_MAX, 1);
    }
}

/// Raises the open file limit to the hard limit. `RocksDB` keeps its table files open, and every peer needs a socket.
/// Returns the limits from before.
pub fn raise_open_file_limit() -> Result<OpenFileLimits, Failure> {
    let raise = || {
        let (soft, hard) = getrlimit(Resource::RLIMIT_NOFILE)?;
        setrlimit(Resource::RLIMIT_NOFILE, hard, hard).map(|()| OpenFileLimits { soft, hard })
    };
    raise().map_err(|errno| Failure::System { action: "raise the open file limit", source: errno.into() })
}

/// Reports that this daemon is ready to serve. Does nothing without a service manager.
pub fn notify_ready() {
    let sent =
        if is_supervised() { io::stdout().write_all(b"READY=1\n") } else { sd_notify::notify(&[NotifyState::Ready]) };
    if let Err(error) = sent {
        tracing::warn!(%error, "cannot notify the service manager of readiness; it may stop this daemon");
    }
}

/// Returns whether `cairn server` has started this process.
pub fn is_supervised() -> bool {
    std::env::var_os(NOTIFY_STDOUT).is_some()
}
