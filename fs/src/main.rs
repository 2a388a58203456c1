//! The `cairn` command.

use std::process::ExitCode;

/// Threads often free objects that other threads allocated, which causes lock contention in the system allocator.
#[cfg(feature = "jemalloc")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> ExitCode {
    cairn_fs::cli::main()
}
