//! Fuzz target for the parser of a file backup's list.

#![no_main]

#[path = "../memory_limit.rs"]
mod memory_limit;

libfuzzer_sys::fuzz_target!(|input: &[u8]| cairn_fs::cli::fuzz_backup_list(input));
