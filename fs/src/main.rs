//! The `cairn` command.

use std::process::ExitCode;

/// Threads often free objects that other threads allocated, which causes lock contention in the system allocator.
#[cfg(feature = "jemalloc")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> ExitCode {
    // The Makefile sets the variable. Only this file reads it, so that a new commit rebuilds no library.
    if let Some(commit) = option_env!("CAIRN_COMMIT").filter(|commit| !commit.is_empty()) {
        cairn_fs::client::proto::set_commit(commit);
    }
    cairn_fs::cli::main()
}
