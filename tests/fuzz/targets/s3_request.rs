//! Fuzz target for the S3 gateway's parsers: signatures, chunked bodies, XML, forms and their policies, and tags.

#![no_main]

#[path = "../memory_limit.rs"]
mod memory_limit;

libfuzzer_sys::fuzz_target!(|input: &[u8]| cairn_s3::fuzz_request(input));
