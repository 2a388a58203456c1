//! Scans a damaged segment of a master's journal.

#![no_main]

#[path = "../memory_limit.rs"]
mod memory_limit;

libfuzzer_sys::fuzz_target!(|input: &[u8]| cairn_master::store::fuzz_journal(input));
