//! Fuzz target for the scanner of a master's journal segments.

#![no_main]

#[path = "../memory_limit.rs"]
mod memory_limit;

libfuzzer_sys::fuzz_target!(|input: &[u8]| cairn_master::store::fuzz_journal(input));
