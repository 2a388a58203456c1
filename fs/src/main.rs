//! The `cairn` command.

use std::process::ExitCode;

/// Threads free one another's objects all the time. In the system's allocator they wait for each other then.
#[cfg(feature = "jemalloc")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> ExitCode {
    cairn_fs::cli::main()
}
