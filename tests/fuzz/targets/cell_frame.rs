//! Fuzz target for the cell frame parser.

#![no_main]

#[path = "../memory_limit.rs"]
mod memory_limit;

use bytes::Bytes;
use cairn_codec::Frame;

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    if let Ok(frame) = Frame::parse(Bytes::copy_from_slice(input)) {
        assert_eq!(Frame::from_payload(&frame.id(), &frame.payload()).bytes(), input, "the encoding differs");
    }
});
