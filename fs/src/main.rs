//! The `cairn` command.

use std::process::ExitCode;

/// Threads often free objects that other threads allocated, which causes lock contention in the system allocator.
#[cfg(feature = "jemalloc")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// By default jemalloc returns any 8 MiB of adjacent free memory to the system at once, and a sequential reader faults
/// it back in with its next fetch. Below this threshold, free memory is returned gradually.
#[cfg(feature = "jemalloc")]
#[allow(unsafe_code)]
// SAFETY: jemalloc declares this weak symbol as a pointer to a C string, and nothing else defines it.
#[unsafe(export_name = "_rjem_malloc_conf")]
static ALLOCATOR_OPTIONS: &u8 = &c"oversize_threshold:67108864".to_bytes_with_nul()[0];

fn main() -> ExitCode {
    // The Makefile sets the variable. Only this file reads it, so that a new commit rebuilds no library.
    if let Some(commit) = option_env!("CAIRN_COMMIT").filter(|commit| !commit.is_empty()) {
        cairn_fs::client::proto::set_commit(commit);
    }
    cairn_fs::cli::main()
}
